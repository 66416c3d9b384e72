//! `bramble os …`

mod download;
mod local;
mod offer;
mod rollout;
mod send;

use std::path::PathBuf;

use anyhow::{Result, bail};
use bramble_api_types::{node::Node, os::OsStatus};
use clap::{Args, Subcommand};

use super::{
    human::short_id,
    output::{ListFormat, Table, print},
};
use crate::api::{Client, Query};

/// The subcommands of `bramble os`.
#[derive(Debug, Subcommand)]
pub enum Os {
    /// List each node's active, trial and staged OS versions
    Status {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Check for a newer OS
    Check {
        /// Show the result of the last check instead
        #[arg(long)]
        cached: bool,
    },
    /// Roll out the offered OS update, or an update file, one node at a time
    Update(Update),
    /// Show the progress of the OS rollout until it ends
    Watch,
    /// Cancel the OS rollout; a node that is already rebooting completes its trial boot
    Cancel,
    /// Commit a node's trial boot without waiting for its health checks
    Commit {
        /// ID or hostname (default: the connected node)
        #[arg(value_name = "NODE", default_value = "self")]
        node: String,
    },
}

/// Stage an update on the nodes, and trial-boot it on one node at a time.
#[derive(Debug, Args)]
pub struct Update {
    /// Path or HTTP(S) URL of the update file (*.bup; default: the offered update)
    #[arg(value_name = "FILE|URL")]
    source: Option<String>,
    /// Update only this node (repeatable)
    #[arg(long = "node", alias = "board", short_alias = 'b', value_name = "NODE")]
    boards: Vec<String>,
    /// Stage the update without rebooting any node
    #[arg(long = "stage-only", alias = "send-only")]
    send_only: bool,
}

impl Os {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Status { format } => status(client, &format).await,
            Self::Check { cached } => offer::check(client, cached).await.map(drop),
            Self::Update(update) => update.run(client).await,
            Self::Watch => rollout::watch(client, rollout::status(client).await?).await,
            Self::Cancel => rollout::cancel(client).await,
            Self::Commit { node } => {
                let node = super::node::fetch(client, &node).await?;
                client.trigger("/bramble/os/commit", &Query::new().with("node", &node.id)).await?;
                print(&format!("{}\n", node.description.hostname))
            }
        }
    }
}

/// A node and its OS status.
struct Entry {
    node: Node,
    /// `Err` if the node does not respond.
    system: Result<OsStatus>,
}

impl Entry {
    fn name(&self) -> &str {
        &self.node.description.hostname
    }
}

/// All nodes except witnesses, sorted by name.
async fn entries(client: &Client) -> Result<Vec<Entry>> {
    let mut nodes: Vec<Node> = client.get("/nodes", &Query::new()).await?;
    nodes.retain(|node| !node.witness);
    nodes.sort_by(|one, other| {
        (&one.description.hostname, &one.id).cmp(&(&other.description.hostname, &other.id))
    });
    let requests = nodes.into_iter().map(|node| async {
        let query = Query::new().with("node", &node.id);
        let system = client.get("/bramble/os", &query).await;
        Entry { node, system }
    });
    Ok(futures_util::future::join_all(requests).await)
}

async fn status(client: &Client, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("ID", "ShortID"),
        ("HOSTNAME", "Hostname"),
        ("SLOT", "Slot"),
        ("VERSION", "Version"),
        ("TRIAL", "Trial"),
        ("STAGED", "Staged"),
        ("BOOT METHOD", "Backend"),
        ("NOTE", "Note"),
    ]);
    for entry in entries(client).await? {
        let id = entry.node.id.clone();
        let short = if format.no_trunc { id.clone() } else { short_id(&id).to_owned() };
        let hostname = entry.name().to_owned();
        let (system, note) = match entry.system {
            Ok(system) => {
                let failure = system.failure.as_ref();
                let failure = failure.map(|it| format!("{} failed: {}", it.version, it.reason));
                let note = system.problem.clone().or(failure).unwrap_or_default();
                (system, note)
            }
            Err(error) => (OsStatus::default(), format!("{error:#}")),
        };
        let trial = match (system.is_appliance, system.is_trial) {
            (false, _) => "",
            (_, true) => "yes",
            (_, false) => "no",
        };
        table.row([
            ("ID", id),
            ("ShortID", short),
            ("Hostname", hostname),
            ("Slot", system.slot),
            ("Version", system.version),
            ("Trial", trial.to_owned()),
            ("Staged", system.staged.unwrap_or_default()),
            ("Backend", system.backend),
            ("Counter", system.counter.to_string()),
            ("Note", note),
        ]);
    }
    table.print(format)
}

