//! Requests to the loop driver, the device mapper and ext4. The layouts are those of
//! `linux/loop.h`, `linux/dm-ioctl.h`, `linux/fiemap.h` and `linux/ext4.h`.

use std::{ffi::CStr, fs::File, io, ops::Range, os::fd::AsRawFd};

use nix::{errno::Errno, libc};

const LOOP_SET_CAPACITY: libc::Ioctl = 0x4c07;
const LOOP_CONFIGURE: libc::Ioctl = 0x4c0a;
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4c82;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
/// Another process may take a free loop device first.
const LOOP_ATTEMPTS: usize = 32;

/// The sizes of `struct dm_ioctl` and `struct dm_target_spec`.
const HEADER_BYTES: u32 = 312;
const TARGET_BYTES: usize = 40;
const BUFFER_BYTES: u32 = 1024;
const DM_SKIP_LOCKFS_FLAG: u32 = 1 << 10;
/// Asks a host's udev rules not to probe the device, which would hold it open.
const UDEV_COOKIE: u32 = 0x004e << 16;

/// A device-mapper request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Mapper<'a> {
    Create,
    Remove,
    /// Prepares a table of one multipath target.
    Load {
        sectors: u64,
        parameters: &'a str,
    },
    /// Activates the prepared table.
    Resume,
    Status,
    Message(&'a str),
}

/// A mapped device.
#[derive(Debug)]
pub(crate) struct Mapped {
    pub(crate) minor: u32,
    /// In reply to [`Mapper::Status`], the target's status. Empty without an active table.
    pub(crate) status: String,
}

/// Binds a free loop device to `image`. The kernel unbinds it when its last user closes it.
pub(crate) fn bind_loop(image: &File) -> io::Result<File> {
    let control = File::open("/dev/loop-control")?;
    // `struct loop_config`, with `fd` and `info.lo_flags`.
    let mut config = [0_u32; 76];
    (config[0], config[15]) = (image.as_raw_fd().cast_unsigned(), LO_FLAGS_AUTOCLEAR);
    for _ in 0..LOOP_ATTEMPTS {
        // SAFETY: the request takes no argument.
        let number =
            Errno::result(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE, 0) })?;
        let device = File::options().read(true).write(true).open(format!("/dev/loop{number}"))?;
        // SAFETY: the kernel reads 304 bytes, which is the size of `config`.
        let code = unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, config.as_ptr()) };
        match Errno::result(code) {
            Err(Errno::EBUSY) => {}
            result => return Ok(result.map(|_| device)?),
        }
    }
    Err(Errno::EBUSY.into())
}

/// Makes a loop device as large as its file.
pub(crate) fn resize_loop(device: &File) -> nix::Result<()> {
    // SAFETY: the request takes no argument.
    Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_CAPACITY, 0) }).map(drop)
}

/// Grows the mounted ext4 file system that holds `directory`.
pub(crate) fn resize_ext4(directory: &File, blocks: u64) -> nix::Result<()> {
    let request = nix::request_code_write!(b'f', 16, size_of::<u64>());
    // SAFETY: the kernel reads one `u64`.
    Errno::result(unsafe { libc::ioctl(directory.as_raw_fd(), request, &raw const blocks) })
        .map(drop)
}

/// The device's bytes that hold the first extent from `position` on, and the position after it.
pub(crate) fn next_extent(file: &File, position: u64) -> nix::Result<Option<(Range<u64>, u64)>> {
    #[repr(C)]
    #[derive(Default)]
    struct Fiemap {
        start: u64,
        length: u64,
        flags: u32,
        mapped: u32,
        capacity: u32,
        reserved: u32,
        extent: [u64; 7],
    }
    let mut map = Fiemap { start: position, length: u64::MAX, capacity: 1, ..Fiemap::default() };
    let request = nix::request_code_readwrite!(b'f', 11, std::mem::offset_of!(Fiemap, extent));
    // SAFETY: the kernel writes the header and at most `capacity` extents of 56 bytes.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), request, &raw mut map) })?;
    let [logical, physical, length, ..] = map.extent;
    Ok((map.mapped > 0).then(|| (physical..physical + length, logical + length)))
}

/// Sends a request about the mapped device `name`. A missing device is `NotFound`.
pub(crate) fn mapper(name: &str, request: Mapper<'_>) -> io::Result<Mapped> {
    const DATA: usize = HEADER_BYTES as usize;
    let mut buffer = [0_u8; BUFFER_BYTES as usize];
    let mut put = |at: usize, bytes: &[u8]| buffer[at..][..bytes.len()].copy_from_slice(bytes);
    // `version`, `data_size`, `data_start`, `target_count`, `open_count`, `flags`, `event_nr`.
    let targets = u32::from(matches!(request, Mapper::Load { .. }));
    let header =
        [4, 0, 0, BUFFER_BYTES, HEADER_BYTES, targets, 0, DM_SKIP_LOCKFS_FLAG, UDEV_COOKIE];
    put(0, header.map(u32::to_ne_bytes).as_flattened());
    put(48, name.as_bytes());
    let number = match request {
        Mapper::Create => 3,
        Mapper::Remove => 4,
        Mapper::Resume => 6,
        Mapper::Load { sectors, parameters } => {
            put(DATA + 8, &sectors.to_ne_bytes());
            put(DATA + 24, b"multipath");
            put(DATA + TARGET_BYTES, parameters.as_bytes());
            9
        }
        Mapper::Status => 12,
        Mapper::Message(message) => {
            put(DATA + 8, message.as_bytes());
            14
        }
    };
    let control = File::open("/dev/mapper/control")?;
    let code = nix::request_code_readwrite!(0xfd, number, DATA);
    // SAFETY: the kernel reads and writes at most `data_size` bytes, which is the buffer's size.
    match Errno::result(unsafe { libc::ioctl(control.as_raw_fd(), code, buffer.as_mut_ptr()) }) {
        Err(Errno::ENXIO) => return Err(io::ErrorKind::NotFound.into()),
        result => result?,
    };
    let device = u64::from_ne_bytes(std::array::from_fn(|index| buffer[40 + index]));
    let status = CStr::from_bytes_until_nul(&buffer[DATA + TARGET_BYTES..]).unwrap_or_default();
    Ok(Mapped { minor: rustix::fs::minor(device), status: status.to_string_lossy().into_owned() })
}
