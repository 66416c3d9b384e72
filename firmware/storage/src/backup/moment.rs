//! Captures a group of volumes at one point in time, for local and off-site backups.
//!
//! All nodes pause the users of their files, then the dumps run, and only then may a node read its
//! files and resume. No file changes while a dump runs, so rows and files agree.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::{ContainerId, VolumeId};
use bramble_containers::LockedVolume;
use bramble_images::Compression;
use bramble_planner::backup::{Method, method};
use tokio::{
    sync::{OwnedMutexGuard, mpsc},
    time::{sleep, timeout},
};

use super::{
    barrier::{LAST_STEP, Participant},
    context::{Backups, on_thread},
    dump::{DUMP_TIMEOUT, PAUSED_DUMP_TIMEOUT},
    error::{BackupError, Result, cannot, replaced},
    source::Source,
    spool::SpoolReader,
    state::Activity,
};

/// How long a backup waits for another backup of the same volume.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1_800);
/// How long a volume's disk may take to respond.
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(120);

const MAP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One node's part of a group.
#[derive(Default)]
pub(super) struct Moment {
    pub(super) files: Vec<Source>,
    pub(super) dumps: Vec<PlannedDump>,
    /// Dumps without a restore command. Their volumes are among the files.
    pub(super) extra_dumps: Vec<PlannedDump>,
    pub(super) participant: Option<Participant>,
}

pub(super) struct PlannedDump {
    pub(super) source: Source,
    pub(super) command: String,
    pub(super) container: ContainerId,
}

/// Files that cannot change. Dropping it resumes their users.
#[derive(Default)]
pub(super) struct Paused {
    /// The location of each of [`Moment::files`].
    pub(super) paths: Vec<PathBuf>,
    /// By path, because two volumes may name one directory, which can be held only once.
    holds: BTreeMap<PathBuf, LockedVolume>,
    /// When the first container was paused.
    pub(super) since: Option<Instant>,
}

/// The locks that a backup has taken.
pub(super) type Locks = Vec<(Activity, OwnedMutexGuard<()>)>;

impl Backups {
    /// The name of a volume that this node can read.
    pub(super) fn local_name(&self, id: VolumeId) -> Option<String> {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        let volume =
            map.volumes.get(&id).filter(|found| found.node == node && found.is_usable())?;
        Some(volume.copy.name.clone())
    }

    /// Finds the volumes that a coordinator has requested.
    pub(super) async fn sources(&self, volumes: &[VolumeId]) -> Result<Vec<Source>> {
        wait_for_map(|| volumes.iter().all(|id| self.local_name(*id).is_some())).await;
        self.refresh_rules().await?;
        let mut sources = Vec::new();
        for id in volumes {
            let name = self.local_name(*id).ok_or_else(replaced)?;
            let source = self.source(&name).await?;
            if source.id != *id {
                return Err(replaced());
            }
            if self.is_awaiting_dump(&name).await? {
                return Err(BackupError::Conflict(format!("the restore of {name} is unfinished")));
            }
            sources.push(source);
        }
        Ok(sources)
    }

    /// Decides how each volume is saved.
    pub(super) async fn plan_moment(
        &self,
        sources: Vec<Source>,
        participant: Option<Participant>,
    ) -> Result<Moment> {
        let mut moment = Moment { participant, ..Moment::default() };
        for source in sources {
            let probe =
                async { (self.require_present(&source).await, self.container(&source).await) };
            let (series, container) = responsive(&source, probe).await?;
            let source = Source { series: series?, ..source };
            let dump = |command: &str| {
                let (source, command) = (source.clone(), command.to_owned());
                container.map(|container| PlannedDump { source, command, container })
            };
            match method(&source.labels, container.is_some()) {
                Method::Files => moment.files.push(source),
                Method::Dump(command) => moment.dumps.extend(dump(command)),
                Method::FilesAndDump(command) => {
                    moment.extra_dumps.extend(dump(command));
                    moment.files.push(source);
                }
            }
        }
        Ok(moment)
    }

