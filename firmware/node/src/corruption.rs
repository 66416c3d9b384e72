//! Recovery from corrupt state at startup. An appliance quarantines the files, raises a health warning
//! and continues without them. A daemon on a Linux host exits and leaves them to the administrator.

use std::{error::Error, fs, io, iter, os::unix::fs::MetadataExt, path::Path};

use bramble_cluster::chain;
use bramble_images::{IndexError, OpenStoreError};
use bramble_planner::problems::Source;

use crate::HealthWarnings;

/// The quarantine directory, in the data directory.
const QUARANTINE: &str = "damaged";

/// Corrupt files could not be moved to the quarantine directory.
#[derive(Debug, thiserror::Error)]
#[error("failed to quarantine corrupt state: {cause}")]
pub struct QuarantineError {
    cause: String,
    source: io::Error,
}

/// Files that are only valid together, and so are quarantined together. No group includes volumes,
/// bind directories, or the layers and writable files of containers.
struct Group {
    paths: &'static [&'static str],
    warning: &'static str,
}

const CLUSTER: Group = Group {
    paths: &["peering", "consensus"],
    warning: "corrupt cluster state (peering, consensus) was moved to damaged/; volumes are intact. \
              This node rejoins as a new one: remove its old entry with `docker node rm`. If it was \
              the only manager, deploy your stacks again",
};
/// The index goes last, so that an interrupted move is resumed at the next start.
const IMAGES: Group = Group {
    paths: &["images/pushed", "images/blobs", "images/index"],
    warning: "corrupt file images/index: this node's images were moved to damaged/. Services fetch \
              theirs again; load or build any image that only this node had",
};
const ARTIFACTS: Group = Group {
    paths: &["images/pushed"],
    warning: "corrupt file images/pushed: push signatures, charts and multi-platform images to the \
              cluster's registry again",
};
/// One for each group.
const RECOVERIES_MAX: usize = 3;

