//! Saves the files of volumes as they are at one moment.
//!
//! They are uploaded while their containers run. During the pause, the changes since then are only
//! staged on this node. They are uploaded afterwards, as a second snapshot for each changed volume.

use std::{
    fs::{self, File, Metadata},
    io::{self, BufRead, BufReader},
    os::unix::fs::MetadataExt,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bramble_cluster::BACKUP_COMMAND_LABEL;
use bramble_containers::TemporaryMount;
use bramble_images::TrackedFiles;
use rustix::fs::{fstatvfs, syncfs};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_util::io::SyncIoBridge;

use super::{
    CHANGES_FILE, Form, POLL_INTERVAL, SavedVolume,
    container::{ResticSetup, bind},
    live,
    restic::{Restic, Summary},
    snapshot_path,
};
use crate::backup::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot, replaced},
    source::Source,
    spool::{CHUNK_BYTES, SpoolReader, SpoolWriter, spool, unnamed_file},
};

/// The result of saving a group of volumes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SavedGroup {
    /// Their entries for the manifest.
    pub volumes: Vec<SavedVolume>,
    /// The bytes that the repository did not have yet.
    pub added_bytes: u64,
}

/// A source whose files are accessible.
struct Opened {
    source: Source,
    path: PathBuf,
    root: Metadata,
    _visit: Option<TemporaryMount>,
}

impl Backups {
    async fn open_source(&self, source: Source) -> Result<Opened> {
        self.require_present(&source).await?;
        let action = format!("read volume {}", source.name);
        let (path, visit) = match &source.directory {
            Some(directory) => (directory.clone(), None),
            None => {
                let visit = self.engine.supervisor().mount_volume(&source.name).await;
                let visit = visit.map_err(cannot(&action))?;
                (visit.path(), Some(visit))
            }
        };
        on_thread(move || {
            let path = path.canonicalize().map_err(cannot(&action))?;
            let root = fs::metadata(&path).map_err(cannot(&action))?;
            Ok(Opened { source, path, root, _visit: visit })
        })
        .await
    }

    /// Saves the files as they are once `pause` completes. Dropping its result resumes the containers.
    pub(super) async fn save_files<G: Send>(
        &self,
        setup: &ResticSetup,
        sources: Vec<Source>,
        max_pause: Duration,
        pause: impl Future<Output = Result<G>> + Send,
    ) -> Result<SavedGroup> {
        let (mut files, mut mounts, mut roots) = (Vec::new(), Vec::new(), Vec::new());
        for source in sources {
            let opened = self.open_source(source).await?;
            mounts.push(bind(&opened.path, snapshot_path(opened.source.id), true));
            roots.push((opened.source.id, opened.path.clone()));
            files.push(opened);
        }
        let restic = Restic::start(setup, mounts).await?;
        let (mut base, tracked) = Box::pin(live::upload(&restic, roots, &self.scratch())).await?;
        let mut changes = Vec::new();
        if setup.allows_changes {
            let (writers, readers) = self.spools(&files).await?;
            let has_resumed = AtomicBool::new(false);
            let staged = Box::pin(async {
                let staged = while_paused(pause, max_pause, stage(&files, tracked, writers)).await;
                staged.map(|()| has_resumed.store(true, Ordering::Relaxed))
            });
            let uploaded = Box::pin(upload_changes(&restic, readers, &has_resumed));
            ((), changes) = tokio::try_join!(staged, uploaded)?;
        } else {
            base =
                while_paused(pause, max_pause, Box::pin(save_again(&restic, &files, base))).await?;
        }
        let (mut saved, mut changes) = (SavedGroup::default(), changes.into_iter());
        saved.added_bytes += base.data_added;
        for Opened { source, root, .. } in files {
            let mut snapshot = base.snapshot_id.clone();
            if let Some(summary) = changes.next().flatten() {
                snapshot = format!("{snapshot}+{}", summary.snapshot_id);
                saved.added_bytes += summary.data_added;
            }
            let form = if root.is_dir() { Form::Directory } else { Form::File };
            saved.volumes.push(manifest_entry(&source, snapshot, form));
        }
        Ok(saved)
    }

    /// A spool for each volume, on the node's disk or on that of a bind mount if it has more space.
    async fn spools(&self, files: &[Opened]) -> Result<(Vec<SpoolWriter>, Vec<SpoolReader>)> {
        let paths = |opened: &Opened| [opened.source.directory.clone(), Some(self.scratch())];
        let paths: Vec<_> = files.iter().map(paths).collect();
        on_thread(move || {
            let free = |file: &File| {
                fstatvfs(file).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
            };
            let spools = paths.into_iter().map(|directories| {
                let files = directories.iter().flatten().flat_map(|path| unnamed_file(path));
                spool(files.max_by_key(free))
            });
            Ok(spools.unzip())
        })
        .await
    }
}

