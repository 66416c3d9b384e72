//! Backs up volumes of this node to a target, at one moment. A single volume is a group of one.

use std::{collections::BTreeMap, path::Path, time::Duration};

use bramble_cluster::{
    BACKUP_EXCLUDE_LABEL, BACKUP_TARGET_LABEL, BackupFormat, BackupKind, BackupName, BackupRule,
    BackupTarget, Retention, Timestamp, VolumeId,
};
use bramble_containers::now;
use bramble_images::Compression;
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

use super::{
    barrier::{LAST_STEP, Participant},
    capture::archive,
    context::{Backups, on_thread},
    dump::DUMP_TIMEOUT,
    error::{BackupError, Result, cannot},
    incremental::Precopy,
    moment::{DISK_TIMEOUT, Locks, Moment, PlannedDump},
    repository::{Deposit, StoredBackup},
    source::Source,
    spool::SpoolReader,
    state::Activity,
    target,
};

/// How long paused containers wait for dumps, and for the last changes of a volume.
const MAX_PAUSE: Duration = Duration::from_secs(1_800);

/// A volume's part of a stack backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredVolume {
    /// The name of its backup file.
    pub file: String,
    /// The size of that file.
    pub bytes: u64,
    /// Whether it is a bind mount of a single file.
    pub is_file: bool,
}

/// The result of a pause.
struct Captured {
    /// The dumps and archives.
    stored: BTreeMap<VolumeId, StoredBackup>,
    at: Timestamp,
    pause: Option<Duration>,
}

impl Backups {
    /// This node's part of a stack backup, by volume ID. Cancelling it resumes the containers.
    pub async fn back_up_part(
        &self,
        volumes: &[VolumeId],
        target: &BackupTarget,
        participant: Participant,
    ) -> Result<BTreeMap<String, StoredVolume>> {
        let sources = self.sources(volumes).await?;
        Self::check_formats(&sources)?;
        let stored = self.back_up_group(sources.clone(), target, Some(participant)).await?;
        let describe = move |source: Source| {
            let StoredBackup { name, bytes } = &stored[&source.id];
            let is_file = source.directory.is_some_and(|path| path.is_file());
            (source.id.to_string(), StoredVolume { file: name.to_string(), bytes: *bytes, is_file })
        };
        on_thread(move || Ok(sources.into_iter().map(describe).collect())).await
    }

    /// Stores a backup of each source, and records it for those that are scheduled for this target.
    pub(super) async fn back_up_group(
        &self,
        sources: Vec<Source>,
        target: &BackupTarget,
        participant: Option<Participant>,
    ) -> Result<BTreeMap<VolumeId, StoredBackup>> {
        self.check_target(&sources, target).await?;
        let moment = self.plan_moment(sources.clone(), participant).await?;
        let mut locks = self.lock_volumes(&moment, &[Activity::Store, Activity::Read]).await?;
        // Store the extra dumps first, so that the newest backup is restorable.
        let mut extras = BTreeMap::new();
        for dump in &moment.extra_dumps {
            extras.insert(dump.source.id, self.store_extra_dump(&moment, dump, target).await);
        }
        let stored = Box::pin(self.store_moment(&moment, target, &mut locks)).await?;
        for source in &sources {
            if let Some(rule) = rule_for(source, target) {
                self.record(source, &rule, Ok(&stored[&source.id])).await;
                if let Some(Err(error)) = extras.get(&source.id) {
                    self.record_missing_dump(source, error).await;
                }
            }
        }
        Ok(stored)
    }

    /// An unusable target must pause nothing.
    async fn check_target(&self, sources: &[Source], target: &BackupTarget) -> Result<()> {
        if self.remote_node(target)?.is_some() {
            return Ok(());
        }
        if let Some(Source { name, .. }) = sources.iter().find(|source| contains(source, target)) {
            return Err(BackupError::Conflict(format!(
                "{name} contains its own backup target: change {BACKUP_TARGET_LABEL}, or list it \
                 in {BACKUP_EXCLUDE_LABEL}"
            )));
        }
        self.prepare(target).await.map(drop)
    }

    async fn store_moment(
        &self,
        moment: &Moment,
        target: &BackupTarget,
        locks: &mut Locks,
    ) -> Result<BTreeMap<VolumeId, StoredBackup>> {
        let participant = moment.participant.as_ref();
        let mut incremental = moment.files.clone();
        incremental.retain(|source| self.format_for(source, target) == BackupFormat::Repository);
        // Unchanged volumes are known to be so only until the first of them is listed.
        let started_at = now();
        let mut precopy = self.precopy(&incremental, target).await?;
        let is_unchanged = moment.dumps.is_empty()
            && incremental.len() == moment.files.len()
            && precopy.as_ref().is_some_and(|precopy| precopy.is_unchanged);
        let captured = if self.are_all_unchanged(participant, is_unchanged).await? {
            self.reach(participant, LAST_STEP).await?;
            locks.retain(|(kind, _)| *kind == Activity::Store);
            Captured { stored: BTreeMap::new(), at: started_at, pause: None }
        } else {
            if let Some(precopy) = &precopy {
                precopy.prepare().await?;
            }
            self.reach_pause(participant).await?;
            let captured = self.capture(moment, target, precopy.as_ref(), locks).await?;
            precopy.iter_mut().for_each(Precopy::release_volumes);
            captured
        };
        let mut stored = captured.stored;
        let Some(mut precopy) = precopy else { return Ok(stored) };
        for source in &incremental {
            let deposit = deposit(moment, source, BackupKind::Files, target, captured.at);
            stored.insert(source.id, precopy.publish(source.id, &deposit).await?);
        }
        precopy.release_volumes();
        drop(precopy);
        if let Some(pause) = captured.pause {
            self.record_pause(&incremental, pause).await;
        }
        Ok(stored)
    }

