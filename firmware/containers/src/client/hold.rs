//! Volume locks, which give exclusive access for copying or replacing files.
//!
//! A container that would start using a locked volume waits, and its current users can be paused.
//! Both end when the [`LockedVolume`] is dropped. After a daemon crash, the next daemon resumes the
//! paused containers when it connects.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::ContainerId;
use bramble_threads::blocking;
use rustix::fs::OFlags;
use tokio::{
    sync::{RwLock, RwLockReadGuard, watch},
    time::{sleep, timeout},
};

use super::{CallError, Shared, Supervisor, mounted::Mounted};
use crate::{
    Layout, Owner, VolumeError,
    background_use::{BackgroundUse, evict},
    cgroups::Hierarchies,
    in_root,
    mount_table::MountTable,
    volumes::{self, replacement::Replacement},
};

/// The timeout for acquiring a lock, including the wait for starting containers.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for freezing a cgroup. A process blocked on disk I/O freezes only once that
/// completes.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a migrated volume's name is rejected here. A task assigned before the cluster recorded
/// the move would otherwise start on an empty volume.
const MIGRATION_FENCE_DURATION: Duration = Duration::from_secs(60);

/// The volume locks.
#[derive(Debug, Default)]
pub(super) struct VolumeLocks {
    /// Read-locked while a container is created or started. Locking a volume write-locks it
    /// briefly, so that all the volume's users are visible.
    gate: RwLock<()>,
    names: watch::Sender<LockTable>,
    /// The number of volume locks that keep each container paused.
    pauses: Mutex<BTreeMap<ContainerId, usize>>,
}

#[derive(Debug, Default)]
struct LockTable {
    held: BTreeSet<String>,
    /// The volumes that migrated away, and when.
    migrated: BTreeMap<String, Instant>,
}

impl VolumeLocks {
    fn pauses(&self) -> MutexGuard<'_, BTreeMap<ContainerId, usize>> {
        self.pauses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until none of the volumes is locked. The guard prevents new locks.
    pub(super) async fn wait_until_unlocked(
        &self,
        mounts: impl Fn() -> Vec<Mounted>,
    ) -> Result<RwLockReadGuard<'_, ()>, VolumeError> {
        let mut known = self.names.subscribe();
        loop {
            let guard = self.gate.read().await;
            let is_free = {
                let known = known.borrow_and_update();
                let requested = if known.is_empty() { Vec::new() } else { mounts() };
                let has_migrated = |name: &&String| {
                    known
                        .migrated
                        .get(*name)
                        .is_some_and(|at| at.elapsed() < MIGRATION_FENCE_DURATION)
                };
                if let Some(name) = requested.iter().map(|it| &it.source).find(has_migrated) {
                    return Err(VolumeError::Gone { name: name.clone() });
                }
                let is_requested =
                    |held: &String| requested.iter().any(|it| it.overlaps(Path::new(held)));
                !known.held.iter().any(is_requested)
            };
            if is_free {
                return Ok(guard);
            }
            drop(guard);
            // `self` owns the sender, so this cannot fail.
            let _ = known.changed().await;
        }
    }

    pub(super) async fn take(&self, name: &str) {
        let mut known = self.names.subscribe();
        loop {
            {
                let _gate = self.gate.write().await;
                known.borrow_and_update();
                if self.names.send_if_modified(|names| names.held.insert(name.to_owned())) {
                    return;
                }
            }
            let _ = known.changed().await;
        }
    }

    pub(super) fn unlock(&self, name: &str) {
        self.names.send_if_modified(|names| names.held.remove(name));
    }

    /// Records that a volume migrated away.
    pub(super) fn mark_migrated(&self, name: &str) {
        self.names.send_modify(|names| {
            names.migrated.retain(|_, at| at.elapsed() < MIGRATION_FENCE_DURATION);
            names.migrated.insert(name.to_owned(), Instant::now());
        });
    }

    /// Records that a volume is on this node again.
    pub(super) fn mark_arrived(&self, name: &str) {
        self.names.send_if_modified(|names| names.migrated.remove(name).is_some());
    }
}

