//! The operations on one copy.

pub(crate) mod teardown;
mod verification;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use bramble_durable::if_exists;

use crate::{
    error::{Context, DriverError, Result},
    file_system::{self, Usage},
    guard::{Guard, device_bytes},
    image::{self, Content, DATA, METADATA},
    kernel,
    link::Link,
    program::{DRBDMETA, DRBDSETUP},
    status::{Connection, Disk, PROC_DRBD, Status},
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A resync keeps about 1 MiB in flight, so it follows the disks' speed without a long queue
/// ahead of Raft's log. It slows to `c-min-rate` while the volume is in use.
const DISK_OPTIONS: &str = "--on-io-error=detach --al-extents=67 --resync-rate=10M \
    --c-plan-ahead=5 --c-fill-target=1M --c-min-rate=8M --c-max-rate=20M";
/// Applies whenever a link is configured.
const FENCING: &str = "--fencing=resource-and-stonith";
/// Lets a disconnected copy be promoted, which the caller has authorized.
const NO_FENCING: &str = "--fencing=dont-care";

/// One node's copy of a replicated volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    /// Holds this copy's files and nothing else.
    pub directory: PathBuf,
    /// The DRBD minor: unique on the node and below 2^20.
    pub minor: u32,
}

/// The copies that have devices in the kernel, with canonical directories.
pub fn active() -> Result<Vec<Replica>> {
    let mut replicas = Vec::new();
    for minor in Guard::minors(DATA)? {
        replicas.extend(directory_of(minor)?.map(|directory| Replica { directory, minor }));
    }
    Ok(replicas)
}

impl Replica {
    /// Whether the copy's files are complete.
    pub fn exists(&self) -> Result<bool> {
        self.directory.join(DATA).try_exists().context("read", &self.directory)
    }

    /// Creates the files atomically and reserves their space, unless the copy exists.
    pub fn create(&self, bytes: u64, content: Content) -> Result {
        let bytes = image::aligned(bytes)?;
        if self.exists()? {
            return Ok(());
        }
        kernel::prepare()?;
        self.check_minor()?;
        image::create(&self.directory, self.minor, bytes, content)
    }

    /// Brings the copy up as a disconnected secondary, unless it is attached.
    pub fn attach(&self) -> Result {
        if self.status()?.is_some() {
            return Ok(());
        }
        kernel::prepare()?;
        self.check_minor()?;
        // An interrupted attempt may have left some of the devices.
        self.down()?;
        image::reserve(&self.directory, 0)?;
        let (minor, resource) = (self.minor, self.resource());
        let data = Guard::new(minor, DATA).create(&self.directory.join(DATA))?;
        let metadata = Guard::new(minor, METADATA).create(&self.directory.join(METADATA))?;
        self.on_disk(move || {
            DRBDMETA.run(&format!("{minor} v08 {metadata} flex-external apply-al"))?;
            DRBDSETUP.run(&format!("new-resource {resource}"))?;
            DRBDSETUP.run(&format!("new-minor {resource} {minor} 0"))?;
            DRBDSETUP.run(&format!(
                "attach {minor} {data} {metadata} flexible {NO_FENCING} {DISK_OPTIONS}"
            ))
        })
    }

    /// The state, or `None` if the copy is not attached. Never waits for the disk or the peer.
    pub fn status(&self) -> Result<Option<Status>> {
        let Some(mut status) = self.drbd_status()? else { return Ok(None) };
        if self.is_minor_taken()? {
            return Ok(None);
        }
        status.has_disk_failed = status.disk == Disk::Diskless || self.has_guard_failed()?;
        status.is_mounted = status.is_primary && !file_system::mount_points(self.minor)?.is_empty();
        status.bytes = device_bytes(&format!("drbd{}", self.minor))?;
        Ok(Some(status))
    }

    /// The state of the file system, if it is mounted. Never waits for the disk or the peer.
    pub fn usage(&self) -> Result<Option<Usage>> {
        file_system::usage(self.minor)
    }