/// Staging would replace the version that the rollout is about to boot.
async fn refuse_other_rollout(client: &Client, version: &str) -> Result<()> {
    if let Some(active) = rollout::status(client).await?.and_then(|status| status.rollout)
        && active.state.is_active()
        && active.version != version
    {
        bail!("a rollout of {} is in progress: run `bramble os cancel` first", active.version);
    }
    Ok(())
}

impl Update {
    async fn run(self, client: &Client) -> Result<()> {
        let Some(source) = &self.source else { return self.install_offer(client).await };
        let downloaded;
        let file = match download::is_url(source) {
            true => {
                downloaded = download::fetch(source).await?;
                downloaded.path().to_owned()
            }
            false => PathBuf::from(source),
        };
        let update = send::UpdateFile::open(&file).await?;
        let version = update.header.version.to_string();
        refuse_other_rollout(client, &version).await?;
        let entries = entries(client).await?;
        let targets = self.targets(client, &entries).await?;
        for entry in &targets {
            update.send(client, &entry.node.id, entry.name(), entry.system.as_ref().ok()).await?;
        }
        self.roll_out(client, version, &targets).await
    }

    async fn install_offer(&self, client: &Client) -> Result<()> {
        let offer = offer::check(client, false).await?;
        let entries = entries(client).await?;
        let mut targets = self.targets(client, &entries).await?;
        targets.retain(|entry| offer.nodes.contains(&entry.node.id));
        let Some(version) = offer.version.filter(|_| !targets.is_empty()) else {
            return print("There is no update to install.\n");
        };
        refuse_other_rollout(client, &version).await?;
        for entry in &targets {
            if !entry.system.as_ref().is_ok_and(|system| system.staged.as_ref() == Some(&version)) {
                offer::stage(client, &entry.node.id, entry.name()).await?;
            }
        }
        self.roll_out(client, version, &targets).await
    }

    async fn roll_out(&self, client: &Client, version: String, targets: &[&Entry]) -> Result<()> {
        let nodes: Vec<String> = targets.iter().map(|entry| entry.node.id.clone()).collect();
        match self.send_only {
            true => Ok(()),
            false => rollout::run(client, version, nodes).await,
        }
    }

    /// The named nodes, or all appliances.
    async fn targets<'all>(
        &self,
        client: &Client,
        entries: &'all [Entry],
    ) -> Result<Vec<&'all Entry>> {
        let mut named = Vec::new();
        for name in &self.boards {
            named.push(super::node::fetch(client, name).await?.id);
        }
        let mut targets = Vec::new();
        for entry in entries {
            let is_named = named.contains(&entry.node.id);
            if !is_named && !named.is_empty() {
                continue;
            }
            match &entry.system {
                Ok(system) if system.is_appliance => targets.push(entry),
                Ok(system) => {
                    let problem = system.problem.as_deref().unwrap_or("it has no A/B slots");
                    if is_named {
                        bail!("{}: {problem}", entry.name());
                    }
                    eprintln!("{}: skipped: {problem}", entry.name());
                }
                Err(error) => bail!("{}: {error:#}; no node was updated", entry.name()),
            }
        }
        if targets.is_empty() {
            bail!("no node in this cluster runs the appliance image");
        }
        Ok(targets)
    }
}
