//! Saves this node's part of an application off-site.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bramble_cluster::{BACKUP_COMMAND_LABEL, VolumeId};
use bramble_images::Compression;
use tokio::{sync::mpsc, time::sleep};
use tokio_util::io::SyncIoBridge;

use super::{DUMP_FILE, Form, POLL_INTERVAL, Restic, ResticSetup, SavedGroup};
use crate::backup::{
    barrier::Participant,
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot, replaced},
    moment::Moment,
    source::Source,
    spool::SpoolReader,
    state::Activity,
};

impl Backups {
    /// Saves volumes of this node. Cancelling it resumes their services.
    pub async fn save_offsite(
        &self,
        setup: &ResticSetup,
        volumes: &[VolumeId],
        max_pause: Duration,
        participant: Option<Participant>,
        skips_dumps: bool,
    ) -> Result<SavedGroup> {
        let mut sources = self.sources(volumes).await?;
        for source in sources.iter_mut().filter(|_| skips_dumps) {
            source.labels.remove(BACKUP_COMMAND_LABEL);
        }
        let moment = self.plan_moment(sources, participant).await?;
        // The container's mounts must not delay a move or a failover.
        let moved = async {
            while volumes.iter().all(|id| self.local_name(*id).is_some()) {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            saved = Box::pin(self.save_group(setup, moment, max_pause)) => saved,
            () = moved => Err(replaced()),
        }
    }

    async fn save_group(
        &self,
        setup: &ResticSetup,
        mut moment: Moment,
        max_pause: Duration,
    ) -> Result<SavedGroup> {
        let dumped = merge_dumps(&mut moment);
        let (output, streams) = mpsc::channel(dumped.len().max(1));
        let pause = async {
            let locks = self.lock_volumes(&moment, &[Activity::Read]).await?;
            let paused = self.pause(&moment, max_pause, Compression::None, &output).await?;
            Ok::<_, BackupError>((paused, locks))
        };
        let has_saved_files = AtomicBool::new(moment.files.is_empty());
        let files = async {
            if moment.files.is_empty() {
                return pause.await.map(|_| SavedGroup::default());
            }
            let saved = self.save_files(setup, moment.files.clone(), max_pause, pause).await;
            saved.inspect(|_| has_saved_files.store(true, Ordering::Relaxed))
        };
        let dumps = save_dumps(setup, dumped, streams, &has_saved_files);
        let (mut saved, dumps) = tokio::try_join!(Box::pin(files), Box::pin(dumps))?;
        saved.volumes.extend(dumps.volumes);
        saved.added_bytes += dumps.added_bytes;
        Ok(saved)
    }
}

/// Leaves one dump for each command and container, and returns the volumes that each stands for.
fn merge_dumps(moment: &mut Moment) -> Vec<Vec<Source>> {
    let mut merged = BTreeMap::new();
    for dump in std::mem::take(&mut moment.dumps) {
        let source = dump.source.clone();
        let entry = merged.entry((dump.container, dump.command.clone()));
        entry.or_insert_with(|| (dump, Vec::new())).1.push(source);
    }
    let (dumps, sources) = merged.into_values().unzip();
    moment.dumps = dumps;
    sources
}

/// Waits for the files, so that one restic runs at a time, unless there is no space to stage a dump.
async fn save_dumps(
    setup: &ResticSetup,
    dumped: Vec<Vec<Source>>,
    mut streams: mpsc::Receiver<SpoolReader>,
    has_saved_files: &AtomicBool,
) -> Result<SavedGroup> {
    let mut saved = SavedGroup::default();
    if dumped.is_empty() {
        return Ok(saved);
    }
    let mut staged = VecDeque::new();
    while !has_saved_files.load(Ordering::Relaxed) && !staged.iter().any(SpoolReader::has_stalled) {
        staged.extend(streams.try_recv().ok());
        sleep(POLL_INTERVAL).await;
    }
    let restic = Restic::start(setup, Vec::new()).await?;
    for sources in dumped {
        let mut data = match staged.pop_front() {
            Some(data) => data,
            None => streams.recv().await.expect("the caller holds the sender"),
        };
        let feed = |stdin| {
            let mut stdin = SyncIoBridge::new(stdin);
            on_thread(move || {
                io::copy(&mut data, &mut stdin).map(drop).map_err(cannot("upload the dump"))
            })
        };
        let summary = restic.save_piped(DUMP_FILE, feed).await?;
        saved.add(&summary, sources.iter().map(|source| (source, Form::Dump)));
    }
    Ok(saved)
}
