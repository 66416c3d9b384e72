//! The nodes of a lab as a table.

use anyhow::Result;
use serde::Serialize;

use crate::{directory::LabDirectory, node::Node};

/// How the list is printed.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Format {
    /// Human-readable table
    Table,
    /// One JSON object per line
    Json,
}

#[derive(Debug, Serialize)]
struct Row {
    #[serde(rename = "board")]
    node: u8,
    hostname: String,
    address: String,
    has_power: bool,
    has_cable: bool,
    socket: String,
}

impl Row {
    fn of(node: &Node) -> Self {
        Self {
            node: node.number(),
            hostname: node.hostname(),
            address: node.address().to_string(),
            has_power: node.pid().is_some(),
            has_cable: node.is_plugged_in(),
            socket: node.socket().display().to_string(),
        }
    }
}

/// The output of `lab ls`.
pub(super) fn lines(directory: &LabDirectory, format: Format) -> Result<Vec<String>> {
    let nodes = directory.nodes()?;
    let line = |[node, hostname, address, power, cable, socket]: [&str; 6]| {
        format!("{node:<8}{hostname:<12}{address:<14}{power:<8}{cable:<8}{socket}")
    };
    let mut lines = match format {
        Format::Json => Vec::new(),
        Format::Table if nodes.is_empty() => {
            let directory = directory.path().display();
            vec![format!("no lab found in {directory}: start one with `bramble lab up`")]
        }
        Format::Table => vec![line(["NODE", "HOSTNAME", "ADDRESS", "POWER", "CABLE", "SOCKET"])],
    };
    for node in &nodes {
        let row = Row::of(node);
        let power = if row.has_power { "on" } else { "off" };
        let cable = if row.has_cable { "in" } else { "pulled" };
        lines.push(match format {
            Format::Json => serde_json::to_string(&row)?,
            Format::Table => line([
                &row.node.to_string(),
                &row.hostname,
                &row.address,
                power,
                cable,
                &row.socket,
            ]),
        });
    }
    Ok(lines)
}
