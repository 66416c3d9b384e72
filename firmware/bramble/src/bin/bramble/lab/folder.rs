//! The lab's folder: everything about a lab is found again from it.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail};
use bramble_network::{Gateway, Segment};
use serde::{Deserialize, Serialize};

/// The network of an isolated lab: any number of them can have the same.
const ISOLATED_NETWORK: Ipv4Addr = Ipv4Addr::new(10, 67, 0, 0);

/// A lab's folder.
#[derive(Debug, Clone)]
pub(crate) struct LabFolder {
    path: PathBuf,
}

/// What distinguishes a lab from others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LabKind {
    /// Nothing leads in or out.
    pub(crate) is_isolated: bool,
    /// Its boards have no cluster key: a person makes them a cluster.
    pub(crate) is_by_hand: bool,
}

/// What `lab.json` says.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    boards: u8,
    /// The number of its gateway; an isolated lab has none.
    gateway: Option<u16>,
}

impl LabFolder {
    /// The lab in `path`, whether or not there is one yet.
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether there is a lab.
    pub(crate) fn exists(&self) -> bool {
        self.record_path().exists() || self.path.join("net").exists()
    }

    /// The boards' network.
    pub(crate) fn segment(&self) -> Segment {
        // Whoever asks for a board has read the record, so that it is damaged here for nobody.
        let gateway = self.gateway().ok().flatten();
        Segment::new(&self.path.join("net"), gateway.map_or(ISOLATED_NETWORK, Gateway::network))
    }

    /// How this machine connects the boards; `None` if the lab is isolated, or there is none.
    pub(crate) fn gateway(&self) -> Result<Option<Gateway>> {
        Ok(self.record()?.and_then(|record| record.gateway).map(Gateway::new))
    }

    /// The cgroup that holds the boards', from the root of each hierarchy.
    pub(crate) fn cgroup(&self) -> String {
        if self.is_default() {
            return "bramble-lab".to_owned();
        }
        let name = self
            .path
            .to_string_lossy()
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        format!("bramble-lab{name}")
    }

    /// Makes the folder, the network, and a configuration for each board. Starts nothing.
    pub(crate) async fn create(&self, boards: u8, kind: LabKind) -> Result<()> {
        let LabKind { is_isolated, is_by_hand } = kind;
        fs::create_dir_all(&self.path)
            .with_context(|| format!("cannot create {}", self.path.display()))?;
        self.write_record(&Record { boards, gateway: None })?;
        let mut key = [0; 32];
        getrandom::fill(&mut key)
            .map_err(|error| anyhow!("cannot generate a cluster key: {error}"))?;
        self.segment().create().await?;
        if !is_isolated {
            self.connect(boards).await.context(
                "cannot connect the lab to this host's network (`bramble lab up --isolated` \
                 skips this step)",
            )?;
        }
        let segment = self.segment();
        for number in 1..=boards {
            let folder = self.path.join(number.to_string());
            // As on a card, paths that a board does not have are made on its disk.
            fs::create_dir_all(folder.join("data/paths"))?;
            let mut config =
                format!("[board]\nhostname = \"board{number}\"\ninterfaces = [\"eth0\"]\n");
            if !is_by_hand {
                config += &format!("\n[cluster]\nkey = \"{}\"\n", hex::encode(key));
            }
            fs::write(folder.join("bramble.toml"), config)?;
            segment.attach(number).await?;
            if !is_isolated {
                segment.route_out(number).await?;
            }
        }
        Ok(())
    }

    /// Takes the first free gateway of this machine. Two labs that start at once both try: an
    /// interface's name is given once.
    async fn connect(&self, boards: u8) -> Result<()> {
        for gateway in Gateway::free().await? {
            let segment = Segment::new(&self.path.join("net"), gateway.network());
            if segment.connect_machine(&gateway.interface()).await? {
                self.write_record(&Record { boards, gateway: Some(gateway.number()) })?;
                return Ok(gateway.open().await?);
            }
        }
        bail!("all subnets available to labs are in use on this host")
    }

    /// How many boards it has; none if there is no lab.
    pub(crate) fn count(&self) -> Result<u8> {
        Ok(self.record()?.map_or(0, |record| record.boards))
    }

    /// Removes the network and the folder.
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
        self.path == Path::new(super::DEFAULT_FOLDER)
    }

    fn record_path(&self) -> PathBuf {
        self.path.join("lab.json")
    }
}
