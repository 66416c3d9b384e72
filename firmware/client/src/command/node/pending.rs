//! `bramble node approve`, `blink` and `reject`.

use anyhow::{Result, ensure};
use bramble_api_types::live::PendingNode;
use clap::Args;

use crate::{
    api::{Client, Query, escape},
    command::output::{ListFormat, Table, print},
};

/// The arguments of `bramble node approve`.
#[derive(Debug, Args)]
pub struct Approve {
    /// Hostnames or addresses
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Hostname for the node (default: its own, with a number if that is taken)
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    format: ListFormat,
}

/// The arguments of `bramble node reject`.
#[derive(Debug, Args)]
pub struct Reject {
    /// Hostnames or addresses
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// List rejected nodes as pending again
    #[arg(long, requires = "nodes")]
    undo: bool,
    #[command(flatten)]
    format: ListFormat,
}

impl Approve {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        ensure!(self.name.is_none() || self.nodes.len() == 1, "--name requires exactly one node");
        if self.nodes.is_empty() {
            return list(client, false, &self.format).await;
        }
        let query = Query::new().with_optional("name", self.name);
        for node in &self.nodes {
            client.trigger(&path(node, "admit"), &query).await?;
            print(&format!("{node}\n"))?;
        }
        Ok(())
    }
}

impl Reject {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        if self.nodes.is_empty() {
            return list(client, true, &self.format).await;
        }
        for node in &self.nodes {
            if self.undo {
                client.delete(&path(node, "reject"), &Query::new()).await?;
            } else {
                client.trigger(&path(node, "reject"), &Query::new()).await?;
            }
            print(&format!("{node}\n"))?;
        }
        Ok(())
    }
}

pub(super) async fn blink(client: &Client, node: &str) -> Result<()> {
    client.trigger(&path(node, "blink"), &Query::new()).await?;
    print(&format!("{node}\n"))
}

fn path(node: &str, action: &str) -> String {
    format!("/bramble/applicants/{}/{action}", escape(node))
}

async fn list(client: &Client, is_rejected: bool, format: &ListFormat) -> Result<()> {
    let query = Query::new().with_flag("rejected", is_rejected);
    let nodes: Vec<PendingNode> = client.get("/bramble/applicants", &query).await?;
    let mut table = Table::new(&[
        ("HOSTNAME", "Hostname"),
        ("ADDRESS", "Address"),
        ("MODEL", "Model"),
        ("SERIAL", "Serial"),
        ("MAC", "MAC"),
    ]);
    // An older release ignores the parameter.
    for node in nodes.into_iter().filter(|node| node.is_rejected == is_rejected) {
        table.row([
            ("ID", node.id),
            ("Hostname", node.name),
            ("Address", node.address),
            ("Model", node.model),
            ("Serial", node.serial),
            ("MAC", node.mac),
        ]);
    }
    table.print(format)
}
