//! Backs up volumes to repositories: most of the work is done before their users are paused.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::{BackupName, BackupTarget, VolumeId};
use bramble_snapshots::{Destination, Record};

use super::{
    context::Backups,
    engines::RunningEngine,
    error::{BackupError, Result, replaced},
    moment::responsive,
    open_volume::OpenVolume,
    repository::{Deposit, RepositoryName, StoredBackup},
    source::Source,
    spool::SpoolReader,
};

/// After a longer pass, another one leaves fewer changes for the pause.
const LONG_PASS: Duration = Duration::from_secs(20);
const CATCH_UPS: usize = 2;
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The volumes of a group that have been copied while they were in use.
pub(super) struct Precopy {
    engine: RunningEngine,
    /// Mounted until their contents are fixed.
    open: Vec<OpenVolume>,
    sources: BTreeMap<VolumeId, Source>,
    target: BackupTarget,
    started_at: Instant,
    /// Whether all are as their last backups have them.
    pub(super) is_unchanged: bool,
}

impl Backups {
    /// Copies what has changed since the last backups. Returns `None` without sources.
    pub(super) async fn precopy(
        &self,
        sources: &[Source],
        target: &BackupTarget,
    ) -> Result<Option<Precopy>> {
        if sources.is_empty() {
            return Ok(None);
        }
        let mut precopy = Precopy {
            engine: self.writing_engine(target).await?,
            open: Vec::new(),
            sources: sources.iter().map(|source| (source.id, source.clone())).collect(),
            target: target.clone(),
            started_at: Instant::now(),
            is_unchanged: true,
        };
        for source in sources {
            let volume = responsive(source, self.open_volume(&source.name)).await??;
            let path = source.directory.clone().unwrap_or_else(|| volume.path.clone());
            precopy.open.push(volume);
            let repository = repository_of(source).directory();
            let started = precopy
                .engine
                .run(precopy.action(source), move |engine| engine.start(&repository, &path));
            let is_unchanged = precopy.while_present(started).await?;
            precopy.is_unchanged &= is_unchanged;
        }
        Ok(Some(precopy))
    }

    /// Stores a dump in its volume's repository.
    pub(super) async fn store_dump(
        &self,
        deposit: Deposit,
        data: SpoolReader,
    ) -> Result<StoredBackup> {
        let repository = RepositoryName::of(&deposit.name).ok_or_else(replaced)?;
        let destination = destination(&repository, &deposit);
        let engine = self.writing_engine(&deposit.target).await?;
        let saved = engine.run(format!("write to {}", deposit.target), move |engine| {
            engine.save_dump(destination, data)
        });
        Ok(stored(&repository, &saved.await?))
    }
}

impl Precopy {
    pub(super) fn covers(&self, volume: VolumeId) -> bool {
        self.sources.contains_key(&volume)
    }

    /// Does everything that can be done before the pause.
    pub(super) async fn prepare(&self) -> Result<()> {
        let mut started_at = self.started_at;
        for _ in 0..CATCH_UPS {
            let catches_up = started_at.elapsed() > LONG_PASS;
            started_at = Instant::now();
            let action = format!("back up to {}", self.target);
            self.while_present(self.engine.run(action, move |engine| engine.prepare(catches_up)))
                .await?;
        }
        Ok(())
    }

    /// Copies the last changes of a volume whose users are paused.
    pub(super) async fn seal(&self, source: &Source, path: PathBuf) -> Result<()> {
        let repository = repository_of(source).directory();
        self.engine.run(self.action(source), move |engine| engine.seal(&repository, &path)).await
    }

    /// Lets the volumes be unmounted, once all are sealed or published.
    pub(super) fn release_volumes(&mut self) {
        self.open.clear();
    }

    /// Completes and lists the backup of a volume.
    pub(super) async fn publish(
        &self,
        volume: VolumeId,
        deposit: &Deposit,
    ) -> Result<StoredBackup> {
        let source = &self.sources[&volume];
        let repository = repository_of(source);
        let destination = destination(&repository, deposit);
        let published =
            self.engine.run(self.action(source), move |engine| engine.publish(destination));
        Ok(stored(&repository, &published.await?))
    }

    /// Gives way once a volume starts to leave this node, which its open files would delay.
    async fn while_present<T>(&self, job: impl Future<Output = Result<T>>) -> Result<T> {
        let checks = Vec::from_iter(self.open.iter().map(OpenVolume::stays));
        let mut job = Box::pin(job);
        loop {
            if let Ok(result) = tokio::time::timeout(WATCH_INTERVAL, &mut job).await {
                return result;
            }
            for stays in &checks {
                stays().map_err(|reason| BackupError::Unavailable(reason.to_string()))?;
            }
        }
    }

    fn action(&self, source: &Source) -> String {
        format!("back up {} to {}", source.name, self.target)
    }
}

impl Drop for Precopy {
    fn drop(&mut self) {
        self.engine.0.cancel_and_release(std::mem::take(&mut self.open));
    }
}

fn repository_of(source: &Source) -> RepositoryName {
    RepositoryName { stem: BackupName::stem_of(&source.name), series: source.series }
}

fn destination(repository: &RepositoryName, deposit: &Deposit) -> Destination {
    Destination {
        repository: repository.directory(),
        taken_at_millis: deposit.name.taken_at.as_millis(),
        retention: deposit.keep.to_string(),
    }
}

fn stored(repository: &RepositoryName, record: &Record) -> StoredBackup {
    StoredBackup { name: repository.backup(record), bytes: record.bytes }
}
