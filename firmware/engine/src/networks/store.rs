//! What must outlive the daemon: the board's networks, in one file of the data folder, and what its
//! running containers have of them, in files of the run folder.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::{ContainerId, Network, NetworkId};
use bramble_network::LinkedContainer;

/// Where things are.
#[derive(Debug)]
pub(super) struct Store {
    file: PathBuf,
    containers: PathBuf,
}

impl Store {
    pub(super) fn new(data_dir: &Path, run_dir: &Path) -> Self {
        Self { file: data_dir.join("networks.json"), containers: run_dir.join("own-places") }
    }

    /// The networks that were created.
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

    /// Writes them down, all or none.
    pub(super) fn write(&self, networks: &BTreeMap<NetworkId, Network>) -> io::Result<()> {
        let networks: Vec<&Network> = networks.values().collect();
        bramble_durable::write(&self.file, &serde_json::to_vec(&networks)?)
    }

    /// The containers that an earlier daemon gave a network to, and what they have.
    pub(super) fn containers(&self) -> Vec<(ContainerId, LinkedContainer)> {
        let entries = fs::read_dir(&self.containers).into_iter().flatten().flatten();
        let read = entries.filter_map(|entry| {
            let run = entry.file_name().to_str()?.parse().ok()?;
            let text = fs::read(entry.path()).unwrap_or_default();
            Some((run, serde_json::from_slice(&text).unwrap_or_default()))
        });
        read.collect()
    }

    /// Writes down what a container has. Without it the next daemon would think that it has nothing.
    pub(super) fn remember(&self, run: ContainerId, container: &LinkedContainer) {
        let written = fs::create_dir_all(&self.containers).and_then(|()| {
            let text = serde_json::to_vec(container)?;
            fs::write(self.containers.join(run.to_string()), text)
        });
        if let Err(error) = written {
            tracing::warn!(%run, %error, "failed to save a container's network state");
        }
    }

    pub(super) fn forget(&self, run: ContainerId) {
        drop(fs::remove_file(self.containers.join(run.to_string())));
    }
}
