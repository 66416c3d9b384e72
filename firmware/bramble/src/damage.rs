//! What an appliance does when what it kept is damaged, by a worn card or a repair of its file
//! system: it puts that aside, says so, and goes on as a board without it. A daemon on a machine
//! says what is wrong and leaves it to the machine's owner.

use std::{fs, io, path::Path};

use anyhow::{Context, Result};
use bramble_images::{IndexError, OpenStoreError};

use crate::problems::Problems;

/// The folder, in the data folder, of what was put aside last.
const ASIDE: &str = "damaged";
/// The source of the health warnings. They last until the daemon restarts.
const SOURCE: &str = "damage";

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
pub(crate) async fn start<T>(
    data_dir: &Path,
    recovers: bool,
    problems: &Problems,
    attempt: impl AsyncFn() -> Result<T>,
) -> Result<T> {
    let (root, warnings) = (data_dir.to_owned(), problems.clone());
    bramble_durable::corruption::set_listener(move |path, consequence| {
        let path = path.strip_prefix(&root).unwrap_or(path).display();
        warnings.add(SOURCE, format!("corrupt file {path}: {consequence}"));
    });
    let mut recoveries = 0;
    loop {
        match attempt().await {
            Err(error) if recovers && recoveries < RECOVERIES_MAX => {
                put_aside(data_dir, problems, error)?
            }
            result => return result,
        }
        recoveries += 1;
    }
}

/// Quarantines the files that caused `error`, or returns the error if corruption is not its cause.
fn put_aside(data_dir: &Path, problems: &Problems, error: anyhow::Error) -> Result<()> {
    let group = if is_about_cluster(&error) { Some(CLUSTER) } else { image_group(&error) };
    let Some(group) = group else { return Err(error) };
    tracing::error!("quarantining corrupt state: {error:#}");
    quarantine(data_dir, group.paths)
        .with_context(|| format!("failed to quarantine corrupt state: {error:#}"))?;
    problems.add(SOURCE, group.warning);
    Ok(())
}

fn is_about_cluster(error: &anyhow::Error) -> bool {
    let is_peering = |error: &bramble_peering::StartError| error.is_damage();
    let is_manager = |error: &bramble_manager::consensus::StartError| error.is_damage();
    error.chain().any(|cause| {
        cause.downcast_ref().is_some_and(is_peering) || cause.downcast_ref().is_some_and(is_manager)
    })
}

fn image_group(error: &anyhow::Error) -> Option<Group> {
    error.chain().find_map(|cause| match cause.downcast_ref()? {
        OpenStoreError::Index(IndexError::Damaged { path, .. }) => {
            Some(if path.ends_with("pushed") { ARTIFACTS } else { IMAGES })
        }
        _ => None,
    })
}

/// Moves paths to the quarantine directory. Each replaces only its own earlier copy.
fn quarantine(data_dir: &Path, paths: &[&str]) -> io::Result<()> {
    for path in paths {
        let (source, target) = (data_dir.join(path), data_dir.join(ASIDE).join(path));
        if !source.try_exists()? {
            continue;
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
    use anyhow::anyhow;
    use bramble_cluster::format::Vocabulary;
    use bramble_host::update::Ledger;
    use bramble_manager::consensus::SnapshotError;
    use bramble_peering::{IdentityError, StartError};

    use super::*;
    use crate::updating::understands;

    fn damaged_identity(data_dir: &Path) -> anyhow::Error {
        let path = data_dir.join("peering/identity");
        anyhow!(StartError::Identity(IdentityError::Damaged { path }))
            .context("no talk with others")
    }

    #[test]
    fn damaged_knowledge_of_the_cluster_is_put_aside_whole_and_told() {
        let data = tempfile::tempdir().unwrap();
        let data = data.path();
        for file in ["peering/identity", "consensus/log/1", "volumes/kept/data/words"] {
            fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
            fs::write(data.join(file), file).unwrap();
        }
        let problems = Problems::default();
        put_aside(data, &problems, damaged_identity(data)).unwrap();
        assert!(!data.join("peering").exists() && !data.join("consensus").exists());
        assert!(data.join("damaged/consensus/log/1").exists());
        assert!(data.join("volumes/kept/data/words").exists());
        assert!(problems.texts()[0].contains("as a new one"), "{:?}", problems.texts());
        // A second time, with less to lose.
        fs::create_dir(data.join("peering")).unwrap();
        put_aside(data, &problems, damaged_identity(data)).unwrap();
        assert!(data.join("damaged/consensus").exists());
    }

    /// The only test here that calls `start`, because a process has one listener.
    #[tokio::test]
    async fn corrupt_update_state_is_reported_and_does_not_prevent_a_trial_boot() {
        let data = tempfile::tempdir().unwrap();
        let (data, problems) = (data.path(), Problems::default());
        let read = async || Ok((Ledger::read(data), understands(data, true)));
        Ledger { counter: 7, ..Ledger::default() }.write(data).unwrap();
        understands(data, false);
        assert_eq!(start(data, true, &problems, read).await.unwrap().0.counter, 7);
        assert_eq!(problems.texts(), [""; 0]);

        for file in ["os.json", "vocabulary"] {
            let intact = fs::read(data.join(file)).unwrap();
            for corrupt in [&vec![0xa5; intact.len()][..], &intact[..intact.len() / 3], b""] {
                fs::write(data.join(file), corrupt).unwrap();
                let (_, vocabulary) = start(data, true, &problems, read).await.unwrap();
                assert_eq!(vocabulary, *Vocabulary::own());
                let texts = problems.texts();
                let expected = format!("corrupt file {file}:");
                assert!(matches!(&texts[..], [it] if it.contains(&expected)), "{texts:?}");
                problems.set(SOURCE, Vec::new());
            }
            fs::write(data.join(file), intact).unwrap();
        }
    }

    #[test]
    fn what_is_not_damage_is_left_alone() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join("peering")).unwrap();
        let problems = Problems::default();
        let unreadable = SnapshotError::File {
            action: "read",
            path: data.path().join("consensus/snapshot/snapshot"),
            source: io::Error::from_raw_os_error(5),
        };
        let unreadable = bramble_manager::consensus::StartError::Snapshot(unreadable);
        for error in [anyhow!(StartError::Randomness), anyhow!(unreadable)] {
            let text = error.to_string();
            let left = put_aside(data.path(), &problems, error).unwrap_err();
            assert_eq!(left.to_string(), text);
            assert!(data.path().join("peering").exists() && problems.texts().is_empty());
        }
    }
}
