//! Uploads volumes while their containers run, and records which files the snapshot got right.
//!
//! A file that is written while restic reads it can be saved with its final ctime but without its
//! final content, and later snapshots would inherit that content. So every file that changed during
//! a pass gets a new ctime afterwards. A marker makes the next attempt do that for an interrupted one.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::VolumeId;
use bramble_containers::now;
use bramble_durable::paced::lower_priority;
use bramble_images::TrackedFiles;
use tokio_util::io::SyncIoBridge;

use super::{
    restic::{ListedFile, Restic, Summary},
    snapshot_path,
};
use crate::{
    backup::{
        context::on_thread,
        error::{BackupError, Result, cannot},
    },
    deletion::{Reason, delete_file},
};

/// Covers the granularity of file times.
const CLOCK_MARGIN_SECONDS: u64 = 2;
/// After this time, a change no longer counts as recent.
const SETTLING_TIME: Duration = Duration::from_secs(CLOCK_MARGIN_SECONDS + 1);
/// A longer pass is repeated once, which leaves fewer changes for the pause.
const LONG_PASS: Duration = Duration::from_secs(300);

struct Volume {
    files: TrackedFiles,
    snapshot_path: String,
    /// Holds the Unix time from which changed files still need a new ctime.
    marker: PathBuf,
    is_listed: bool,
}

/// Saves the mounted volumes as one snapshot, and returns their files in the same order.
pub(super) async fn upload(
    restic: &Restic,
    roots: Vec<(VolumeId, PathBuf)>,
    data_directory: &Path,
) -> Result<(Summary, Vec<TrackedFiles>)> {
    restic.connect().await?;
    let (started, markers) = (Instant::now(), data_directory.to_owned());
    let (first, files) = pass(restic, roots.clone(), markers.clone()).await?;
    if started.elapsed() < LONG_PASS {
        return Ok((first, files));
    }
    drop(files);
    tokio::time::sleep(SETTLING_TIME).await;
    let (second, files) = pass(restic, roots, markers).await?;
    Ok((Summary { data_added: first.data_added + second.data_added, ..second }, files))
}

async fn pass(
    restic: &Restic,
    roots: Vec<(VolumeId, PathBuf)>,
    markers: PathBuf,
) -> Result<(Summary, Vec<TrackedFiles>)> {
    let mut volumes = on_thread(move || {
        lower_priority();
        scan(&roots, &markers)
    })
    .await?;
    let mut arguments = vec!["--tag", "live"];
    arguments.extend(volumes.iter().map(|volume| volume.snapshot_path.as_str()));
    let summary = restic.save(&arguments, true).await?;
    let listing = SyncIoBridge::new(restic.list(&summary.snapshot_id).await?);
    on_thread(move || {
        confirm(&mut volumes, listing)?;
        volumes.iter().try_for_each(|volume| volume.settle().map(drop))?;
        Ok((summary, volumes.into_iter().map(|volume| volume.files).collect()))
    })
    .await
}

fn scan(roots: &[(VolumeId, PathBuf)], markers: &Path) -> Result<Vec<Volume>> {
    let (mut volumes, mut was_interrupted) = (Vec::new(), false);
    for (id, path) in roots {
        let files = TrackedFiles::open(path, &id.to_string()).map_err(cannot("open the volume"))?;
        let marker = markers.join(format!("offsite-unfinished-{id}"));
        let volume = Volume { files, snapshot_path: snapshot_path(*id), marker, is_listed: false };
        was_interrupted |= volume.settle()?;
        volumes.push(volume);
    }
    if was_interrupted {
        std::thread::sleep(SETTLING_TIME);
    }
    for volume in &mut volumes {
        let recent = (now().as_millis() / 1_000).saturating_sub(CLOCK_MARGIN_SECONDS).cast_signed();
        volume.mark(markers, recent)?;
        volume.files.scan(recent).map_err(cannot("scan the volume"))?;
    }
    Ok(volumes)
}

fn confirm(volumes: &mut [Volume], listing: impl Read) -> Result<()> {
    for line in BufReader::with_capacity(64 << 10, listing).lines() {
        let line = line.map_err(cannot("list the snapshot"))?;
        // An entry that cannot be parsed counts as changed.
        let Ok(listed) = serde_json::from_str::<ListedFile>(&line) else { continue };
        let Ok(ctime) = listed.ctime.parse::<jiff::Timestamp>() else { continue };
        for volume in &mut *volumes {
            if let Some(path) = listed.path.strip_prefix(&volume.snapshot_path) {
                volume.is_listed = true;
                volume.files.confirm(path, ctime.as_nanosecond(), listed.inode);
            }
        }
    }
    match volumes.iter().find(|volume| !volume.is_listed) {
        Some(lost) => {
            Err(BackupError::Failed(format!("restic cannot read {}", lost.snapshot_path)))
        }
        None => Ok(()),
    }
}

impl Volume {
    /// The marker is a symbolic link, which needs no block of a full disk.
    fn mark(&self, markers: &Path, since: i64) -> Result<()> {
        std::os::unix::fs::symlink(since.to_string(), &self.marker)
            .and_then(|()| bramble_durable::sync_directory(markers))
            .map_err(cannot("record the start of the backup"))
    }

    /// Gives a new ctime to the files that changed during an unfinished pass, if there was one.
    fn settle(&self) -> Result<bool> {
        let marker = bramble_durable::if_exists(fs::read_link(&self.marker));
        let Some(since) = marker.map_err(cannot("read the backup's marker"))? else {
            return Ok(false);
        };
        let since = since.to_string_lossy().parse().unwrap_or(i64::MIN);
        self.files.touch_changed(since).map_err(cannot("scan the volume"))?;
        delete_file(&self.marker, Reason::Scratch)
            .map(|()| true)
            .map_err(cannot("remove the backup's marker"))
    }
}
