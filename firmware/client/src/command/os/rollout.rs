//! Starts an OS rollout and prints its progress.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bramble_api_types::os::{Rollout, RolloutRequest, RolloutStatus};
use bramble_cluster::{OsRolloutCommand, OsRolloutState};
use bramble_planner::os_update::Driver;

use super::local::LocalRollout;
use crate::{
    api::{Client, Query, is_not_found},
    command::output::print,
};

/// How long the cluster may not respond. Its leader may be the node that reboots.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);

const PATH: &str = "/bramble/os/rollout";

/// The leader's rollout. `None` if the connected node or the leader predates this route.
pub(super) async fn status(client: &Client) -> Result<Option<RolloutStatus>> {
    match client.get(PATH, &Query::new()).await {
        Err(error) if is_not_found(&error) => Ok(None),
        status => status.map(Some),
    }
}

/// Rolls the staged `version` out to `nodes`: by the leader if the cluster can replicate the
/// rollout, and otherwise from this process.
pub(super) async fn run(client: &Client, version: String, nodes: Vec<String>) -> Result<()> {
    if status(client).await?.is_some_and(|status| status.is_replicated) {
        let started = client.post(PATH, &Query::new(), &RolloutRequest { version, nodes }).await?;
        return watch(client, Some(started)).await;
    }
    eprintln!("a node runs an older release: keep this command running until the rollout ends");
    let nodes = nodes.iter().map(|id| id.parse().context("invalid node ID"));
    let start = OsRolloutCommand::Start { target: version, nodes: nodes.collect::<Result<_>>()? };
    let mut local = LocalRollout::new(&start)?;
    follow(async || local.advance(client).await.map(Rollout::from)).await
}

/// Prints the progress of the leader's rollout until it ends.
pub(super) async fn watch(client: &Client, status: Option<RolloutStatus>) -> Result<()> {
    let id = status.and_then(|it| it.rollout).context("the leader has no OS rollout")?.id;
    let poll = async || {
        let status: RolloutStatus = client.get(PATH, &Query::new()).await?;
        // Without a leader, a manager responds from its own state, which may be older.
        status.rollout.filter(|rollout| rollout.id >= id).context("the rollout is unknown")
    };
    follow(poll).await
}

/// Asks the leader to end its rollout.
pub(super) async fn cancel(client: &Client) -> Result<()> {
    client.trigger(&format!("{PATH}/cancel"), &Query::new()).await.map(drop)
}

async fn follow(mut poll: impl AsyncFnMut() -> Result<Rollout>) -> Result<()> {
    let (mut printed, mut last_error, mut responded) = (0, String::new(), Instant::now());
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
                printed = rollout.messages.last().map_or(0, |(index, _)| *index).max(printed);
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
