//! Holding a volume: whoever copies or replaces its files has it for himself.
//!
//! No container begins to use a volume that is held: who wants to waits. Those that use it already can be
//! paused meanwhile. All of it ends with the [`HeldVolume`], and with the daemon: what an earlier one had
//! paused goes on when the next connects.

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

use super::{CallError, Keeper, Shared, mounted::Mounted};
use crate::{
    Layout, Owner, VolumeError,
    cgroups::Hierarchies,
    in_root,
    mount_table::MountTable,
    volumes::{self, replacement::Replacement},
};

/// How long somebody waits for a volume that another holds, or for containers that just start.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long processes may take to stand still. One that waits for a disk does so when it has answered.
const STANDSTILL: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// How long a volume that went to another board is refused here. Whoever comes for it was sent before the
/// cluster knew, and would begin with an empty one.
const FORWARDING: Duration = Duration::from_secs(60);

/// The volumes that are held.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// Whoever makes or starts a container keeps it open; whoever takes a volume has it for an instant, so
    /// that he sees all containers that use it.
    gate: RwLock<()>,
    names: watch::Sender<Names>,
    /// How many held volumes keep each container paused.
    pauses: Mutex<BTreeMap<ContainerId, usize>>,
}

#[derive(Debug, Default)]
struct Names {
    held: BTreeSet<String>,
    /// Those that went to another board, and when.
    gone: BTreeMap<String, Instant>,
}

impl Holds {
    fn pauses(&self) -> MutexGuard<'_, BTreeMap<ContainerId, usize>> {
        self.pauses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until nobody holds any of the volumes. Nobody takes one as long as the result lives.
    pub(super) async fn pass(
        &self,
        mounts: impl Fn() -> Vec<Mounted>,
    ) -> Result<RwLockReadGuard<'_, ()>, VolumeError> {
        let mut known = self.names.subscribe();
        loop {
            let pass = self.gate.read().await;
            let is_free = {
                let known = known.borrow_and_update();
                let wanted = if known.is_empty() { Vec::new() } else { mounts() };
                let has_gone = |name: &&String| {
                    known.gone.get(*name).is_some_and(|at| at.elapsed() < FORWARDING)
                };
                if let Some(name) = wanted.iter().map(|it| &it.source).find(has_gone) {
                    return Err(VolumeError::Gone { name: name.clone() });
                }
                let is_wanted =
                    |held: &String| wanted.iter().any(|it| it.overlaps(Path::new(held)));
                !known.held.iter().any(is_wanted)
            };
            if is_free {
                return Ok(pass);
            }
            drop(pass);
            // The sender lives as long as we do.
            let _ = known.changed().await;
        }
    }

    pub(super) async fn take(&self, name: &str) {
        let mut known = self.names.subscribe();
        loop {
            {
                let _all = self.gate.write().await;
                known.borrow_and_update();
                if self.names.send_if_modified(|names| names.held.insert(name.to_owned())) {
                    return;
                }
            }
            let _ = known.changed().await;
        }
    }

    pub(super) fn give_back(&self, name: &str) {
        self.names.send_if_modified(|names| names.held.remove(name));
    }

    /// From now on the volume is on another board.
    pub(super) fn has_gone(&self, name: &str) {
        self.names.send_modify(|names| {
            names.gone.retain(|_, at| at.elapsed() < FORWARDING);
            names.gone.insert(name.to_owned(), Instant::now());
        });
    }

    /// It is back.
    pub(super) fn has_come(&self, name: &str) {
        self.names.send_if_modified(|names| names.gone.remove(name).is_some());
    }
}

impl Names {
    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.gone.is_empty()
    }
}

/// A volume cannot be held.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    /// Somebody else holds it.
    #[error("volume {name} is being copied, restored or moved: try again when that has finished")]
    Busy {
        /// Its name.
        name: String,
    },
    /// It cannot be mounted.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// A volume that no container begins to use.
#[derive(Debug)]
pub struct HeldVolume {
    pub(super) shared: Arc<Shared>,
    pub(super) name: String,
    /// The host directory that holds its files, if it is a bind. It is held as well.
    directory: Option<PathBuf>,
    paused: Vec<ContainerId>,
    _visit: Option<VisitedVolume>,
}

/// A volume for somebody who is no container: what it is a mount of stays mounted as long as this lives.
#[derive(Debug)]
pub struct VisitedVolume {
    layout: Layout,
    name: String,
    /// Stands for us among the containers that need it mounted.
    visitor: ContainerId,
}

