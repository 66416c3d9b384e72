//! Starts an OS rollout and prints its progress.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bramble_cluster::{OsRollout, OsRolloutCommand, OsRolloutState, Version};
use bramble_planner::os_update::Driver;

use super::local::LocalRollout;
use crate::{api::Client, command::output::print};

/// How long the cluster may not respond. Its leader may be the node that reboots.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);

/// Rolls the staged `version` out to `nodes`.
pub(super) async fn run(client: &Client, version: &str, nodes: &[String]) -> Result<()> {
    let nodes = nodes.iter().map(|id| id.parse().context("invalid node ID"));
    let start = OsRolloutCommand::Start {
        target: version.to_owned(),
        nodes: nodes.collect::<Result<_>>()?,
    };
    let mut local = LocalRollout::new(&start)?;
    follow(async || local.advance(client).await.cloned()).await
}

async fn follow(mut poll: impl AsyncFnMut() -> Result<OsRollout>) -> Result<()> {
    let (mut printed, mut last_error, mut responded) = (Version(0), String::new(), Instant::now());
    loop {
        match poll().await {
            Ok(mut rollout) => {
                (responded, last_error) = (Instant::now(), String::new());
                let is_failed =
                    !rollout.state.is_active() && rollout.state != OsRolloutState::Finished;
                let failure = rollout.messages.pop_if(|_| is_failed);
                for (_, message) in rollout.messages.iter().filter(|(entry, _)| *entry > printed) {
                    print(&format!("{message}\n"))?;
                }
                printed = rollout.version;
                match failure {
                    Some((_, reason)) => bail!(reason),
                    None if !rollout.state.is_active() => return Ok(()),
                    None => {}
                }
            }
            Err(error) if responded.elapsed() >= RESPONSE_TIMEOUT => return Err(error),
            Err(error) => {
                let error = format!("the cluster did not respond: {error:#}\n");
                if std::mem::replace(&mut last_error, error) != last_error {
                    print(&last_error)?;
                }
            }
        }
        tokio::time::sleep(Driver::INTERVAL).await;
    }
}
