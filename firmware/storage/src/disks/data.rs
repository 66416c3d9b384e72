//! An appliance's volumes, replicas and images on an adopted disk.
//!
//! PID 1 mounts that disk's directories over those of the data directory, and moves the data before
//! anything uses it. The node's identity and Raft log stay on the boot disk, so a node without its
//! data disk remains a member. It reboots when the disk goes or returns.

mod boot;
mod relocation;

use std::{
    fs, io,
    time::{Duration, Instant},
};

use bramble_api_types::disk::{DataLocation, MoveDataRequest};
use bramble_containers::{DATA_DISK_PREFIX, Layout, footprint};
use bramble_durable::if_exists;
use serde::{Deserialize, Serialize};

pub use self::boot::attach;
use super::{
    DiskError, Disks, failed,
    mounts::{self, Mounts, is_unplugged},
    on_thread,
};

const RECORD: &str = "data-disk.json";
/// In the run directory: the sequence number of a data disk that was connected but unusable at boot.
const UNUSABLE: &str = "unusable-data-disk";
/// The parts of the data directory that move. Standalone containers go with their images.
const DIRECTORIES: [&str; 5] = ["volumes", "replicas", "paths", "images", "containers"];
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);
/// The space that must remain after a move.
const HEADROOM_BYTES: u64 = 64 << 20;

/// Where the data is. Written only at boot, and for a request just before a reboot.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    current: Location,
    /// The destination of a move at the next boot.
    requested: Option<Location>,
    /// The bind sources of the node's services when that was requested.
    binds: Vec<String>,
    /// The original of a finished move, until it is deleted.
    leftover: Option<Location>,
    /// Why the last move failed.
    error: String,
}

/// A directory on a disk. The default is the boot disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Location {
    /// The disk's name, for messages.
    name: String,
    uuid: String,
    /// Differs for each move, so that it never mixes with another node's or with abandoned data.
    directory: String,
}

impl Record {
    fn read(layout: &Layout) -> io::Result<Self> {
        let bytes = if_exists(fs::read(layout.data_dir().join(RECORD)))?;
        Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?.unwrap_or_default())
    }

    fn write(&self, layout: &Layout) -> io::Result<()> {
        bramble_durable::write(&layout.data_dir().join(RECORD), &serde_json::to_vec(self)?)
    }
}

impl Location {
    const fn is_boot_disk(&self) -> bool {
        self.uuid.is_empty()
    }
}

/// `None` if the record cannot be read.
pub(super) fn location(layout: &Layout) -> Option<DataLocation> {
    let Record { current, requested, error, .. } = Record::read(layout).ok()?;
    let is_missing = layout.diskless_marker().exists();
    Some(DataLocation { uuid: current.uuid, is_missing, is_moving: requested.is_some(), error })
}

/// Whether the data disk was unplugged, or has been plugged in since the boot. Blocks.
pub(super) fn needs_reboot(layout: &Layout) -> bool {
    let Some(data) = location(layout).filter(|data| !data.uuid.is_empty()) else { return false };
    if !data.is_missing {
        return Mounts::of("self").at(&layout.volumes()).is_some_and(|it| is_unplugged(&it.device));
    }
    let unusable = fs::read_to_string(layout.run_dir().join(UNUSABLE)).unwrap_or_default();
    mounts::find(&data.uuid).is_ok_and(|device| device.sequence.to_string() != unusable)
}

impl Disks {
    /// Records a move for the next boot. `binds` are the node's bind sources.
    pub async fn request_move(
        &self,
        request: MoveDataRequest,
        binds: Vec<String>,
    ) -> Result<(), DiskError> {
        let disks = self.clone();
        on_thread(move || {
            let (layout, refuse) =
                (disks.layout(), |why: &str| Err(DiskError::Refused(why.to_owned())));
            if disks.boot_disk.is_none() {
                return refuse(
                    "this node is not an appliance: move its data directory, and set --data-dir",
                );
            }
            let record = match (request.abandon, layout.diskless_marker().exists()) {
                (true, true) if request.to.is_empty() => {
                    relocation::discard(layout.data_dir()).map_err(|error| failed(&error))?;
                    Record::default()
                }
                (true, _) => {
                    return refuse("only a missing disk can be abandoned, for the boot disk");
                }
                (false, true) => {
                    return refuse("the node's data disk is missing: plug it in, or use --abandon");
                }
                (false, false) => {
                    let record = Record::read(layout).map_err(|error| failed(&error))?;
                    let requested = Some(disks.destination(&request.to, &record.current)?);
                    Record { requested, binds, ..record }
                }
            };
            record.write(layout).map_err(|error| failed(&error))
        })
        .await
    }

    fn destination(&self, name: &str, current: &Location) -> Result<Location, DiskError> {
        let (layout, refuse) = (self.layout(), |why: String| Err(DiskError::Refused(why)));
        let (mut location, mut root) = (Location::default(), layout.data_dir().to_owned());
        if !name.is_empty() {
            let disk = self.ext4(name)?;
            root = layout.disk_mount(name, &disk);
            if Mounts::of("self").at(&root).is_none_or(|mount| mount.is_read_only) {
                return refuse(format!("{name} is not mounted: see `bramble disk ls`"));
            }
            let draw = getrandom::u32().map_err(|error| DiskError::Failed(error.to_string()))?;
            let directory = format!("{DATA_DISK_PREFIX}{draw:08x}");
            location = Location { name: name.to_owned(), uuid: disk.source, directory };
        }
        if location.uuid == current.uuid {
            return refuse("the data is already there".to_owned());
        }
        let deadline = Instant::now() + MEASURE_TIMEOUT;
        let size =
            |name: &&str| footprint(&layout.data_dir().join(name), || Instant::now() < deadline);
        let needed = DIRECTORIES.iter().map(size).fold(HEADROOM_BYTES, u64::saturating_add);
        let space = rustix::fs::statvfs(&root).map_err(|error| failed(&error))?;
        match space.f_bavail.saturating_mul(space.f_frsize) {
            free if free < needed => refuse(format!(
                "the data needs {} MiB, and {} MiB are free",
                needed >> 20,
                free >> 20
            )),
            _ => Ok(location),
        }
    }
}