impl LockTable {
    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.migrated.is_empty()
    }
}

/// A volume cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    /// Another operation holds the lock.
    #[error("volume {name} is being copied, restored or moved: try again when that has finished")]
    Busy {
        /// The volume's name.
        name: String,
    },
    /// The volume cannot be mounted.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// A lock that keeps new containers from using a volume.
#[derive(Debug)]
pub struct LockedVolume {
    pub(super) shared: Arc<Shared>,
    pub(super) name: String,
    /// The host directory that holds the volume's files, if it is a bind. It is held as well.
    directory: Option<PathBuf>,
    paused: Vec<ContainerId>,
    _mount: Option<TemporaryMount>,
}

/// A temporary mount of a volume outside any container, released on drop.
#[derive(Debug)]
pub struct TemporaryMount {
    layout: Layout,
    name: String,
    /// A placeholder ID among the mount's users.
    user_id: ContainerId,
}

impl Supervisor {
    /// Locks and mounts an existing volume.
    ///
    /// # Errors
    /// If the lock times out or the mount fails.
    pub async fn hold_volume(&self, name: &str) -> Result<LockedVolume, HoldError> {
        self.lock_volume(name).await?;
        let mut held = self.lock_guard(name);
        held._mount = Some(self.mount_volume(name).await?);
        Ok(held)
    }

    /// Locks a volume name or bind path, which need not exist, and mounts nothing. `directory` is
    /// the host directory behind a bind.
    ///
    /// # Errors
    /// If another operation holds it for too long.
    pub async fn reserve_volume(
        &self,
        name: &str,
        directory: Option<PathBuf>,
    ) -> Result<LockedVolume, HoldError> {
        let directory = blocking(move || directory.as_deref().map(resolve)).await;
        self.lock_volume(name).await?;
        let mut held = self.lock_guard(name);
        if let Some(path) = directory.as_ref().filter(|path| path.as_os_str() != name) {
            self.lock_volume(&path.to_string_lossy()).await?;
        }
        held.directory = directory;
        Ok(held)
    }

    /// The running containers that mount a volume, or overlap the host directory behind it.
    pub async fn volume_users(&self, name: &str, directory: Option<PathBuf>) -> Vec<ContainerId> {
        let mut running: Vec<ContainerId> = {
            let all = self.shared.containers.borrow();
            // The container of an off-site backup must keep running while the users are paused.
            let users = all.values().filter(|it| it.state.is_live() && it.owner != Owner::Build);
            users.map(|it| it.id).collect()
        };
        let (layout, name) = (self.layout().clone(), name.to_owned());
        let find_users = move || {
            let directory = directory.as_deref().map(resolve);
            let is_user = |it: &Mounted| {
                it.source == name || directory.as_ref().is_some_and(|held| it.overlaps(held))
            };
            running.retain(|id| Mounted::of(&layout, *id).iter().any(is_user));
            running
        };
        blocking(find_users).await
    }

    /// Mounts an existing volume temporarily, without locking it.
    ///
    /// # Errors
    /// If the mount fails.
    pub async fn mount_volume(&self, name: &str) -> Result<TemporaryMount, VolumeError> {
        let bits = || u128::from(getrandom::u64().unwrap_or_default());
        let mount = TemporaryMount {
            layout: self.layout().clone(),
            name: name.to_owned(),
            user_id: ContainerId::from_random(bits() << 64 | bits()),
        };
        blocking(move || {
            volumes::mount_temporarily(&mount.layout, mount.user_id, &mount.name).map(|()| mount)
        })
        .await
    }

    /// Permits background work in a volume, unless it is locked or being removed.
    pub fn use_in_background(&self, name: &str) -> Option<BackgroundUse> {
        let permit = BackgroundUse::begin(self.layout(), name)?;
        let is_locked = self.shared.volume_locks.names.borrow().held.contains(name);
        (!is_locked).then_some(permit)
    }

