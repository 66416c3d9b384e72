//! The data partition: found, grown, formatted, checked and repaired.
//!
//! [`open`] is level-triggered, so it resumes after a power cut at any point. An unrecoverable
//! fault results in a tmpfs on `/data` and a health warning, never in a failed boot.
//!
//! Only a blank partition is formatted, unless the administrator requests it. The partition table
//! changes only after the partition has been formatted or mounted.

pub(crate) mod check;
mod contents;
mod descriptors;
mod format;
mod journal;
pub mod lost_found;
mod mbr;
mod repair;
mod request_file;
mod reserve;
pub(crate) mod superblock;
mod transcript;

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use bramble_cluster::chain;
use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
};

use self::{
    check::CheckError,
    contents::Contents,
    mbr::{Placement, Table},
    superblock::Superblock,
};
pub use self::{
    format::{FormatError, format},
    request_file::RequestFile,
};
use crate::{
    SystemPaths,
    disk::{Disk, Extent, SECTOR},
    ioctl::{self, PartitionChange},
    phase_output::PhaseOutput,
};

/// The partition's number.
const PARTITION: u8 = 4;
/// The image's empty file system.
const TEMPLATE: &str = "data.ext4.gz";
/// Allows setuid, which container images need. Containers' device nodes are on tmpfs instead.
const FLAGS: MsFlags = MsFlags::MS_NOATIME.union(MsFlags::MS_NODEV);
/// Bramble uses the reserved 4 % through `CAP_SYS_RESOURCE`. `resuid` names a nonexistent user,
/// because the default is root, and most containers run as root.
const OPTIONS: &str = "errors=remount-ro,resuid=2147483646";
/// Otherwise, growing to 32 GiB would zero 500 MiB of unused inode tables in the following hours.
const LAZY_INIT: &str = "noinit_itable";
/// Needed during a resize, which would otherwise zero the inode tables synchronously.
const RESIZE_OPTION: &str = "init_itable";

