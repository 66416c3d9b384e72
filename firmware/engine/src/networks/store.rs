//! Network state that survives a daemon restart: the local networks in the data directory, and the
//! endpoints of running containers in the run directory.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::{ContainerId, Network, NetworkId};
use bramble_network::LinkedContainer;

/// The paths of the state files.
#[derive(Debug)]
pub(super) struct Store {
    file: PathBuf,
    containers: PathBuf,
}

impl Store {
    pub(super) fn new(data_dir: &Path, run_dir: &Path) -> Self {
        Self { file: data_dir.join("networks.json"), containers: run_dir.join("own-places") }
    }

    pub(super) fn read(&self) -> io::Result<BTreeMap<NetworkId, Network>> {
        let networks: Vec<Network> = match fs::read(&self.file) {
            Ok(text) => serde_json::from_slice(&text).or_else(|error| {
                tracing::error!(%error, "failed to parse the local networks");
                let advice = "create this node's local networks again with `docker network create`";
                bramble_durable::corruption::quarantine(&self.file, advice).map(|()| Vec::new())
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        Ok(networks.into_iter().map(|network| (network.id, network)).collect())
    }

    /// Saves the networks atomically.
    pub(super) fn write(&self, networks: &BTreeMap<NetworkId, Network>) -> io::Result<()> {
        let networks: Vec<&Network> = networks.values().collect();
        bramble_durable::write(&self.file, &serde_json::to_vec(&networks)?)
    }

    /// The endpoints that an earlier daemon saved.
    pub(super) fn containers(&self) -> Vec<(ContainerId, LinkedContainer)> {
        let entries = fs::read_dir(&self.containers).into_iter().flatten().flatten();
        let read = entries.filter_map(|entry| {
            let run = entry.file_name().to_str()?.parse().ok()?;
            let text = fs::read(entry.path()).unwrap_or_default();
            Some((run, serde_json::from_slice(&text).unwrap_or_default()))
        });
        read.collect()
    }

    /// Saves a container's endpoints, so that the next daemon can adopt them.
    pub(super) fn save_endpoints(&self, run: ContainerId, container: &LinkedContainer) {
        let written = fs::create_dir_all(&self.containers).and_then(|()| {
            let text = serde_json::to_vec(container)?;
            fs::write(self.containers.join(run.to_string()), text)
        });
        if let Err(error) = written {
            tracing::warn!(%run, %error, "failed to save a container's network state");
        }
    }

    pub(super) fn remove_endpoints(&self, run: ContainerId) {
        drop(fs::remove_file(self.containers.join(run.to_string())));
    }
}