    pub(super) async fn lock_volume(&self, name: &str) -> Result<(), HoldError> {
        let take = async {
            let _evicted = evict(self.layout(), name).await;
            self.shared.volume_locks.take(name).await;
        };
        let acquired = timeout(TIMEOUT, take).await;
        acquired.map_err(|_| HoldError::Busy { name: name.to_owned() })
    }

    /// Creates the guard for an acquired lock.
    pub(super) fn lock_guard(&self, name: &str) -> LockedVolume {
        let (shared, name) = (Arc::clone(&self.shared), name.to_owned());
        LockedVolume { shared, name, directory: None, paused: Vec::new(), _mount: None }
    }
}

impl TemporaryMount {
    /// The volume's data directory.
    pub fn path(&self) -> PathBuf {
        volumes::data(&self.layout.volumes(), &self.name)
    }

    /// Opens or creates a directory in the volume. Symbolic links cannot escape it. Blocks.
    ///
    /// # Errors
    /// On an I/O error, or if the path is not a directory.
    pub fn directory(&self, path: &Path) -> io::Result<OwnedFd> {
        in_root::create_directories(&self.path(), path)?;
        self.open_directory(path)
    }

    /// Opens an existing directory in the volume. Blocks.
    ///
    /// # Errors
    /// If there is none.
    pub fn open_directory(&self, path: &Path) -> io::Result<OwnedFd> {
        in_root::open_at(&self.path(), path, OFlags::RDONLY | OFlags::DIRECTORY)
    }
}

impl Drop for TemporaryMount {
    fn drop(&mut self) {
        if let Err(error) = volumes::release(&self.layout, self.user_id) {
            tracing::warn!(name = self.name, %error, "failed to unmount a volume");
        }
    }
}

impl LockedVolume {
    /// The volume's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The volume's data directory.
    pub fn path(&self) -> PathBuf {
        let own = || volumes::data(&self.shared.layout.volumes(), &self.name);
        self.directory.clone().unwrap_or_else(own)
    }

    /// The containers that run and use the volume.
    pub async fn users(&self) -> Vec<ContainerId> {
        let supervisor = Supervisor { shared: Arc::clone(&self.shared) };
        supervisor.volume_users(&self.name, self.directory.clone()).await
    }

    /// The host paths that the volume's running containers mount.
    pub async fn mount_sources(&self) -> Vec<PathBuf> {
        let (users, layout) = (self.users().await, self.shared.layout.clone());
        let mounts = users.into_iter().flat_map(move |id| Mounted::of(&layout, id));
        blocking(move || {
            mounts.map(|it| PathBuf::from(it.source)).filter(|it| it.is_absolute()).collect()
        })
        .await
    }

    /// Waits until no running container uses the volume.
    pub async fn wait_until_unused(&self) {
        let mut containers = self.shared.containers.clone();
        loop {
            containers.mark_unchanged();
            if self.users().await.is_empty() || containers.changed().await.is_err() {
                return;
            }
        }
    }

    /// Freezes the volume's containers until the lock is released. Its files are then
    /// crash-consistent and include every completed write.
    ///
    /// # Errors
    /// If a container does not freeze.
    pub async fn pause_users(&mut self) -> Result<(), CallError> {
        self.pause_users_except(&[]).await
    }

