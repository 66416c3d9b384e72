//! Downloads a saved volume. restic authenticates all that it reads, so this also verifies it.

use std::{fs, path::Path};

use bramble_images::Files;
use rustix::fs::removexattr;
use tokio_util::io::SyncIoBridge;

use super::{
    CHANGES_FILE, Form, SavedVolume,
    container::{ResticSetup, bind},
    restic::Restic,
    snapshot_path,
};
use crate::backup::{
    context::on_thread,
    error::{BackupError, Result, cannot},
};

/// Fills the empty directory `staging` with a volume, or creates `staging/ID` for a single file.
/// Missing or damaged data is an error. Returns warnings about metadata that could not be applied.
pub(in crate::backup) async fn extract(
    setup: &ResticSetup,
    volume: &SavedVolume,
    staging: &Path,
) -> Result<Vec<String>> {
    extract_path(setup, volume, staging, &snapshot_path(volume.id)).await
}

/// Like [`extract`], but only the snapshot's path `requested` is complete afterwards.
pub(crate) async fn extract_path(
    setup: &ResticSetup,
    volume: &SavedVolume,
    staging: &Path,
    requested: &str,
) -> Result<Vec<String>> {
    let (path, mut snapshots) = (snapshot_path(volume.id), volume.snapshots());
    let base = snapshots.next().unwrap_or_default();
    let target = if volume.form == Form::File { "/volumes" } else { &path };
    let setup = &for_speed(setup.clone());
    let restic = Restic::start(setup, vec![bind(staging, target.to_owned(), false)]).await?;
    let mut warnings = restic.restore(base, requested).await?;

    let directory = staging.to_owned();
    let is_empty = on_thread(move || {
        // This record described the directory that was saved. Most have none.
        let _ = removexattr(&directory, bramble_containers::LINEAGE_ATTRIBUTE);
        Ok(fs::read_dir(directory).map_err(cannot("read the restored files"))?.next().is_none())
    });
    // restic succeeds without restoring anything if the snapshot lacks the path.
    if is_empty.await? && (volume.form == Form::File || !restic.has_path(base, &path).await?) {
        return Err(BackupError::NotFound(format!("snapshot {base:.8} lacks {}", volume.name)));
    }
    for changes in snapshots {
        let archive = SyncIoBridge::new(restic.download(changes, CHANGES_FILE).await?);
        let directory = staging.to_owned();
        let applied = on_thread(move || {
            Files::apply_changes(&directory, archive).map_err(cannot("restore the changed files"))
        });
        warnings.extend(applied.await?);
    }
    Ok(warnings)
}

/// Backups run in the background, but an application waits for its restore. restic therefore gets
/// more CPUs, and collects garbage eagerly only above half of its memory.
fn for_speed(mut setup: ResticSetup) -> ResticSetup {
    let cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get().min(4));
    let memory = setup.repository.memory_bytes / 2;
    for (name, value) in [("GOMAXPROCS", cpus as u64), ("GOGC", 200), ("GOMEMLIMIT", memory)] {
        setup.repository.environment.entry(name.to_owned()).or_insert_with(|| value.to_string());
    }
    setup
}