impl Keeper {
    /// Takes a volume that is there for oneself. What it is a mount of is mounted.
    ///
    /// # Errors
    /// If somebody else has it for long, or it cannot be mounted.
    pub async fn hold_volume(&self, name: &str) -> Result<HeldVolume, HoldError> {
        self.take_volume(name).await?;
        let mut held = self.held_volume(name);
        held._visit = Some(self.visit_volume(name).await?);
        Ok(held)
    }

    /// Holds a volume name or bind path, which need not exist, and mounts nothing. `directory` is
    /// the host directory behind a bind.
    ///
    /// # Errors
    /// If another operation holds it for too long.
    pub async fn reserve_volume(
        &self,
        name: &str,
        directory: Option<PathBuf>,
    ) -> Result<HeldVolume, HoldError> {
        let directory = blocking(move || directory.as_deref().map(resolve)).await;
        self.take_volume(name).await?;
        let mut held = self.held_volume(name);
        if let Some(path) = directory.as_ref().filter(|path| path.as_os_str() != name) {
            self.take_volume(&path.to_string_lossy()).await?;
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
        let using = move || {
            let directory = directory.as_deref().map(resolve);
            let is_user = |it: &Mounted| {
                it.source == name || directory.as_ref().is_some_and(|held| it.overlaps(held))
            };
            running.retain(|id| Mounted::of(&layout, *id).iter().any(is_user));
            running
        };
        blocking(using).await
    }

    /// Goes into a volume that is there, whoever uses it.
    ///
    /// # Errors
    /// If it cannot be mounted.
    pub async fn visit_volume(&self, name: &str) -> Result<VisitedVolume, VolumeError> {
        let bits = || u128::from(getrandom::u64().unwrap_or_default());
        let visit = VisitedVolume {
            layout: self.layout().clone(),
            name: name.to_owned(),
            visitor: ContainerId::from_random(bits() << 64 | bits()),
        };
        blocking(move || volumes::visit(&visit.layout, visit.visitor, &visit.name).map(|()| visit))
            .await
    }

    pub(super) async fn take_volume(&self, name: &str) -> Result<(), HoldError> {
        let taken = timeout(PATIENCE, self.shared.holds.take(name)).await;
        taken.map_err(|_| HoldError::Busy { name: name.to_owned() })
    }

    /// The handle of one that is taken.
    pub(super) fn held_volume(&self, name: &str) -> HeldVolume {
        let (shared, name) = (Arc::clone(&self.shared), name.to_owned());
        HeldVolume { shared, name, directory: None, paused: Vec::new(), _visit: None }
    }
}

impl VisitedVolume {
    /// Where its files are.
    pub fn path(&self) -> PathBuf {
        volumes::data(&self.layout.volumes(), &self.name)
    }

    /// Opens a folder in it, which is made if it is not there. No link in the volume leads out of it. Blocks.
    ///
    /// # Errors
    /// If the disk refuses, or there is something else.
    pub fn folder(&self, path: &Path) -> io::Result<OwnedFd> {
        in_root::make_folders(&self.path(), path)?;
        self.open_folder(path)
    }

    /// Opens an existing directory in it. Blocks.
    ///
    /// # Errors
    /// If there is none.
    pub fn open_folder(&self, path: &Path) -> io::Result<OwnedFd> {
        in_root::open_at(&self.path(), path, OFlags::RDONLY | OFlags::DIRECTORY)
    }
}

impl Drop for VisitedVolume {
    fn drop(&mut self) {
        if let Err(error) = volumes::release(&self.layout, self.visitor) {
            tracing::warn!(name = self.name, %error, "failed to unmount a volume");
        }
    }
}

impl HeldVolume {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Where its files are.
    pub fn path(&self) -> PathBuf {
        let own = || volumes::data(&self.shared.layout.volumes(), &self.name);
        self.directory.clone().unwrap_or_else(own)
    }

    /// The containers that run and use it.
    pub async fn users(&self) -> Vec<ContainerId> {
        let keeper = Keeper { shared: Arc::clone(&self.shared) };
        keeper.volume_users(&self.name, self.directory.clone()).await
    }

    /// Returns when no container that runs uses it any more.
    pub async fn is_unused(&self) {
        let mut containers = self.shared.containers.clone();
        loop {
            containers.mark_unchanged();
            if self.users().await.is_empty() || containers.changed().await.is_err() {
                return;
            }
        }
    }

