//! The loop that mounts disks, and that notices when one is unplugged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::Path,
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, DiskSpecs, chain};
use bramble_containers::ContainerState;
use bramble_host::{
    SystemPaths,
    block::{self, BlockDevice},
};
use bramble_planner::disks::{Memory, Observed, Step};
use bramble_threads::blocking;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::{
    DiskError, Disks, Work, data, failed,
    mounts::{self, Mounts, is_unplugged},
    on_thread,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Advances whenever the kernel adds, removes or changes a device.
const UEVENT_COUNTER: &str = "/sys/kernel/uevent_seqnum";
/// Lets the node report a new disk's paths as gone before tasks are placed on them.
const REPORT_DELAY: Duration = Duration::from_millis(500);
/// How long the leader has to stop the tasks of an unplugged disk, which it then starts again
/// whatever their restart policy.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets replicated volumes report the loss of their disk before the node reboots.
const FAILOVER_DELAY: Duration = Duration::from_secs(5);

/// Where the loop sends its findings.
pub struct Reports {
    /// Sets [`bramble_cluster::DISKS_LABEL`].
    pub label: Box<dyn Fn(Option<String>) + Send + Sync>,
    /// Receives the complete list of health warnings.
    pub warn: Box<dyn Fn(Vec<String>) + Send + Sync>,
    /// Reboots an appliance.
    pub reboot: Box<dyn Fn() + Send + Sync>,
}

impl fmt::Debug for Reports {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Reports").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Watcher {
    /// The disks that the stored table has.
    stored: Option<DiskSpecs>,
    devices: Vec<BlockDevice>,
    /// The numbers of unplugged devices that may still be mounted, and when they disappeared.
    lost: BTreeMap<String, Instant>,
    /// By mount name.
    memories: BTreeMap<String, (Instant, Memory)>,
    label: Option<String>,
}

impl Disks {
    /// Runs forever.
    pub async fn run(self, reports: Reports) -> ! {
        let mut wanted = self.wanted.subscribe();
        let label = mounts::mounted_label(self.layout());
        let mut watcher = Watcher { label, ..Watcher::default() };
        let has_data_disk = data::location(self.layout()).is_some_and(|it| !it.uuid.is_empty());
        loop {
            let current = wanted.borrow_and_update().clone();
            // Read before the scan, so that an event during the scan causes another.
            let uevents = fs::read(UEVENT_COUNTER).ok();
            let error = watcher.store(&self, &current.disks).await;
            if error.is_none() {
                watcher.round(&self, &reports).await;
            }
            let mounts = Mounts::of("self");
            let uses_disks = has_data_disk
                || current.has_disk_volumes
                || !self.own().is_empty()
                || mounts.managed(self.layout()).next().is_some();
            let is_settled = error.is_none() && watcher.label.is_none() && watcher.lost.is_empty();
            let failing = self.statuses(&mounts).into_iter();
            let failing = failing.filter(|it| !it.message.is_empty());
            let texts = failing.map(|it| format!("disk {}: {}", it.name, it.message));
            (reports.warn)(texts.chain(error).collect());
            // The sender is in `self`, so the wait cannot fail.
            if uses_disks || !is_settled {
                drop(timeout(POLL_INTERVAL, wanted.changed()).await);
            } else if current != Default::default() {
                // A bind mount can still lead to a disk that the host has mounted.
                tokio::select! {
                    _ = wanted.changed() => {}
                    () = counter_changed(Path::new(UEVENT_COUNTER), uevents) => {}
                }
            } else {
                drop(wanted.changed().await);
            }
        }
    }

    /// The running containers that have mounted a device.
    pub(super) fn users_of(&self, is_device: impl Fn(&str) -> bool) -> Vec<ContainerId> {
        let users = self.supervisor.list().into_iter().filter(|container| {
            let ContainerState::Running { pid, .. } = container.state else { return false };
            Mounts::of(pid).0.iter().any(|mount| is_device(&mount.device))
        });
        users.map(|container| container.id).collect()
    }
}

impl Watcher {
    /// Returns a warning if the table cannot be written.
    async fn store(&mut self, disks: &Disks, specs: &DiskSpecs) -> Option<String> {
        if self.stored.as_ref() == Some(specs) {
            return None;
        }
        let (layout, copy) = (disks.layout().clone(), specs.clone());
        match blocking(move || layout.remember_disks(&copy)).await {
            Err(error) => return Some(format!("failed to store the list of disks: {error}")),
            Ok(false) => {}
            Ok(true) => {
                disks.supervisor.recheck_volumes();
                sleep(REPORT_DELAY).await;
            }
        }
        self.stored = Some(specs.clone());
        // The passwords may have arrived.
        self.memories.values_mut().for_each(|(_, memory)| memory.retry_now());
        None
    }

    async fn round(&mut self, disks: &Disks, reports: &Reports) {
        let (layout, mounts) = (disks.layout(), Mounts::of("self"));
        let devices = block::list(&SystemPaths::default());
        let known = self.devices.iter().map(|device| &device.number);
        let numbers = known.chain(mounts.managed(layout).map(|mount| &mount.device));
        for number in numbers.filter(|number| is_unplugged(number)) {
            self.lost.entry(number.clone()).or_insert_with(Instant::now);
        }
        if std::mem::replace(&mut self.devices, devices) != self.devices {
            self.memories.values_mut().for_each(|(_, memory)| memory.retry_now());
            disks.supervisor.recheck_volumes();
            let own = layout.clone();
            if on_thread(move || Ok(data::needs_reboot(&own))).await == Ok(true) {
                tracing::warn!("the data disk was unplugged or has returned; rebooting");
                sleep(FAILOVER_DELAY).await;
                drop(on_thread(stop_replicas).await);
                (reports.reboot)();
            }
        }
        let has_stale_users = self.stop_stale_users(disks).await;
        self.step(disks, &mounts, has_stale_users);
        let label = Mounts::of("self").label(layout);
        if std::mem::replace(&mut self.label, label) != self.label {
            disks.supervisor.recheck_volumes();
            (reports.label)(self.label.clone());
        }
    }

    /// A container would keep its mount of the old device, even after the disk has returned.
    async fn stop_stale_users(&mut self, disks: &Disks) -> bool {
        self.lost.retain(|number, _| is_unplugged(number));
        self.lost.retain(|number, _| !disks.users_of(|device| device == number).is_empty());
        for (number, _) in self.lost.iter().filter(|(_, at)| at.elapsed() >= EVICTION_TIMEOUT) {
            for container in disks.users_of(|device| device == number) {
                tracing::warn!(%container, "killing a container whose disk was unplugged");
                if let Err(error) = disks.supervisor.signal(container, Signal::KILL.as_raw()).await
                {
                    tracing::debug!(%error, "failed to kill a container");
                }
            }
        }
        !self.lost.is_empty()
    }

    fn step(&mut self, disks: &Disks, mounts: &Mounts, has_stale_users: bool) {
        let mut own = self.stored.clone().unwrap_or_default();
        own.retain(|_, disk| disk.belongs_on(disks.node.0, &disks.hostname()));
        let (layout, mut points) = (disks.layout(), BTreeSet::new());
        self.memories.retain(|key, _| own.iter().any(|(name, disk)| disk.mount_name(name) == *key));
        for (name, disk) in own {
            let (key, point) = (disk.mount_name(&name), layout.disk_mount(&name, &disk));
            let is_busy = disks.activities().get(&key).is_some_and(|it| it.running.is_some());
            // Read the mounts after `is_busy`, because a mount may have finished since the round
            // began.
            let current = Mounts::of("self");
            let (since, memory) = self
                .memories
                .entry(key.clone())
                .or_insert_with(|| (Instant::now(), Memory::default()));
            let observed = Observed {
                now: since.elapsed(),
                is_mounted: current.at(&point).is_some(),
                is_gone: current.at(&point).is_some_and(|mount| is_unplugged(&mount.device)),
                has_stale_users: has_stale_users && !disk.is_share(),
                is_busy,
                can_trim: disk.file_system == "ext4" && !disk.is_read_only,
            };
            points.insert(point.clone());
            match memory.next_step(&observed) {
                None => {}
                Some(Step::Detach) => start_detach(point),
                Some(Step::Mount) => {
                    let mount = move || mounts::mount(&name, &disk, &point, &mut || {});
                    drop(disks.start(key, Work::Mount, mount));
                }
                Some(Step::Trim) => {
                    let trim = move || block::trim(&point).map_err(|error| failed(&error));
                    drop(disks.start(key, Work::Trim, trim));
                }
            }
        }
        for unwanted in mounts.managed(layout).filter(|mount| !points.contains(&mount.point)) {
            start_detach(unwanted.point.clone());
        }
    }
}

/// A copy without its disk holds back I/O, and a daemon with a thread that waits for it cannot exit.
fn stop_replicas() -> Result<(), DiskError> {
    if let Err(error) = bramble_drbd::shut_down() {
        tracing::error!(error = chain(&error), "failed to stop a replicated volume; resetting");
        // Like a power cut, which the node's own state survives.
        bramble_host::power::reboot();
    }
    Ok(())
}

/// The last unmount of a file system waits for its disk or server.
fn start_detach(point: std::path::PathBuf) {
    drop(on_thread(move || {
        mounts::detach(&point);
        Ok(())
    }));
}

/// Polls a counter until it differs from `seen`. An unreadable counter counts as changed.
async fn counter_changed(path: &Path, seen: Option<Vec<u8>>) {
    loop {
        sleep(POLL_INTERVAL).await;
        if seen.is_none() || fs::read(path).ok() != seen {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_readable_and_unchanged_counter_postpones_the_scan() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("counter"), "8").unwrap();
        let scans = async |name: &str, seen: Option<&str>| {
            let path = directory.path().join(name);
            let mut changed = Box::pin(counter_changed(&path, seen.map(Vec::from)));
            // Start its timer before the deadline's.
            timeout(Duration::ZERO, &mut changed).await.is_ok()
                || timeout(2 * POLL_INTERVAL, changed).await.is_ok()
        };
        let results = tokio::join!(
            scans("counter", Some("8")),
            scans("counter", Some("7")),
            scans("missing", Some("8")),
            scans("missing", None)
        );
        assert_eq!(results, (false, true, true, true));
    }
}
