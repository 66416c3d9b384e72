//! The schema capabilities that this node announces.
//!
//! The cluster commits nothing that a node could not read. A trial boot may roll back at any time, so
//! until it is committed the node announces the previous OS's capabilities.

use std::{fs, path::Path};

use bramble_cluster::format::{SchemaCapabilities, decode, encode};
use tracing::warn;

/// The file in the data directory with the capabilities of the last committed OS.
const FILE: &str = "vocabulary";

/// The capabilities to announce when the daemon starts.
pub fn at_start(data_dir: &Path, is_trial: bool) -> SchemaCapabilities {
    let path = data_dir.join(FILE);
    let report = |_: &_| bramble_durable::corruption::report(&path, "no data was lost");
    let committed = fs::read(&path).ok().and_then(|bytes| decode(&bytes).inspect_err(report).ok());
    if is_trial {
        // The previous OS may predate the file.
        return committed.unwrap_or_else(|| SchemaCapabilities::own().clone());
    }
    commit(data_dir);
    SchemaCapabilities::own().clone()
}

/// Records the running OS's capabilities, because it is committed.
pub fn commit(data_dir: &Path) {
    let (path, own) = (data_dir.join(FILE), encode(SchemaCapabilities::own()));
    // Restarting the daemon must not wear the SD card.
    if fs::read(&path).is_ok_and(|committed| committed == own) {
        return;
    }
    if let Err(error) = bramble_durable::write(&path, &own) {
        warn!(%error, "failed to record this version's schema capabilities for the next trial boot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_boot_announces_the_committed_capabilities() {
        let data = tempfile::tempdir().unwrap();
        let (data, own, old) =
            (data.path(), SchemaCapabilities::own(), SchemaCapabilities::default());
        assert_eq!(at_start(data, true), *own, "there is no file");
        assert!(!data.join(FILE).exists(), "the OS is not committed yet");
        fs::write(data.join(FILE), encode(&old)).unwrap();
        assert_eq!(at_start(data, true), old);
        commit(data);
        assert_eq!(at_start(data, true), *own);
    }

    #[test]
    fn a_committed_os_writes_its_capabilities_once() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(FILE);
        fs::write(&path, encode(&SchemaCapabilities::default())).unwrap();
        assert_eq!(at_start(data.path(), false), *SchemaCapabilities::own());
        let written = fs::metadata(&path).unwrap().modified().unwrap();
        assert_eq!(at_start(data.path(), false), *SchemaCapabilities::own());
        assert_eq!(fs::metadata(&path).unwrap().modified().unwrap(), written);
        assert_eq!(
            decode::<SchemaCapabilities>(&fs::read(&path).unwrap()).as_ref(),
            Ok(SchemaCapabilities::own())
        );
    }
}