/// The card's data cannot be used.
#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("the SD card is write-protected or worn out: cannot write to {}", device.display())]
    ReadOnly { device: PathBuf },
    #[error("{} cannot be {operation}", device.display())]
    Disk {
        device: PathBuf,
        operation: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("{} has no Bramble partition table; flash the card again", device.display())]
    NoTable { device: PathBuf },
    #[error(
        "the kernel cannot mount the data partition, although e2fsck finds no errors in it: check \
         that the kernel supports ext4 and quotas (`quota_v2`)"
    )]
    Refused(#[source] Errno),
    #[error("the kernel cannot mount the data partition after a repair ({changes})")]
    RefusedAfterRepair {
        changes: String,
        #[source]
        source: Errno,
    },
    #[error("{0}")]
    Impossible(String),
    #[error("{0}")]
    InvalidEntry(String),
    #[error(
        "the data partition is not blank and has no readable ext4 file system: recover its files \
         on a Linux computer"
    )]
    Unrecognized,
    #[error(
        "the SD card has no data partition, but its place is not blank: to use that data, create \
         partition 4 from sector {start} to the end with fdisk, and keep its signature"
    )]
    Unlisted { start: u64 },
    #[error(
        "the data file system is {mebibytes} MiB larger than its partition: copy the original card \
         to one that is at least as large"
    )]
    Truncated { mebibytes: u64 },
    #[error(
        "the data partition needs a repair ({symptom}) and {}; check the power supply and reboot, \
         or run e2fsck on a copy of partition 4",
        if *is_unchanged { "was left unchanged" } else { "may be partly repaired" }
    )]
    Unrepaired {
        symptom: String,
        is_unchanged: bool,
        #[source]
        source: CheckError,
    },
    #[error(
        "the data partition was erased but is not in use, because {} cannot be updated; delete \
         that file",
        request_file::ERASE_FILE
    )]
    RequestRemains(#[source] io::Error),
    #[error("the kernel did not detect the data partition of {}", device.display())]
    Partition {
        device: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to format the data partition")]
    Format(#[source] FormatError),
    #[error("failed to mount {} after formatting it", partition.display())]
    Mount {
        partition: PathBuf,
        #[source]
        source: Errno,
    },
}

impl OpenError {
    /// Whether erasing the partition would make the card usable.
    const fn is_content_error(&self) -> bool {
        matches!(
            self,
            Self::Unrecognized
                | Self::Unlisted { .. }
                | Self::Truncated { .. }
                | Self::Unrepaired { .. }
                | Self::RefusedAfterRepair { .. }
                | Self::InvalidEntry(_)
        )
    }
}

/// Mounts the data partition, creating it if necessary. Calls `keep_alive` during long operations.
/// Returns whether `/data` fell back to a tmpfs.
pub fn open(
    paths: &SystemPaths,
    disk: Option<&Disk>,
    output: &mut PhaseOutput,
    keep_alive: &mut dyn FnMut(),
) -> bool {
    let mut mounter = DataMounter { paths, output, keep_alive, notes: Vec::new() };
    let is_temporary = match disk.map(|disk| mounter.open(disk)) {
        Some(Ok(())) => false,
        // The phase that looked for the card has reported that there is none.
        None => true,
        Some(Err(error)) => {
            // Separate warnings, because each has a length limit.
            mounter.output.warn(chain(&error));
            if error.is_content_error() {
                mounter.output.warn(format!(
                    "the data partition was not formatted; to give up its data, write the word \
                     `erase` into a file {} on the BRAMBLE drive and boot again",
                    request_file::ERASE_FILE
                ));
            }
            true
        }
    };
    let note = mounter.notes.join(", ");
    if is_temporary {
        output.set_summary("in memory");
        output.warn(
            "the node runs from memory under a temporary identity, and accepts no volumes and no \
             tasks that store data",
        );
        mount_tmpfs(paths, output);
    } else {
        output.set_summary(note);
    }
    match lost_found::reattach(paths) {
        Ok(names) if names.is_empty() => {}
        Ok(names) => output.warn(format!(
            "Bramble's own files were moved back from lost+found: {}",
            names.join(", ")
        )),
        Err(error) => output.warn(format!("failed to look for the data directory: {error}")),
    }
    if let Err(error) = fs::create_dir_all(paths.data_dir()) {
        output.warn(format!("cannot create {}: {error}", paths.data_dir().display()));
    }
    if !is_temporary {
        reserve::reconcile(&paths.data_dir());
    }
    is_temporary
}

struct DataMounter<'a> {
    paths: &'a SystemPaths,
    output: &'a mut PhaseOutput,
    keep_alive: &'a mut dyn FnMut(),
    notes: Vec<String>,
}

impl DataMounter<'_> {
    fn open(&mut self, disk: &Disk) -> Result<(), OpenError> {
        if disk.is_read_only() {
            return Err(OpenError::ReadOnly { device: disk.device().to_owned() });
        }
        let (device, partition) = (disk.device(), disk.partition(PARTITION));
        let file = OpenOptions::new().read(true).write(true).open(device);
        let file = file.map_err(disk_error("opened", device))?;
        let mut sector = [0; mbr::BYTES];
        file.read_exact_at(&mut sector, 0).map_err(disk_error("read", device))?;
        let table =
            Table::parse(sector).ok_or_else(|| OpenError::NoTable { device: device.to_owned() })?;
        let request = RequestFile::erase(device, table.settings(), self.output);
        let (listed, extent) = match table.plan_data_partition(disk.sectors().unwrap_or_default()) {
            Placement::Keep(extent) | Placement::Grow(extent) => (Some(table.data()), extent),
            Placement::Create(extent) => (None, extent),
            Placement::Invalid { replacement, .. } if request.is_some() => (None, replacement),
            Placement::Invalid { reason, .. } => return Err(OpenError::InvalidEntry(reason)),
            Placement::Impossible(reason) => return Err(OpenError::Impossible(reason)),
        };
        let template = self.paths.image.join(TEMPLATE);
        let contents = if request.is_some() {
            Contents::Blank
        } else {
            // Beyond the listed extent, a reflashed card has the bytes of its previous use.
            Contents::of(
                &file,
                listed.unwrap_or(extent),
                &template,
                listed.is_some(),
                self.keep_alive,
            )
            .map_err(disk_error("read", &partition))?
        };
        if listed.is_none() && contents != Contents::Blank {
            return Err(OpenError::Unlisted { start: extent.start });
        }
        update_kernel_extent(disk, &file, extent)
            .map_err(|source| OpenError::Partition { device: device.to_owned(), source })?;
        let write_table = || {
            let changed = table.with_data(extent).filter(|_| listed != Some(extent));
            let Some(changed) = changed else { return Ok(()) };
            let written = file.write_all_at(changed.sector(), 0).and_then(|()| file.sync_all());
            written.map_err(disk_error("written", device))
        };
        match contents {
            Contents::Unknown => return Err(OpenError::Unrecognized),
            Contents::Ext4(superblock) => {
                require_whole(superblock, extent)?;
                self.mount(&partition, superblock)?;
                if let Err(error) = write_table() {
                    self.output.warn(format!("cannot grow the partition: {}", chain(&error)));
                    return Ok(());
                }
            }
            Contents::Blank => {
                self.notes.push("formatted".to_owned());
                format(&template, &partition, self.keep_alive).map_err(OpenError::Format)?;
                write_table()?;
                // The request must be cleared before the partition can receive data.
                if let Some(request) = request {
                    request.complete().map_err(OpenError::RequestRemains)?;
                    self.output.warn("the data partition was erased on request");
                } else if listed.is_none() {
                    self.output.warn("the SD card had no data partition: created an empty one");
                }
                mount_data(&partition, &self.paths.data)
                    .map_err(|source| OpenError::Mount { partition: partition.clone(), source })?;
            }
        }
        self.grow(disk, &partition);
        Ok(())
    }

    /// Grows the mounted file system to its partition. A failure only leaves space unused.
    fn grow(&mut self, disk: &Disk, partition: &Path) {
        let Some(extent) = disk.extent(PARTITION) else { return };
        let Some(superblock) = read_superblock(partition) else { return };
        let Some(blocks) = superblock.growth(extent.length.saturating_mul(SECTOR)) else { return };
        (self.keep_alive)();
        let grown = grow_mounted(&self.paths.data, blocks);
        match grown {
            Ok(()) => {
                let mebibytes = blocks.saturating_mul(superblock.block_bytes) >> 20;
                self.notes.push(format!("grown to {mebibytes} MiB"));
            }
            Err(error) => self.output.warn(format!(
                "failed to grow the data file system to fill its partition: {error}"
            )),
        }
        (self.keep_alive)();
    }
}

