//! `bramble node logs`

use std::io::{self, Write};

use anyhow::{Error, Result, anyhow};
use bramble_api_types::diagnostics::LogLine;
use clap::Args;

use super::{logs::LogSelection, printable::printable};
use crate::api::{Client, Query, is_unknown_route, lines::Lines};

const PATH: &str = "/bramble/node/logs";
/// Far above the longest line that a node logs, even with every byte escaped.
const LINE_BYTES: usize = 1 << 20;

/// Which of a node's logs to print, and how.
#[derive(Debug, Args)]
#[command(mut_args(|arg| match arg.get_id().as_str() {
    "tail" => arg.help("Number of lines to show from the end of the log"),
    _ => arg,
}))]
pub struct NodeLogs {
    /// ID or hostname (default: the connected node)
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// Show the kernel's log instead of the daemon's
    #[arg(short, long)]
    kernel: bool,
    /// Show the last kernel panic that an appliance saved
    #[arg(long, conflicts_with_all = ["kernel", "follow"])]
    panic: bool,
    #[command(flatten)]
    selection: LogSelection,
}

impl NodeLogs {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let response = match client.open(PATH, &self.query()?).await {
            Err(error) if is_unknown_route(&error) => return Err(self.outdated(client).await),
            response => response?,
        };
        let (mut lines, mut is_empty) = (Lines::of(response.into_body(), LINE_BYTES), true);
        while let Some(LogLine { time, text }) = lines.next().await? {
            is_empty = false;
            let line = if self.selection.timestamps { format!("{time} {text}") } else { text };
            match writeln!(io::stdout(), "{}", printable(&line)) {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                written => written?,
            }
        }
        if self.panic && is_empty {
            eprintln!("No saved kernel panic was found.");
        }
        Ok(())
    }

    fn node(&self) -> Option<&str> {
        self.node.as_deref().filter(|node| *node != "self")
    }

    fn query(&self) -> Result<Query> {
        let source = match (self.kernel, self.panic) {
            (true, _) => "kernel",
            (_, true) => "panic",
            _ => "daemon",
        };
        Ok(self.selection.query()?.with("source", source).with_optional("node", self.node()))
    }

    /// Names the node that lacks the route: the connected node must know it to forward it.
    async fn outdated(&self, client: &Client) -> Error {
        let probe = Query::new().with("tail", "0");
        let is_forwarded = client.open(PATH, &probe).await.is_ok();
        let node = match self.node() {
            Some(node) if is_forwarded => format!("node {node}"),
            _ => "the connected node".to_owned(),
        };
        anyhow!("{node} runs an older release without `bramble node logs`: update it first")
    }
}