    /// Pauses the application, stores its dumps and archives, and seals the volumes of `precopy`.
    async fn capture(
        &self,
        moment: &Moment,
        target: &BackupTarget,
        precopy: Option<&Precopy>,
        locks: &mut Locks,
    ) -> Result<Captured> {
        let at = now();
        let dumps = moment.dumps.iter().map(|dump| (&dump.source, BackupKind::Dump));
        let archived =
            moment.files.iter().filter(|source| precopy.is_none_or(|copy| !copy.covers(source.id)));
        let streamed =
            Vec::from_iter(dumps.chain(archived.map(|source| (source, BackupKind::Files))));
        let (output, mut streams) = mpsc::channel(streamed.len().max(1));
        let reading = async {
            let pause = self.read_group(moment, precopy, &output).await?;
            locks.retain(|(kind, _)| *kind == Activity::Store);
            Ok::<_, BackupError>(pause)
        };
        let storing = async {
            let mut stored = BTreeMap::new();
            for (source, kind) in streamed {
                let deposit = deposit(moment, source, kind, target, at);
                stored.insert(source.id, self.store_next(source, deposit, &mut streams).await?);
            }
            Ok(stored)
        };
        let (pause, stored) = tokio::try_join!(reading, storing)?;
        Ok(Captured { stored, at, pause: Some(pause) })
    }

    /// Sends the dumps and then the archives to `output`. Each is staged if the target is slow.
    /// Returns how long the application was paused.
    async fn read_group(
        &self,
        moment: &Moment,
        precopy: Option<&Precopy>,
        output: &mpsc::Sender<SpoolReader>,
    ) -> Result<Duration> {
        let paused = self.pause(moment, MAX_PAUSE, Compression::Zstd, output).await?;
        for (source, path) in moment.files.iter().zip(paused.paths.clone()) {
            if let Some(precopy) = precopy.filter(|precopy| precopy.covers(source.id)) {
                let sealed = timeout(MAX_PAUSE, precopy.seal(source, path)).await;
                sealed.map_err(cannot(format!(
                    "copy the last changes of {} in time",
                    source.name
                )))??;
                continue;
            }
            let (data, producer) =
                self.produce(Compression::Zstd, move |output| archive(&path, output))?;
            output.send(data).await.map_err(cannot("store the archive"))?;
            producer.finished(Some(DISK_TIMEOUT)).await?;
        }
        Ok(paused.since.map(|since| since.elapsed()).unwrap_or_default())
    }

    async fn store_extra_dump(
        &self,
        moment: &Moment,
        dump: &PlannedDump,
        target: &BackupTarget,
    ) -> Result<()> {
        let (output, mut streams) = mpsc::channel(1);
        let deposit = deposit(moment, &dump.source, BackupKind::Dump, target, now());
        // Only the archive applies retention, so dumps never displace the last archive.
        let storing = self.store_next(
            &dump.source,
            Deposit { keep: Retention::ALL, ..deposit },
            &mut streams,
        );
        let dumping = self.stream_dump(dump, DUMP_TIMEOUT, Compression::Zstd, &output);
        tokio::try_join!(dumping, storing).map(drop)
    }

    async fn store_next(
        &self,
        source: &Source,
        deposit: Deposit,
        streams: &mut mpsc::Receiver<SpoolReader>,
    ) -> Result<StoredBackup> {
        let data = streams.recv().await.expect("the caller holds the sender");
        let failure = data.failure();
        let is_incremental = deposit.name.kind == BackupKind::Dump
            && self.format_for(source, &deposit.target) == BackupFormat::Repository;
        let stored = match self.remote_node(&deposit.target)? {
            _ if is_incremental => self.store_dump(deposit, data).await,
            Some(node) => self.cluster.store(node, deposit, data).await,
            None => target::write(self.prepare(&deposit.target).await?, deposit, data).await,
        };
        stored.map_err(|error| failure().map_or(error, BackupError::Failed))
    }
}

fn rule_for(source: &Source, target: &BackupTarget) -> Option<BackupRule> {
    BackupRule::of(&source.labels).ok()?.filter(|rule| rule.target == *target)
}

fn deposit(
    moment: &Moment,
    source: &Source,
    kind: BackupKind,
    target: &BackupTarget,
    taken_at: Timestamp,
) -> Deposit {
    let stem = BackupName::stem_of(&source.name);
    let name = BackupName { stem, taken_at, volume: Some(source.series), sequence: 0, kind };
    let files = 1 + moment.extra_dumps.iter().filter(|dump| dump.source.id == source.id).count();
    let keep = rule_for(source, target).map_or(Retention::ALL, |rule| rule.keep.for_files(files));
    Deposit { target: target.clone(), name, keep }
}

fn contains(source: &Source, target: &BackupTarget) -> bool {
    match target {
        BackupTarget::Volume { name, .. } => *name == source.name,
        BackupTarget::Directory(path) => {
            source.directory.as_ref().is_some_and(|own| Path::new(path).starts_with(own))
        }
    }
}