/// Whether the kernel has found errors in the data file system of this disk since it was repaired.
pub fn has_errors(paths: &SystemPaths, device: &Path) -> bool {
    let name = device.file_name().unwrap_or_default().to_string_lossy();
    let superblock = read_superblock(&Disk::named(paths, &name).partition(PARTITION));
    superblock.is_some_and(|superblock| superblock.has_errors)
}

/// Refuses a truncated file system, because a repair would drop the files in the missing part.
fn require_whole(superblock: Option<Superblock>, extent: Extent) -> Result<(), OpenError> {
    let size = superblock.map_or(0, |found| found.blocks * found.block_bytes);
    match size.saturating_sub(extent.length * SECTOR) {
        0 => Ok(()),
        excess => Err(OpenError::Truncated { mebibytes: excess.div_ceil(1 << 20) }),
    }
}

fn disk_error(operation: &'static str, device: &Path) -> impl FnOnce(io::Error) -> OpenError {
    move |source| OpenError::Disk { device: device.to_owned(), operation, source }
}

/// Updates the kernel's extent of the data partition.
fn update_kernel_extent(disk: &Disk, file: &File, desired: Extent) -> io::Result<()> {
    let Some(current) = disk.extent(PARTITION) else {
        return ioctl::change_partition(file, PartitionChange::Add, PARTITION, desired);
    };
    if current == desired {
        return Ok(());
    }
    if current.start == desired.start {
        return ioctl::change_partition(file, PartitionChange::Resize, PARTITION, desired);
    }
    ioctl::change_partition(file, PartitionChange::Remove, PARTITION, current)?;
    ioctl::change_partition(file, PartitionChange::Add, PARTITION, desired)
}

pub(crate) fn read_superblock(partition: &Path) -> Option<Superblock> {
    let mut bytes = [0; superblock::BYTES];
    File::open(partition).ok()?.read_exact_at(&mut bytes, superblock::OFFSET).ok()?;
    Superblock::parse(&bytes)
}

fn grow_mounted(directory: &Path, blocks: u64) -> io::Result<()> {
    let remount = |option| {
        let flags = FLAGS | MsFlags::MS_REMOUNT;
        mount(None::<&str>, directory, None::<&str>, flags, Some(option))
    };
    remount(RESIZE_OPTION)?;
    let grown = File::open(directory).and_then(|root| ioctl::resize_ext4(root, blocks));
    remount(LAZY_INIT)?;
    grown
}

fn mount_data(partition: &Path, directory: &Path) -> Result<(), Errno> {
    // If this fails, the mount reports the error.
    let _ = fs::create_dir_all(directory);
    let has_quotas = read_superblock(partition).is_some_and(|it| it.has_quotas);
    let options = format!("{OPTIONS},{LAZY_INIT}{}", if has_quotas { ",prjquota" } else { "" });
    mount(Some(partition), directory, Some("ext4"), FLAGS, Some(options.as_str()))
}

fn mount_tmpfs(paths: &SystemPaths, output: &mut PhaseOutput) {
    let _ = fs::create_dir_all(&paths.data);
    let mounted =
        mount(Some("tmpfs"), &paths.data, Some("tmpfs"), FLAGS, Some("mode=0755,size=50%"));
    if let Err(error) = mounted {
        output.warn(format!("failed to mount a tmpfs at {}: {error}", paths.data.display()));
    }
}
