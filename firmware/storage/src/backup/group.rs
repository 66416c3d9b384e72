//! Backs up volumes of this node to a target, at one moment. A single volume is a group of one.

use std::{collections::BTreeMap, path::Path, time::Duration};

use bramble_cluster::{
    BACKUP_EXCLUDE_LABEL, BACKUP_TARGET_LABEL, BackupKind, BackupName, BackupRule, BackupTarget,
    Retention, VolumeId,
};
use bramble_containers::now;
use bramble_images::Compression;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{
    barrier::Participant,
    capture::archive,
    context::{Backups, on_thread},
    dump::DUMP_TIMEOUT,
    error::{BackupError, Result, cannot},
    moment::{DISK_TIMEOUT, Moment, PlannedDump},
    repository::{Deposit, StoredBackup},
    source::Source,
    spool::SpoolReader,
    state::Activity,
    target,
};

/// How long paused containers wait for dumps.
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
        let dumps = moment.dumps.iter().map(|dump| (&dump.source, BackupKind::Dump));
        let files = moment.files.iter().map(|source| (source, BackupKind::Files));
        let deposits: Vec<_> = dumps
            .chain(files)
            .map(|(source, kind)| (source.id, deposit(&moment, source, kind, target)))
            .collect();
        let (output, mut streams) = mpsc::channel(deposits.len().max(1));
        let reading = async {
            self.read_group(&moment, &output).await?;
            locks.retain(|(kind, _)| *kind == Activity::Store);
            Ok::<_, BackupError>(())
        };
        let storing = async {
            let mut stored = BTreeMap::new();
            for (volume, deposit) in deposits {
                stored.insert(volume, self.store_next(deposit, &mut streams).await?);
            }
            Ok(stored)
        };
        let ((), stored) = tokio::try_join!(reading, storing)?;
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

    /// Sends the dumps and then the files to `output`. Each is staged if the target is slow.
    async fn read_group(&self, moment: &Moment, output: &mpsc::Sender<SpoolReader>) -> Result<()> {
        let paused = self.pause(moment, MAX_PAUSE, Compression::Zstd, output).await?;
        for path in paused.paths.clone() {
            let (data, producer) =
                self.produce(Compression::Zstd, move |output| archive(&path, output))?;
            output.send(data).await.map_err(cannot("store the archive"))?;
            producer.finished(Some(DISK_TIMEOUT)).await?;
        }
        Ok(())
    }

    async fn store_extra_dump(
        &self,
        moment: &Moment,
        dump: &PlannedDump,
        target: &BackupTarget,
    ) -> Result<()> {
        let (output, mut streams) = mpsc::channel(1);
        let deposit = deposit(moment, &dump.source, BackupKind::Dump, target);
        // Only the archive applies retention, so dumps never displace the last archive.
        let storing = self.store_next(Deposit { keep: Retention::ALL, ..deposit }, &mut streams);
        let dumping = self.stream_dump(dump, DUMP_TIMEOUT, Compression::Zstd, &output);
        tokio::try_join!(dumping, storing).map(drop)
    }

    async fn store_next(
        &self,
        deposit: Deposit,
        streams: &mut mpsc::Receiver<SpoolReader>,
    ) -> Result<StoredBackup> {
        let data = streams.recv().await.expect("the caller holds the sender");
        let failure = data.failure();
        let stored = match self.remote_node(&deposit.target)? {
            Some(node) => self.cluster.store(node, deposit, data).await,
            None => target::write(self.prepare(&deposit.target).await?, deposit, data).await,
        };
        stored.map_err(|error| failure().map_or(error, BackupError::Failed))
    }
}

fn rule_for(source: &Source, target: &BackupTarget) -> Option<BackupRule> {
    BackupRule::of(&source.labels).ok()?.filter(|rule| rule.target == *target)
}

fn deposit(moment: &Moment, source: &Source, kind: BackupKind, target: &BackupTarget) -> Deposit {
    let stem = BackupName::stem_of(&source.name);
    let name = BackupName { stem, taken_at: now(), volume: Some(source.series), sequence: 0, kind };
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