    /// The number of requests that the disk has completed; `None` if none is pending.
    pub fn progress_while_busy(&self) -> Result<Option<u64>> {
        let [metadata, data] = self.guards();
        let (metadata, data) = (metadata.requests()?, data.requests()?);
        Ok((metadata.1 + data.1 > 0).then_some(metadata.0 + data.0))
    }

    /// Configures the link, unless one is configured. Does not wait for the peer.
    pub fn connect(&self, link: &Link) -> Result {
        let (arguments, status) = (link.arguments()?, self.working_status()?);
        if status.connection != Connection::StandAlone {
            return Ok(());
        }
        if status.is_frozen {
            return Err(DriverError::Frozen);
        }
        self.setup(format!("disk-options {} {FENCING}", self.minor))?;
        self.setup(format!("connect {} {arguments}", self.resource()))
    }

    /// Removes the link. If the copies were in sync, the primary freezes.
    pub fn disconnect(&self) -> Result {
        if self.status()?.is_none_or(|status| status.connection == Connection::StandAlone) {
            return Ok(());
        }
        let resource = self.resource();
        self.on_disk(move || {
            let Some(endpoints) = endpoints(&DRBDSETUP.output(&format!("show {resource}"))?) else {
                return Ok(());
            };
            // A graceful disconnect would let the primary continue without freezing.
            DRBDSETUP.run(&format!("disconnect {endpoints} --force"))
        })?;
        teardown::retry(|| match self.working_status()?.connection {
            Connection::StandAlone => Ok(()),
            _ => Err(DriverError::State("is still connected")),
        })
    }

    /// Disconnects and thaws the primary. The cluster must have recorded that the peer is stale.
    pub fn resume_alone(&self) -> Result {
        self.disconnect()?;
        if self.working_status()?.is_frozen {
            self.setup(format!("resume-io {}", self.minor))?;
        }
        Ok(())
    }

    /// Makes a disconnected copy the primary. The cluster must have recorded its claim.
    pub fn promote(&self, accept_loss: bool) -> Result {
        let status = self.working_status()?;
        if status.is_primary {
            return Ok(());
        }
        if status.connection != Connection::StandAlone {
            return Err(DriverError::State("is still connected"));
        }
        if status.disk != Disk::UpToDate && !accept_loss {
            return Err(DriverError::State("is not up to date"));
        }
        self.setup(format!("disk-options {} {NO_FENCING}", self.minor))?;
        self.setup(format!("primary {} {}", self.minor, if accept_loss { "--force" } else { "" }))
    }

    /// Checks the primary's file system and mounts it at `target`, which [`Self::down`] removes.
    pub fn mount(&self, target: &Path) -> Result {
        if !self.working_status()?.is_primary {
            return Err(DriverError::State("is not the primary"));
        }
        let (minor, target) = (self.minor, target.to_owned());
        self.on_volume(move || file_system::mount(minor, &target))
    }

    /// Reserves the space for a later [`Self::grow`]. The copy stays connected.
    pub fn reserve(&self, bytes: u64) -> Result {
        image::reserve(&self.directory, image::aligned(bytes)?)
    }

