//! The block device between DRBD and an image file, which turns a disk error into a stall.
//!
//! It is a multipath target whose only path is the image's loop device. After an error it queues
//! all I/O, and nothing reinstates the path. The loop device uses the page cache: with direct
//! I/O it would report medium errors as such, and multipath passes those on.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;
use rustix::fs::{major, minor};

use crate::{
    error::{Context, DriverError, Result},
    image,
    ioctl::{self, Mapped, Mapper},
};

const SECTOR_BYTES: u64 = 512;

#[derive(Debug)]
pub(crate) struct Guard {
    name: String,
}

impl Guard {
    /// The guard of the image named `file` of a DRBD minor.
    pub(crate) fn new(minor: u32, file: &str) -> Self {
        Self { name: format!("bramble-{minor}-{file}") }
    }

    /// The DRBD minors that have a guard for `file`.
    pub(crate) fn minors(file: &str) -> Result<Vec<u32>> {
        let devices = if_exists(fs::read_dir("/sys/block")).context("read", "/sys/block")?;
        let minor_of = |entry: fs::DirEntry| {
            let name = fs::read_to_string(entry.path().join("dm/name")).ok()?;
            let (minor, rest) = name.trim().strip_prefix("bramble-")?.split_once('-')?;
            minor.parse().ok().filter(|_| rest == file)
        };
        Ok(devices.into_iter().flatten().flatten().filter_map(minor_of).collect())
    }

    /// Creates the device, which must not exist, and returns its path.
    pub(crate) fn create(&self, path: &Path) -> Result<String> {
        let file = image::open_synchronous(path)?;
        let device = ioctl::bind_loop(&file).context("bind a loop device to", path)?;
        let mapped = self.send(Mapper::Create)?;
        self.map(&device, file.metadata().context("read", path)?.len())?;
        Ok(format!("/dev/dm-{}", mapped.minor))
    }

    /// Grows the device. Errors pass through while the table is replaced.
    pub(crate) fn grow(&self, bytes: u64) -> Result {
        let name = self.loop_name()?.ok_or(DriverError::State("is not attached"))?;
        let path = Path::new("/dev").join(name);
        let device = File::open(&path).context("open", &path)?;
        ioctl::resize_loop(&device).context("resize", &path)?;
        self.map(&device, bytes)
    }

    pub(crate) fn bytes(&self) -> Result<u64> {
        device_bytes(&format!("dm-{}", self.send(Mapper::Status)?.minor))
    }

    /// The path of the image file, if the device exists.
    pub(crate) fn image(&self) -> Result<Option<PathBuf>> {
        let Some(name) = self.loop_name()? else { return Ok(None) };
        let path = Path::new("/sys/block").join(name).join("loop/backing_file");
        let text = if_exists(fs::read_to_string(&path)).context("read", &path)?;
        Ok(text.map(|text| text.trim_end().into()))
    }

    /// The numbers of completed and of pending requests to the image.
    pub(crate) fn requests(&self) -> Result<(u64, u64)> {
        let Some(name) = self.loop_name()? else { return Ok((0, 0)) };
        let path = Path::new("/sys/block").join(name).join("stat");
        let text = fs::read_to_string(&path).context("read", &path)?;
        Ok(match Vec::from_iter(text.split_whitespace().flat_map(str::parse::<u64>))[..] {
            [reads, _, _, _, writes, _, _, _, pending, ..] => (reads + writes, pending),
            _ => (0, 0),
        })
    }

    pub(crate) fn has_failed(&self) -> Result<bool> {
        Ok(self.find()?.is_some_and(|mapped| mapped.status.contains(" F ")))
    }

    /// Fails the queued I/O and lets later errors through. DRBD must be disconnected.
    pub(crate) fn release(&self) -> Result {
        if self.find()?.is_some_and(|mapped| !mapped.status.is_empty()) {
            self.send(Mapper::Message("fail_if_no_path"))?;
        }
        Ok(())
    }

    /// Removes the device, and with it the loop device.
    pub(crate) fn remove(&self) -> Result {
        if_exists(ioctl::mapper(&self.name, Mapper::Remove)).context("remove", &self.name).map(drop)
    }

    fn map(&self, device: &File, bytes: u64) -> Result {
        let number = device.metadata().context("inspect", &self.name)?.rdev();
        let path = format!("{}:{}", major(number), minor(number));
        let parameters =
            format!("3 queue_if_no_path queue_mode bio 0 1 1 round-robin 0 1 0 {path}");
        self.send(Mapper::Load { sectors: bytes / SECTOR_BYTES, parameters: &parameters })?;
        let queue =
            PathBuf::from(format!("/sys/block/dm-{}/queue", self.send(Mapper::Resume)?.minor));
        // Every write is already durable. A flush would only journal the image's timestamps,
        // which doubles the wear. A discard would give up the image's reserved space.
        for (name, value) in [("write_cache", "write through"), ("discard_max_bytes", "0")] {
            fs::write(queue.join(name), value).context("write", queue.join(name))?;
        }
        Ok(())
    }

    fn loop_name(&self) -> Result<Option<PathBuf>> {
        let Some(mapped) = self.find()? else { return Ok(None) };
        let path = format!("/sys/block/dm-{}/slaves", mapped.minor);
        let entries = if_exists(fs::read_dir(&path)).context("read", &path)?;
        let first = entries.and_then(|mut it| it.next()).transpose().context("read", &path)?;
        Ok(first.map(|entry| entry.file_name().into()))
    }

    fn find(&self) -> Result<Option<Mapped>> {
        // Opening the control device would load the module.
        if !Path::new("/sys/class/misc/device-mapper").exists() {
            return Ok(None);
        }
        if_exists(ioctl::mapper(&self.name, Mapper::Status)).context("inspect", &self.name)
    }

    fn send(&self, request: Mapper<'_>) -> Result<Mapped> {
        ioctl::mapper(&self.name, request).context("configure", &self.name)
    }
}

/// The size of a block device, or 0 if it is missing.
pub(crate) fn device_bytes(name: &str) -> Result<u64> {
    let path = format!("/sys/block/{name}/size");
    let text = if_exists(fs::read_to_string(&path)).context("read", &path)?;
    Ok(text.and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or(0) * SECTOR_BYTES)
}