impl SavedGroup {
    pub(super) fn add<'a>(
        &mut self,
        summary: &Summary,
        sources: impl Iterator<Item = (&'a Source, Form)>,
    ) {
        self.added_bytes += summary.data_added;
        self.volumes.extend(
            sources.map(|(source, form)| manifest_entry(source, summary.snapshot_id.clone(), form)),
        );
    }
}

/// A single file gets no series: editors replace it, and each edit would keep a whole backup.
fn manifest_entry(source: &Source, snapshot: String, form: Form) -> SavedVolume {
    let has_series = source.series != source.id && form != Form::File;
    let series = has_series.then(|| source.series.to_string());
    SavedVolume { id: source.id, name: source.name.clone(), snapshot, form, series }
}

async fn while_paused<G, T>(
    pause: impl Future<Output = Result<G>>,
    max_pause: Duration,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let _paused = pause.await?;
    timeout(max_pause, work).await.map_err(|_| {
        BackupError::Failed(format!(
            "the services were resumed after a pause of {} s: free space on the node, raise \
             --max-pause, or set {BACKUP_COMMAND_LABEL}",
            max_pause.as_secs()
        ))
    })?
}

/// Writes each volume's changes to its spool.
async fn stage(
    files: &[Opened],
    tracked: Vec<TrackedFiles>,
    writers: Vec<SpoolWriter>,
) -> Result<()> {
    for (opened, (tracked, mut writer)) in files.iter().zip(tracked.into_iter().zip(writers)) {
        reopen(opened).await?;
        let action = format!("stage the changes of {}", opened.source.name);
        on_thread(move || {
            let packed = tracked.pack_changes(&mut writer).map_err(cannot(action));
            writer.close(packed.map_err(|error| error.to_string())).map_err(BackupError::Failed)
        })
        .await?;
    }
    Ok(())
}

/// Uploads the spools that are not empty. The repository may be reachable only through a paused
/// container, so this starts during the pause only if the node runs out of space.
async fn upload_changes(
    restic: &Restic,
    readers: Vec<SpoolReader>,
    has_resumed: &AtomicBool,
) -> Result<Vec<Option<Summary>>> {
    while !has_resumed.load(Ordering::Relaxed) && !readers.iter().any(SpoolReader::has_stalled) {
        sleep(POLL_INTERVAL).await;
    }
    let mut summaries = Vec::new();
    for reader in readers {
        let mut reader = BufReader::with_capacity(CHUNK_BYTES, reader);
        let filled = on_thread(move || {
            let is_empty = reader.fill_buf().map_err(cannot("read the changes"))?.is_empty();
            Ok((!is_empty).then_some(reader))
        });
        let Some(mut reader) = filled.await? else {
            summaries.push(None);
            continue;
        };
        let feed = |stdin| {
            let mut stdin = SyncIoBridge::new(stdin);
            on_thread(move || {
                io::copy(&mut reader, &mut stdin).map(drop).map_err(cannot("upload the changes"))
            })
        };
        summaries.push(Some(restic.save_piped(CHANGES_FILE, feed).await?));
    }
    Ok(summaries)
}

/// Makes one exact snapshot during the pause, for a leader that runs an older release.
async fn save_again(restic: &Restic, files: &[Opened], live: Summary) -> Result<Summary> {
    let mut arguments = vec![format!("--parent={}", live.snapshot_id)];
    for opened in files {
        let root = reopen(opened).await?;
        on_thread(move || syncfs(root).map_err(cannot("flush the volume"))).await?;
        arguments.push(snapshot_path(opened.source.id));
    }
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let exact = restic.save(&arguments, false).await?;
    Ok(Summary { data_added: live.data_added + exact.data_added, ..exact })
}

/// Opens a volume's root, and checks that it is still the one that restic has mounted.
async fn reopen(opened: &Opened) -> Result<File> {
    let (path, identity) = (opened.path.clone(), (opened.root.dev(), opened.root.ino()));
    on_thread(move || {
        let root = File::open(&path).map_err(cannot("open the volume"))?;
        let is_same = root.metadata().is_ok_and(|found| (found.dev(), found.ino()) == identity);
        is_same.then_some(root).ok_or_else(replaced)
    })
    .await
}