    /// Grows an attached copy, and a mounted primary's file system. Never shrinks either.
    ///
    /// Growing disconnects the copy, because it lifts the error guard for a moment and waits for
    /// pending I/O. Returns `false` if the primary is frozen: call it again after
    /// [`Self::resume_alone`]. The new space needs no resync if both copies grow before they connect.
    pub fn grow(&self, bytes: u64) -> Result<bool> {
        let (minor, bytes) = (self.minor, image::aligned(bytes)?);
        let (guard, status) = (Guard::new(minor, DATA), self.working_status()?);
        if guard.bytes()? < bytes {
            self.reserve(bytes)?;
            self.disconnect()?;
            self.on_disk(move || guard.grow(bytes))?;
        }
        if status.bytes < bytes {
            self.disconnect()?;
            if self.working_status()?.is_frozen {
                return Ok(false);
            }
            let resize = format!("resize {minor} --assume-peer-has-space");
            // The new space reads as zeros. DRBD refuses the option until it has met a peer.
            self.setup(format!("{resize} --assume-clean")).or_else(|_| self.setup(resize))?;
        }
        if !status.is_primary {
            return Ok(true);
        }
        match self.on_volume(move || file_system::grow(minor, bytes)) {
            Err(DriverError::Frozen) => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn resource(&self) -> String {
        format!("bramble-{}", self.minor)
    }

    fn guards(&self) -> [Guard; 2] {
        // The data's guard identifies the copy, so it is removed last.
        [METADATA, DATA].map(|file| Guard::new(self.minor, file))
    }

    fn has_guard_failed(&self) -> Result<bool> {
        let [metadata, data] = self.guards();
        Ok(metadata.has_failed()? || data.has_failed()?)
    }

    /// Whether another copy, or other software, uses this copy's minor.
    fn is_minor_taken(&self) -> Result<bool> {
        let Some(user) = directory_of(self.minor)? else {
            return Ok(self.drbd_status()?.is_some());
        };
        let resolve =
            || if_exists(fs::canonicalize(&self.directory)).context("resolve", &self.directory);
        Ok(user != self.directory && Some(user) != resolve()?)
    }

    fn check_minor(&self) -> Result {
        if self.is_minor_taken()? {
            return Err(DriverError::State("has a device number that is in use"));
        }
        Ok(())
    }

    /// A cheaper [`Self::status`], without the size, the mount and disk errors.
    pub fn drbd_status(&self) -> Result<Option<Status>> {
        let text = if_exists(fs::read_to_string(PROC_DRBD)).context("read", PROC_DRBD)?;
        Ok(text.and_then(|text| Status::parse(&text, self.minor)))
    }

    fn working_status(&self) -> Result<Status> {
        let status = self.status()?.ok_or(DriverError::State("is not attached"))?;
        if status.has_disk_failed { Err(DriverError::DiskFailed) } else { Ok(status) }
    }

    fn setup(&self, arguments: String) -> Result {
        self.on_disk(move || DRBDSETUP.run(&arguments))
    }

    /// Runs work that a disk error would stall.
    fn on_disk(&self, work: impl FnOnce() -> Result + Send + 'static) -> Result {
        watch(work, || if self.has_guard_failed()? { Err(DriverError::DiskFailed) } else { Ok(()) })
    }

    /// Runs work that a disk error or a lost peer would stall.
    fn on_volume(&self, work: impl FnOnce() -> Result + Send + 'static) -> Result {
        let check =
            || if self.working_status()?.is_frozen { Err(DriverError::Frozen) } else { Ok(()) };
        check()?;
        watch(work, check)
    }
}

/// Runs `work` in a thread and stops waiting for it when `check` fails. Only the caller can end a
/// stall, so the caller must never be caught in one.
fn watch(work: impl FnOnce() -> Result + Send + 'static, check: impl Fn() -> Result) -> Result {
    let (sender, receiver) = mpsc::sync_channel(1);
    let builder = thread::Builder::new().name("drbd".to_owned());
    builder.spawn(move || drop(sender.send(work()))).context("start", "a thread")?;
    loop {
        match receiver.recv_timeout(POLL_INTERVAL) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Timeout) => check()?,
            Err(RecvTimeoutError::Disconnected) => panic!("a DRBD operation panicked"),
        }
    }
}

fn directory_of(minor: u32) -> Result<Option<PathBuf>> {
    Ok(Guard::new(minor, DATA).image()?.and_then(|image| image.parent().map(Path::to_owned)))
}

/// The local and the remote address in the output of `drbdsetup show`.
fn endpoints(configuration: &str) -> Option<String> {
    let address = |section: &str| {
        let mut lines =
            configuration.lines().map(str::trim).skip_while(|it| !it.starts_with(section));
        let address = lines.find_map(|line| line.strip_prefix("address"))?;
        Some(address.trim_start().trim_end_matches(';').replace(' ', ":"))
    };
    Some(format!("{} {}", address("_this_host")?, address("_remote_host")?))
}