    /// [`Self::pause_users`], but some containers keep running.
    ///
    /// # Errors
    /// If a container does not freeze.
    pub async fn pause_users_except(&mut self, running: &[ContainerId]) -> Result<(), CallError> {
        let supervisor = Supervisor { shared: Arc::clone(&self.shared) };
        for id in self.users().await {
            {
                let mut pauses = self.shared.volume_locks.pauses();
                let is_paused_by_user = !pauses.contains_key(&id) && supervisor.is_paused(id);
                if is_paused_by_user || running.contains(&id) || self.paused.contains(&id) {
                    continue;
                }
                *pauses.entry(id).or_default() += 1;
            }
            self.paused.push(id);
            let marker = pause_markers(supervisor.layout()).join(id.to_string());
            let written = fs::create_dir_all(pause_markers(supervisor.layout()))
                .and_then(|()| fs::write(&marker, ""));
            written.map_err(|source| CallError::File { path: marker, source })?;
            if let Err(error) = freeze_and_wait(&supervisor, id).await
                && self.users().await.contains(&id)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Puts the staged files in place. No container may be using the volume. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn switch(&self, replacement: &Replacement) -> io::Result<()> {
        replacement.switch().inspect(|()| self.shared.volume_locks.mark_arrived(&self.name))
    }

    /// Reverses [`Self::switch`] if it happened, and makes any later one fail. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn undo(&self, replacement: &Replacement) -> io::Result<()> {
        replacement.undo()
    }
}

impl Drop for LockedVolume {
    fn drop(&mut self) {
        for id in std::mem::take(&mut self.paused) {
            let mut pauses = self.shared.volume_locks.pauses();
            if let Some(count @ 2..) = pauses.remove(&id) {
                pauses.insert(id, count - 1);
            } else {
                resume(&self.shared.layout, id);
            }
        }
        if let Some(path) = self.directory.as_ref().filter(|path| path.as_os_str() != &*self.name) {
            self.shared.volume_locks.unlock(&path.to_string_lossy());
        }
        self.shared.volume_locks.unlock(&self.name);
    }
}

fn resolve(directory: &Path) -> PathBuf {
    MountTable::read().unwrap_or_default().resolve(directory)
}

pub(super) async fn freeze_and_wait(
    supervisor: &Supervisor,
    id: ContainerId,
) -> Result<(), CallError> {
    let cgroup = supervisor.layout().container_cgroup(id);
    let started_at = Instant::now();
    let all = Hierarchies::find();
    let all = all.map_err(|source| CallError::File { path: cgroup.clone(), source })?;
    loop {
        // On another thread, the freeze could land after a cancelled caller has resumed the container.
        // The request is repeated, because cgroup v1 misses a process that is entering `vfork`.
        all.freeze(&cgroup, true)
            .map_err(|source| CallError::File { path: cgroup.clone(), source })?;
        if all.is_freeze_complete(&cgroup) {
            return Ok(());
        }
        if started_at.elapsed() > FREEZE_TIMEOUT {
            return Err(CallError::File { path: cgroup, source: io::ErrorKind::TimedOut.into() });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The directory with a file for each container that is paused while a volume is copied.
fn pause_markers(layout: &Layout) -> PathBuf {
    layout.run_dir().join("paused")
}

/// Resumes a container that a lock paused.
fn resume(layout: &Layout, id: ContainerId) {
    let cgroup = layout.container_cgroup(id);
    // An exited container has no cgroup.
    let _ = Hierarchies::find().and_then(|all| all.freeze(&cgroup, false));
    let _ = fs::remove_file(pause_markers(layout).join(id.to_string()));
}

/// Resumes all containers that a previous daemon paused.
pub(super) fn resume_all(layout: &Layout) {
    let entries = fs::read_dir(pause_markers(layout)).into_iter().flatten().flatten();
    for id in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        resume(layout, id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str) -> Vec<Mounted> {
        vec![Mounted::volume(name)]
    }

    #[tokio::test]
    async fn a_locked_volume_blocks_new_containers() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        volumes::create(&layout.volumes(), "db", &Default::default()).unwrap();
        let supervisor = Supervisor::absent(layout);
        let held = supervisor.hold_volume("db").await.unwrap();
        let volume_locks = &supervisor.shared.volume_locks;
        drop(volume_locks.wait_until_unlocked(|| set("other")).await.unwrap());
        let waiting = volume_locks.wait_until_unlocked(|| set("db"));
        let mut waiting = std::pin::pin!(waiting);
        let brief = Duration::from_millis(20);
        assert!(timeout(brief, &mut waiting).await.is_err(), "the container waits for the lock");
        assert!(
            timeout(brief, volume_locks.take("db")).await.is_err(),
            "a second lock request waits too"
        );
        drop(held);
        drop(waiting.await.unwrap());
        supervisor.hold_volume("db").await.unwrap();
    }
}