    /// Stops the containers that use it where they are, for as long as it is held. Its files are then as
    /// after a power cut that lost nothing which was written.
    ///
    /// # Errors
    /// If one does not stand still.
    pub async fn pause_users(&mut self) -> Result<(), CallError> {
        self.pause_users_except(&[]).await
    }

    /// [`Self::pause_users`], but some containers keep running.
    ///
    /// # Errors
    /// If a container does not freeze.
    pub async fn pause_users_except(&mut self, running: &[ContainerId]) -> Result<(), CallError> {
        let keeper = Keeper { shared: Arc::clone(&self.shared) };
        for id in self.users().await {
            {
                let mut pauses = self.shared.holds.pauses();
                let is_paused_by_user = !pauses.contains_key(&id) && keeper.is_paused(id);
                if is_paused_by_user || running.contains(&id) || self.paused.contains(&id) {
                    continue;
                }
                *pauses.entry(id).or_default() += 1;
            }
            self.paused.push(id);
            let mark = marks(keeper.layout()).join(id.to_string());
            let written =
                fs::create_dir_all(marks(keeper.layout())).and_then(|()| fs::write(&mark, ""));
            written.map_err(|source| CallError::File { path: mark, source })?;
            if let Err(error) = stand_still(&keeper, id).await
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
        replacement.switch().inspect(|()| self.shared.holds.has_come(&self.name))
    }

    /// Reverses [`Self::switch`] if it happened, and makes any later one fail. Blocks.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn undo(&self, replacement: &Replacement) -> io::Result<()> {
        replacement.undo()
    }
}

impl Drop for HeldVolume {
    fn drop(&mut self) {
        for id in std::mem::take(&mut self.paused) {
            let mut pauses = self.shared.holds.pauses();
            if let Some(count @ 2..) = pauses.remove(&id) {
                pauses.insert(id, count - 1);
            } else {
                go_on(&self.shared.layout, id);
            }
        }
        if let Some(path) = self.directory.as_ref().filter(|path| path.as_os_str() != &*self.name) {
            self.shared.holds.give_back(&path.to_string_lossy());
        }
        self.shared.holds.give_back(&self.name);
    }
}

fn resolve(directory: &Path) -> PathBuf {
    MountTable::read().unwrap_or_default().resolve(directory)
}

async fn stand_still(keeper: &Keeper, id: ContainerId) -> Result<(), CallError> {
    let cgroup = keeper.layout().container_cgroup(id);
    let began = Instant::now();
    let all = Hierarchies::find();
    let all = all.map_err(|source| CallError::File { path: cgroup.clone(), source })?;
    // On another thread, the freeze could land after a cancelled caller has resumed the container.
    all.freeze(&cgroup, true).map_err(|source| CallError::File { path: cgroup.clone(), source })?;
    while !all.stands_still(&cgroup) {
        if began.elapsed() > STANDSTILL {
            return Err(CallError::File { path: cgroup, source: io::ErrorKind::TimedOut.into() });
        }
        sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

/// The folder with a file for each container that is paused while a volume is copied.
fn marks(layout: &Layout) -> PathBuf {
    layout.run_dir().join("paused")
}

/// Lets a container go on that was paused here.
fn go_on(layout: &Layout, id: ContainerId) {
    let cgroup = layout.container_cgroup(id);
    // One that has ended has no cgroup any more.
    let _ = Hierarchies::find().and_then(|all| all.freeze(&cgroup, false));
    let _ = fs::remove_file(marks(layout).join(id.to_string()));
}

/// Lets all containers go on that an earlier daemon had paused.
pub(super) fn let_go_on(layout: &Layout) {
    let entries = fs::read_dir(marks(layout)).into_iter().flatten().flatten();
    for id in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        go_on(layout, id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str) -> Vec<Mounted> {
        vec![Mounted::volume(name)]
    }

    #[tokio::test]
    async fn no_container_begins_to_use_a_volume_that_is_held() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        volumes::create(&layout.volumes(), "db", &Default::default()).unwrap();
        let keeper = Keeper::absent(layout);
        let held = keeper.hold_volume("db").await.unwrap();
        let holds = &keeper.shared.holds;
        drop(holds.pass(|| set("other")).await.unwrap());
        let waiting = holds.pass(|| set("db"));
        let mut waiting = std::pin::pin!(waiting);
        let instant = Duration::from_millis(20);
        assert!(timeout(instant, &mut waiting).await.is_err(), "it waits");
        assert!(timeout(instant, holds.take("db")).await.is_err(), "so does who wants to have it");
        drop(held);
        drop(waiting.await.unwrap());
        keeper.hold_volume("db").await.unwrap();
    }
}
