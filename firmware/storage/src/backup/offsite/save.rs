//! Saves volumes that services use together.
//!
//! A first pass uploads while the services run. A second one, while they are paused, reads only
//! what has changed since, and only its snapshot counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::{BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, VolumeId};
use bramble_containers::{VisitedVolume, now};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, syncfs, utimensat};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_util::io::SyncIoBridge;

use super::{
    DUMP_FILE, Form, POLL_INTERVAL, SavedVolume,
    container::{ResticSetup, bind},
    restic::{Restic, Summary},
    snapshot_path, wait_for_map,
};
use crate::backup::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    source::Source,
};

/// Covers the granularity of file times.
const CLOCK_MARGIN_SECONDS: i64 = 2;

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
    _visit: Option<VisitedVolume>,
}

impl Backups {
    /// Saves volumes of this node. Cancelling it resumes their services.
    pub async fn save_offsite(
        &self,
        setup: &ResticSetup,
        volumes: &BTreeSet<VolumeId>,
        max_pause: Duration,
    ) -> Result<SavedGroup> {
        let are_local = || volumes.iter().all(|id| self.local_name(*id).is_some());
        wait_for_map(are_local).await;
        // The container's mounts must not delay a move or a failover.
        let moved = async {
            while are_local() {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            saved = Box::pin(self.save_group(setup, volumes, max_pause)) => saved,
            () = moved => Err(replaced()),
        }
    }

    fn local_name(&self, id: VolumeId) -> Option<String> {
        let (map, node) = (self.cluster.map(), self.cluster.node());
        let volume = map.volumes.get(&id).filter(|it| it.node == node && it.is_usable())?;
        Some(volume.copy.name.clone())
    }

    async fn save_group(
        &self,
        setup: &ResticSetup,
        volumes: &BTreeSet<VolumeId>,
        max_pause: Duration,
    ) -> Result<SavedGroup> {
        self.refresh_rules().await?;
        let (mut files, mut dumps) = (Vec::new(), BTreeMap::<_, Vec<Source>>::new());
        for id in volumes {
            let name = self.local_name(*id).ok_or_else(replaced)?;
            let source = self.source(&name).await?;
            if source.id != *id {
                return Err(replaced());
            }
            if self.is_awaiting_dump(&name).await? {
                return Err(BackupError::Conflict(format!("the restore of {name} is unfinished")));
            }
            // A dump without a restore command could not bring the service back.
            let command = source
                .command(BACKUP_RESTORE_LABEL)
                .and_then(|_| source.command(BACKUP_COMMAND_LABEL));
            match command.map(str::to_owned).zip(self.container(&source).await) {
                Some(dump) => dumps.entry(dump).or_default().push(source),
                None => files.push(self.open_source(source).await?),
            }
        }
        let mounts =
            files.iter().map(|it| bind(&it.path, snapshot_path(it.source.id), true)).collect();
        let (restic, mut saved) = (Restic::start(setup, mounts).await?, SavedGroup::default());
        for ((command, _), sources) in dumps {
            let dump = self.start_dump(&sources[0], &command).await?;
            let feed = |stdin| {
                let stdin = SyncIoBridge::new(stdin);
                on_thread(move || dump.write(stdin))
            };
            let summary = restic.save_piped(DUMP_FILE, feed).await?;
            saved.add(&summary, sources.iter().map(|source| (source, Form::Dump)));
        }
        if !files.is_empty() {
            let summary = self.save_files(&restic, &files, max_pause).await?;
            let form = |it: &Opened| if it.root.is_dir() { Form::Directory } else { Form::File };
            saved.add(&summary, files.iter().map(|it| (&it.source, form(it))));
        }
        Ok(saved)
    }

    async fn open_source(&self, source: Source) -> Result<Opened> {
        self.require_present(&source).await?;
        let action = format!("read volume {}", source.name);
        let (path, visit) = match &source.directory {
            Some(directory) => (directory.clone(), None),
            None => {
                let visit = self.engine.keeper().visit_volume(&source.name).await;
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

    async fn save_files(
        &self,
        restic: &Restic,
        files: &[Opened],
        max_pause: Duration,
    ) -> Result<Summary> {
        let paths: Vec<String> = files.iter().map(|it| snapshot_path(it.source.id)).collect();
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        let started = (now().as_millis() / 1_000).cast_signed() - CLOCK_MARGIN_SECONDS;
        flush(files, None).await?;
        let live = restic.save(&[&["--tag", "live"], &paths[..]].concat(), true).await?;

        let (mut turns, mut holds) = (Vec::new(), BTreeMap::new());
        for file in files {
            turns.push(self.state.exclusive(file.source.id).await);
        }
        // Two volumes may name one directory, which can be held only once.
        let distinct: BTreeMap<_, _> = files.iter().map(|it| (&it.path, &it.source)).collect();
        for (path, source) in distinct {
            holds.insert(path, self.hold(source).await?);
        }
        let paused = timeout(max_pause, async {
            for held in holds.values_mut() {
                held.pause_users().await.map_err(cannot("pause the volume's containers"))?;
            }
            flush(files, Some(started)).await?;
            restic.save(&[&["--parent", &live.snapshot_id], &paths[..]].concat(), false).await
        });
        let paused = paused.await.map_err(|_| {
            BackupError::Failed(format!(
                "the services were resumed after a pause of {} s: raise --max-pause, or set \
                 {BACKUP_COMMAND_LABEL}",
                max_pause.as_secs()
            ))
        })??;
        Ok(Summary { data_added: live.data_added + paused.data_added, ..paused })
    }
}

impl SavedGroup {
    fn add<'a>(&mut self, summary: &Summary, sources: impl Iterator<Item = (&'a Source, Form)>) {
        self.added_bytes += summary.data_added;
        self.volumes.extend(sources.map(|(source, form)| SavedVolume {
            id: source.id,
            name: source.name.clone(),
            snapshot: summary.snapshot_id.clone(),
            form,
        }));
    }
}

fn replaced() -> BackupError {
    BackupError::Unavailable("a volume was moved, replaced or removed during the backup".to_owned())
}

/// Makes restic's change detection reliable, and checks that its mounts still show the volumes.
///
/// restic skips a file whose times are unchanged, but a write to a mapped page that is already dirty
/// changes no time. After a sync, the first write does. So every file that changed during the first
/// pass has a recent ctime, and changing that again makes the second pass read the file.
async fn flush(files: &[Opened], changed_since: Option<i64>) -> Result<()> {
    for file in files {
        let (path, identity) = (file.path.clone(), (file.root.dev(), file.root.ino()));
        on_thread(move || {
            let root = File::open(&path).map_err(cannot("open the volume"))?;
            if !root.metadata().is_ok_and(|it| (it.dev(), it.ino()) == identity) {
                return Err(replaced());
            }
            if let Some(since) = changed_since {
                touch_changed(&path, since).map_err(cannot("scan the volume"))?;
            }
            syncfs(root).map_err(cannot("flush the volume"))
        })
        .await?;
    }
    Ok(())
}

/// Renews the ctime, but not the mtime, of the files that have changed since a Unix time.
fn touch_changed(root: &Path, since: i64) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
        last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    };
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if metadata.is_file() && metadata.ctime() >= since {
            match utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW) {
                // A read-only or append-only file has no writable mapping.
                Ok(()) | Err(rustix::io::Errno::ROFS | rustix::io::Errno::PERM) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_files_get_a_new_ctime_and_all_keep_their_mtime() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("directory/file");
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(&file, "data").unwrap();
        let times = || {
            let it = fs::metadata(&file).unwrap();
            ((it.ctime(), it.ctime_nsec()), it.modified().unwrap())
        };
        let (ctime, mtime) = times();
        std::thread::sleep(Duration::from_millis(30));
        touch_changed(root.path(), ctime.0 + 1).unwrap();
        assert_eq!(times(), (ctime, mtime));
        touch_changed(root.path(), ctime.0).unwrap();
        assert!(times().0 > ctime && times().1 == mtime);
    }
}
