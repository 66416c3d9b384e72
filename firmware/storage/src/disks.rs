//! This node's adopted disks and network shares.
//!
//! [`Disks::run`] keeps them mounted in the run directory and reports which are. Every step that can
//! block on a disk or a server has a thread of its own.

pub mod data;
mod devices;
mod mounts;
pub mod space;
mod watcher;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_api_types::disk::{MountState, MountStatus};
use bramble_cluster::{DiskSpec, DiskSpecs, NetworkMap, NodeId};
use bramble_containers::{Layout, Supervisor};
use tokio::sync::{oneshot, watch};

use self::mounts::Mounts;
pub use self::{
    devices::BOOT_DISK,
    mounts::{detach_all, mounted_label},
    watcher::Reports,
};

/// An operation on a disk or share failed. The texts are for the administrator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// The disk is not connected.
    #[error("{0}")]
    Missing(String),
    /// Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The disk or server failed.
    #[error("{0}")]
    Failed(String),
}

/// The disks of one node. Clones share their state.
#[derive(Debug, Clone)]
pub struct Disks {
    supervisor: Supervisor,
    /// The node's ID and host name.
    node: (NodeId, String),
    /// The kernel's name of an appliance's boot disk; `None` on a Linux host.
    boot_disk: Option<String>,
    wanted: watch::Sender<Wanted>,
    /// By mount name.
    activities: Arc<Mutex<BTreeMap<String, Activity>>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Wanted {
    /// The name that this node has in its cluster, once known.
    hostname: Option<String>,
    disks: DiskSpecs,
    /// Whether a volume of this node mounts a device, which can be unplugged too.
    has_disk_volumes: bool,
}

#[derive(Debug, Clone, Default)]
struct Activity {
    running: Option<Work>,
    failure: Option<DiskError>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Mount,
    Check,
    Trim,
}

impl Disks {
    /// Starts from the disks that the node last knew.
    pub fn new(supervisor: Supervisor, node: (NodeId, String), boot_disk: Option<String>) -> Self {
        let desired = Wanted { disks: supervisor.layout().known_disks(), ..Wanted::default() };
        Self {
            supervisor,
            node,
            boot_disk,
            wanted: watch::Sender::new(desired),
            activities: Arc::default(),
        }
    }

    /// Takes the disks from the leader's maps, forever.
    pub async fn follow(self, mut maps: watch::Receiver<Arc<NetworkMap>>) -> ! {
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            let mut own = map.volumes.values().filter(|volume| volume.node == self.node.0);
            let has_disk_volumes = own.any(|it| it.copy.is_mount && !it.copy.is_shared);
            let hostname = map.nodes.get(&self.node.0).map(|node| node.hostname.clone());
            let desired = Wanted { hostname, disks: map.disks.clone(), has_disk_volumes };
            if map.generation != Default::default() && *self.wanted.borrow() != desired {
                self.wanted.send_replace(desired);
            }
            if maps.changed().await.is_err() {
                std::future::pending::<!>().await;
            }
        }
    }

    /// The state of the disks and shares that this node should mount, without their sizes.
    fn statuses(&self, mounts: &Mounts) -> Vec<MountStatus> {
        let describe = |(name, disk): (String, DiskSpec)| {
            let activity =
                self.activities().get(&disk.mount_name(&name)).cloned().unwrap_or_default();
            let mount = mounts.at(&self.layout().disk_mount(&name, &disk));
            let (state, message) = match (mount, activity.failure) {
                _ if activity.running == Some(Work::Check) => (MountState::Checking, String::new()),
                (Some(mount), _) if mount.is_read_only && mounts::is_writable(&disk) => (
                    MountState::Failed,
                    format!("it became read-only after an error: run `bramble disk check {name}`"),
                ),
                (Some(_), _) => (MountState::Mounted, String::new()),
                (None, Some(DiskError::Missing(message))) => (MountState::Missing, message),
                (None, Some(error)) => (MountState::Failed, error.to_string()),
                (None, None) => (MountState::Mounting, String::new()),
            };
            MountStatus { name, state, message, ..MountStatus::default() }
        };
        self.own().into_iter().map(describe).collect()
    }

    fn hostname(&self) -> String {
        self.wanted.borrow().hostname.as_ref().unwrap_or(&self.node.1).clone()
    }

    /// The disks that this node should mount.
    fn own(&self) -> DiskSpecs {
        let mut disks = self.wanted.borrow().disks.clone();
        disks.retain(|_, disk| disk.belongs_on(self.node.0, &self.hostname()));
        disks
    }

    /// The adopted, writable ext4 disk of this name.
    fn ext4(&self, name: &str) -> Result<DiskSpec, DiskError> {
        let found =
            self.own().remove(name).filter(|it| it.file_system == "ext4" && !it.is_read_only);
        found.ok_or_else(|| {
            DiskError::Refused(format!("{name} is not a writable ext4 disk of {}", self.hostname()))
        })
    }

    /// Starts work on a mount, unless other work is running. It continues if the result is dropped.
    fn start<F: FnOnce() -> Result<(), DiskError> + Send + 'static>(
        &self,
        mount_name: String,
        kind: Work,
        work: F,
    ) -> impl Future<Output = Result<(), DiskError>> + use<F> {
        let disks = self.clone();
        let is_free = {
            let mut activities = self.activities();
            let running = &mut activities.entry(mount_name.clone()).or_default().running;
            let is_free = running.is_none();
            running.get_or_insert(kind);
            is_free
        };
        on_thread(move || {
            if !is_free {
                return Err(DiskError::Refused("the disk is busy: try again".to_owned()));
            }
            let result = work();
            let failure = result.clone().err();
            disks.activities().insert(mount_name, Activity { running: None, failure });
            disks.wanted.send_modify(|_| {});
            result
        })
    }

    fn layout(&self) -> &Layout {
        self.supervisor.layout()
    }

    fn activities(&self) -> MutexGuard<'_, BTreeMap<String, Activity>> {
        self.activities.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts blocking work at once, outside the daemon's small pool.
fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
) -> impl Future<Output = Result<T, DiskError>> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("disks".to_owned());
    let started = thread.spawn(move || drop(sender.send(work())));
    async move {
        started.map_err(|error| failed(&error))?;
        result.await.map_err(|error| failed(&error))?
    }
}

fn failed(error: &(impl std::error::Error + 'static)) -> DiskError {
    DiskError::Failed(bramble_cluster::chain(error))
}