    /// Waits for other backups of the volumes. Locks are taken in the order of nodes, kinds and
    /// volumes, so two backups of one application cannot deadlock.
    pub(super) async fn lock_volumes(&self, moment: &Moment, kinds: &[Activity]) -> Result<Locks> {
        let participant = moment.participant.as_ref();
        let (rank, nodes) = participant.map_or((0, 1), |own| (own.rank, own.nodes));
        let sources = moment.files.iter().chain(moment.dumps.iter().map(|dump| &dump.source));
        let names: BTreeMap<_, _> = sources.map(|source| (source.id, &source.name)).collect();
        self.reach(participant, rank + 1).await?;
        let mut locks = Locks::new();
        for kind in kinds {
            for (id, name) in &names {
                let lock = timeout(LOCK_TIMEOUT, self.state.exclusive(*id, *kind)).await;
                let busy = format!("another backup of volume {name} is still running");
                locks.push((*kind, lock.map_err(|_| BackupError::Unavailable(busy))?));
            }
        }
        self.reach(participant, nodes + 1).await?;
        Ok(locks)
    }

    /// Pauses the users of the files, and sends each dump to `output`, which must have capacity for
    /// all. It follows [`Self::lock_volumes`].
    pub(super) async fn pause(
        &self,
        moment: &Moment,
        max_pause: Duration,
        compression: Compression,
        output: &mpsc::Sender<SpoolReader>,
    ) -> Result<Paused> {
        let participant = moment.participant.as_ref();
        let nodes = participant.map_or(1, |own| own.nodes);
        let mut paused = Paused::default();
        for source in &moment.files {
            responsive(source, self.hold_once(source, &mut paused)).await??;
        }
        self.reach(participant, nodes + 2).await?;
        let is_alone = nodes == 1 && moment.files.is_empty();
        let silence = if is_alone { DUMP_TIMEOUT } else { PAUSED_DUMP_TIMEOUT };
        let mut databases = Vec::new();
        for dump in &moment.dumps {
            // The database may have restarted while the files were copied.
            databases.push(self.container(&dump.source).await.unwrap_or(dump.container));
        }
        paused.since = Some(Instant::now());
        let steps = async {
            paused.pause_except(&databases).await?;
            self.reach(participant, nodes + 3).await?;
            for dump in &moment.dumps {
                self.stream_dump(dump, silence, compression, output).await?;
            }
            paused.pause_except(&[]).await?;
            self.reach(participant, LAST_STEP).await
        };
        tokio::select! {
            result = steps => result?,
            error = self.cancelled(participant) => return Err(error),
            () = sleep(max_pause), if !moment.files.is_empty() => {
                return Err(BackupError::Failed(format!(
                    "the services were resumed after waiting {} s for dumps and other nodes: \
                     remove the dump labels or, for off-site backups, raise --max-pause",
                    max_pause.as_secs()
                )));
            }
        }
        Ok(paused)
    }

    /// Runs a dump to its end.
    pub(super) async fn stream_dump(
        &self,
        PlannedDump { source, command, .. }: &PlannedDump,
        silence: Duration,
        compression: Compression,
        output: &mpsc::Sender<SpoolReader>,
    ) -> Result<()> {
        let dump = self.start_dump(source, command, silence).await?;
        let (data, producer) = self.produce(compression, move |output| dump.write(output))?;
        output.send(data).await.map_err(cannot("store the dump"))?;
        producer.finished(None).await
    }

    async fn hold_once(&self, source: &Source, paused: &mut Paused) -> Result<()> {
        if self.require_present(source).await? != source.series {
            return Err(replaced());
        }
        let (directory, failed) =
            (source.directory.clone(), cannot(format!("read {}", source.name)));
        let resolve = move || directory.map(|path| path.canonicalize()).transpose().map_err(failed);
        let key = on_thread(resolve).await?.unwrap_or_else(|| source.name.clone().into());
        if !paused.holds.contains_key(&key) {
            paused.holds.insert(key.clone(), self.hold(source).await?);
        }
        paused.paths.push(paused.holds[&key].path());
        Ok(())
    }
}

impl Paused {
    async fn pause_except(&mut self, running: &[ContainerId]) -> Result<()> {
        for held in self.holds.values_mut() {
            held.pause_users_except(running)
                .await
                .map_err(cannot("pause the volume's containers"))?;
        }
        Ok(())
    }
}

pub(super) async fn responsive<T>(source: &Source, access: impl Future<Output = T>) -> Result<T> {
    timeout(DISK_TIMEOUT, access).await.map_err(|_| {
        BackupError::Unavailable(format!("the disk of volume {} does not respond", source.name))
    })
}

/// A job can arrive before the map that the leader planned it from. After a timeout, the job goes
/// ahead and reports its own error.
async fn wait_for_map(is_current: impl Fn() -> bool) {
    let current = async {
        while !is_current() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(MAP_TIMEOUT, current).await;
}
