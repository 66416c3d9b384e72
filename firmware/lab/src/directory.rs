//! The lab's directory, which holds all of its state.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail};
use bramble_network::{Gateway, Segment};
use serde::{Deserialize, Serialize};

pub(crate) const DEFAULT_DIRECTORY: &str = "/run/bramble-lab";
/// The subnet that all isolated labs use.
const ISOLATED_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 67, 0, 0);

/// A lab's directory.
#[derive(Debug, Clone)]
pub(crate) struct LabDirectory {
    path: PathBuf,
}

/// The options of `lab up`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LabKind {
    /// The lab has no route to the host.
    pub(crate) is_isolated: bool,
    /// The nodes have no cluster key, so they do not form a cluster automatically.
    pub(crate) is_standalone: bool,
}

/// The content of `lab.json`.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    #[serde(rename = "boards")]
    nodes: u8,
    /// The number of its gateway; an isolated lab has none.
    gateway: Option<u16>,
}

impl LabDirectory {
    /// The lab in `path`, which may not exist yet.
    pub(crate) fn new(path: &Path) -> Self {
        // The cgroup is named after the path, so all spellings must agree.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let resolve =
            |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
        let resolved = path.ancestors().find_map(resolve);
        Self { path: resolved.as_ref().unwrap_or(&path).components().collect() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether there is a lab.
    pub(crate) fn exists(&self) -> bool {
        self.record_path().exists() || self.path.join("net").exists()
    }

    /// The nodes' network.
    pub(crate) fn segment(&self) -> Segment {
        // Callers have already read the record and reported any corruption.
        let gateway = self.gateway().ok().flatten();
        Segment::new(&self.path.join("net"), gateway.map_or(ISOLATED_NETWORK, Gateway::network))
    }

    /// The gateway between this host and the nodes; `None` if the lab is isolated or does not
    /// exist.
    pub(crate) fn gateway(&self) -> Result<Option<Gateway>> {
        Ok(self.record()?.and_then(|record| record.gateway).map(Gateway::new))
    }

    /// The parent of the nodes' cgroups, relative to the root of each hierarchy.
    pub(crate) fn cgroup(&self) -> String {
        if self.is_default() {
            return "bramble-lab".to_owned();
        }
        let name = self
            .path
            .to_string_lossy()
            .replace(|character: char| !character.is_ascii_alphanumeric(), "-");
        format!("bramble-lab{name}")
    }

    /// Creates the directory, the network, and a configuration for each node. Starts nothing.
    pub(crate) async fn create(&self, nodes: u8, kind: LabKind) -> Result<()> {
        let LabKind { is_isolated, is_standalone } = kind;
        fs::create_dir_all(&self.path)
            .with_context(|| format!("cannot create {}", self.path.display()))?;
        self.write_record(&Record { nodes, gateway: None })?;
        let mut key = [0; 32];
        getrandom::fill(&mut key)
            .map_err(|error| anyhow!("cannot generate a cluster key: {error}"))?;
        self.segment().create().await?;
        if !is_isolated {
            self.connect(nodes).await.context(
                "cannot connect the lab to this host's network (`bramble lab up --isolated` \
                 skips this step)",
            )?;
        }
        let segment = self.segment();
        for number in 1..=nodes {
            let directory = self.path.join(number.to_string());
            // As on an appliance, missing bind mount sources are created on the data disk.
            fs::create_dir_all(directory.join("data/paths"))?;
            let mut config =
                format!("[board]\nhostname = \"board{number}\"\ninterfaces = [\"eth0\"]\n");
            if !is_standalone {
                config += &format!("\n[cluster]\nkey = \"{}\"\n", hex::encode(key));
            }
            fs::write(directory.join("bramble.toml"), config)?;
            segment.attach(number).await?;
            if !is_isolated {
                segment.add_default_route(number).await?;
            }
        }
        Ok(())
    }

    /// Takes the first free gateway of this host. Of two labs that start at once, only one
    /// can create an interface with a given name.
    async fn connect(&self, nodes: u8) -> Result<()> {
        for gateway in Gateway::free().await? {
            let segment = Segment::new(&self.path.join("net"), gateway.network());
            if segment.connect_host(&gateway.interface()).await? {
                self.write_record(&Record { nodes, gateway: Some(gateway.number()) })?;
                return Ok(gateway.open().await?);
            }
        }
        bail!("all subnets available to labs are in use on this host")
    }

    /// The number of nodes; 0 if there is no lab.
    pub(crate) fn count(&self) -> Result<u8> {
        Ok(self.record()?.map_or(0, |record| record.nodes))
    }

    /// Removes the network and the directory.
    pub(crate) async fn remove(&self) -> Result<()> {
        if let Some(gateway) = self.gateway()? {
            gateway.close().await?;
        }
        self.segment().remove()?;
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove {}", self.path.display()))
            }
            _ => Ok(()),
        }
    }

    fn record(&self) -> Result<Option<Record>> {
        let Ok(text) = fs::read(self.record_path()) else { return Ok(None) };
        let record = serde_json::from_slice(&text)
            .with_context(|| format!("{} is corrupt", self.record_path().display()))?;
        Ok(Some(record))
    }

    fn write_record(&self, record: &Record) -> Result<()> {
        let path = self.record_path();
        fs::write(&path, serde_json::to_vec(record)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    fn is_default(&self) -> bool {
        self.path == Path::new(DEFAULT_DIRECTORY)
    }

    fn record_path(&self) -> PathBuf {
        self.path.join("lab.json")
    }
}

#[cfg(test)]
mod tests {
    use super::{LabDirectory, Path};

    #[test]
    fn all_spellings_of_a_directory_name_one_cgroup() {
        let cgroup = |path: &Path| LabDirectory::new(path).cgroup();
        let absolute = std::env::current_dir().unwrap().join("absent");
        for path in ["absent", "./absent/"] {
            assert_eq!(cgroup(path.as_ref()), cgroup(&absolute), "{path}");
        }
        assert_eq!(cgroup("/usr/../absent".as_ref()), "bramble-lab-absent");
    }
}
