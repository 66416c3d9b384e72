//! `bramble doctor --self-test`: starts a node's self-test and follows it across its reboots.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::self_test::{SelfTest, SelfTestResult};
use tokio::time::{Instant, sleep, timeout};

use super::bundle;
use crate::{
    api::{Client, Query, is_unknown_route},
    command::{node::own_id, output::print, printable::printable},
};

const PATH: &str = "/bramble/node/self-test";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node may be unreachable: three boots and the wait for the watchdog.
const SILENCE_MAX: Duration = Duration::from_secs(600);

pub(super) async fn run(client: &Client, node: Option<&str>, output: &Path) -> Result<()> {
    // A floating IP leads to another node while this one reboots.
    let node = match node {
        Some(node) => node.to_owned(),
        None => own_id(client).await?,
    };
    let query = if node.is_empty() { Query::new() } else { Query::new().with("node", &node) };
    match client.trigger(PATH, &query).await {
        Err(error) if is_unknown_route(&error) => {
            bail!("the node or its leader runs a release without a self-test: update it")
        }
        started => drop(started?),
    }
    eprintln!("started the self-test; it continues if this command is interrupted");
    let finished = follow(client, &query).await?;
    bundle::save(output, finished.report.as_bytes())
        .with_context(|| format!("failed to write {}", output.display()))?;
    print(&format!(
        "\nReport: {}\nIt is redacted, but can name the node and its IP addresses. Review it before \
         you share it.\n",
        output.display()
    ))?;
    let failed = finished.rows.iter().filter(|row| row.result == SelfTestResult::Failed);
    let failed = Vec::from_iter(failed.map(|row| row.check.as_str()));
    ensure!(failed.is_empty(), "these checks failed: {}", printable(&failed.join(", ")));
    Ok(())
}

/// Prints each row once, and returns the finished test.
async fn follow(client: &Client, query: &Query) -> Result<SelfTest> {
    let mut printed = 0;
    let mut responded_at = Instant::now();
    loop {
        if let Ok(Ok(test)) = timeout(REQUEST_TIMEOUT, client.get::<SelfTest>(PATH, query)).await {
            responded_at = Instant::now();
            for row in test.rows.iter().skip(printed) {
                print(&format!("{}\n", printable(&row.line())))?;
            }
            printed = test.rows.len();
            if !test.is_running {
                ensure!(!test.report.is_empty(), "the node has lost its record of the self-test");
                return Ok(test);
            }
        }
        ensure!(
            responded_at.elapsed() < SILENCE_MAX,
            "the node has not responded for {} minutes: read report.txt and status.txt on its card",
            SILENCE_MAX.as_secs() / 60
        );
        sleep(POLL_INTERVAL).await;
    }
}