/// Runs `attempt` and turns reports of corrupt files into health warnings. If the daemon `recovers`,
/// corrupt files that prevent the start are quarantined and `attempt` runs again.
///
/// # Errors
/// Those of `attempt`, or [`QuarantineError`].
pub async fn start<T, E: AsRef<dyn Error + Send + Sync> + From<QuarantineError>>(
    data_dir: &Path,
    recovers: bool,
    warnings: &HealthWarnings,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, E> {
    let (root, listener) = (data_dir.to_owned(), warnings.clone());
    bramble_durable::corruption::set_listener(move |path, consequence| {
        let path = path.strip_prefix(&root).unwrap_or(path).display();
        listener.add(Source::Corruption, format!("corrupt file {path}: {consequence}"));
    });
    for _ in 0..RECOVERIES_MAX {
        match attempt().await {
            Err(error) if recovers && recover(data_dir, warnings, error.as_ref())? => {}
            result => return result,
        }
    }
    attempt().await
}

/// Quarantines the files that caused `error`. Returns `false` if corruption is not its cause.
fn recover(
    data_dir: &Path,
    warnings: &HealthWarnings,
    error: &(dyn Error + 'static),
) -> Result<bool, QuarantineError> {
    let mut causes = iter::successors(Some(error), |error| (*error).source());
    let Some(group) = causes.find_map(corrupt_group) else { return Ok(false) };
    let cause = chain(error);
    tracing::error!("quarantining corrupt state: {cause}");
    quarantine(data_dir, group.paths).map_err(|source| QuarantineError { cause, source })?;
    warnings.add(Source::Corruption, group.warning);
    Ok(true)
}

fn corrupt_group(cause: &(dyn Error + 'static)) -> Option<Group> {
    if let Some(OpenStoreError::Index(IndexError::Damaged { path, .. })) = cause.downcast_ref() {
        return Some(if path.ends_with("pushed") { ARTIFACTS } else { IMAGES });
    }
    let is_corrupt = cause.downcast_ref().is_some_and(bramble_peering::StartError::is_corruption)
        || cause.downcast_ref().is_some_and(bramble_manager::consensus::StartError::is_corruption);
    is_corrupt.then_some(CLUSTER)
}

/// Moves paths to the quarantine directory. Each replaces only its own earlier copy.
fn quarantine(data_dir: &Path, paths: &[&str]) -> io::Result<()> {
    for path in paths {
        let (source, mut target) = (data_dir.join(path), data_dir.join(QUARANTINE).join(path));
        if !source.try_exists()? {
            continue;
        }
        // The images may be on a disk of their own.
        let device = |path: &Path| fs::metadata(path).map(|found| found.dev());
        if device(&source)? != device(data_dir)? {
            target = source.with_added_extension(QUARANTINE);
        }
        if target.is_dir() {
            fs::remove_dir_all(&target)?;
        }
        bramble_durable::create_dir_all(target.parent().unwrap_or(data_dir))?;
        bramble_durable::rename(&source, &target)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bramble_cluster::format::SchemaCapabilities;
    use bramble_host::update::UpdateHistory;
    use bramble_manager::consensus::SnapshotError;
    use bramble_peering::{IdentityError, StartError};

    use super::*;
    use crate::capabilities::at_start;

    /// The daemon's errors have context around their cause.
    #[derive(Debug, thiserror::Error)]
    #[error("failed to start")]
    struct Context(#[source] StartError);

    fn corrupt_identity(data_dir: &Path) -> Context {
        let path = data_dir.join("peering/identity");
        Context(StartError::Identity(IdentityError::Damaged { path }))
    }

    #[test]
    fn corrupt_cluster_state_is_quarantined_together_and_reported() {
        let data = tempfile::tempdir().unwrap();
        let data = data.path();
        for file in ["peering/identity", "consensus/log/1", "volumes/kept/data/words"] {
            fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
            fs::write(data.join(file), file).unwrap();
        }
        let warnings = HealthWarnings::default();
        assert!(recover(data, &warnings, &corrupt_identity(data)).unwrap());
        assert!(!data.join("peering").exists() && !data.join("consensus").exists());
        assert!(data.join("damaged/consensus/log/1").exists());
        assert!(data.join("volumes/kept/data/words").exists());
        assert!(warnings.texts()[0].contains("as a new one"), "{:?}", warnings.texts());
        // A second recovery with fewer files keeps the rest of the quarantine.
        fs::create_dir(data.join("peering")).unwrap();
        assert!(recover(data, &warnings, &corrupt_identity(data)).unwrap());
        assert!(data.join("damaged/consensus").exists());
    }

    /// The only test here that calls `start`, because a process has one listener.
    #[tokio::test]
    async fn corrupt_update_state_is_reported_and_does_not_prevent_a_trial_boot() {
        let data = tempfile::tempdir().unwrap();
        let (data, warnings) = (data.path(), HealthWarnings::default());
        let read = async || {
            Ok::<_, Box<dyn Error + Send + Sync>>((UpdateHistory::read(data), at_start(data, true)))
        };
        UpdateHistory { counter: 7, ..UpdateHistory::default() }.write(data).unwrap();
        at_start(data, false);
        assert_eq!(start(data, true, &warnings, read).await.unwrap().0.counter, 7);
        assert_eq!(warnings.texts(), [""; 0]);

        for file in ["os.json", "vocabulary"] {
            let intact = fs::read(data.join(file)).unwrap();
            for corrupt in [&vec![0xa5; intact.len()][..], &intact[..intact.len() / 3], b""] {
                fs::write(data.join(file), corrupt).unwrap();
                let (_, capabilities) = start(data, true, &warnings, read).await.unwrap();
                assert_eq!(capabilities, *SchemaCapabilities::own());
                let texts = warnings.texts();
                let expected = format!("corrupt file {file}:");
                assert!(matches!(&texts[..], [it] if it.contains(&expected)), "{texts:?}");
                warnings.set(Source::Corruption, Vec::new());
            }
            fs::write(data.join(file), intact).unwrap();
        }
    }

    #[test]
    fn other_errors_quarantine_nothing() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join("peering")).unwrap();
        let warnings = HealthWarnings::default();
        let unreadable = SnapshotError::File {
            action: "read",
            path: data.path().join("consensus/snapshot/snapshot"),
            source: io::Error::from_raw_os_error(5),
        };
        let unreadable = bramble_manager::consensus::StartError::Snapshot(unreadable);
        for error in [&StartError::Randomness as &(dyn Error + 'static), &unreadable] {
            assert!(!recover(data.path(), &warnings, error).unwrap());
            assert!(data.path().join("peering").exists() && warnings.texts().is_empty());
        }
    }
}
