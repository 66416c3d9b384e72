//! `bramble volume replicate`, `promote`, `verify` and `repair`

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use bramble_api_types::{
    replication::{Replication, ReplicationState as State},
    volume::{ListedVolume, VolumeStatus},
};
use clap::Args;
use hyper::Method;

use super::{OnNode, lookup};
use crate::{
    api::{Client, Query, is_not_found, no_body},
    command::transfer::start_bar,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a command waits for a stalled volume or an unreachable cluster.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

const GIB: u64 = 1 << 30;

/// The arguments of `volume replicate`.
#[derive(Debug, Args)]
pub struct Replicate {
    /// Volume name or ID; a stack's ./data is the volume STACK.data
    volume: String,
    /// Space to reserve on each node, such as 4g (default: twice the data, at least 1g)
    #[arg(long)]
    size: Option<String>,
    /// Number of copies; 1 converts the volume back to a plain one
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
    replicas: u8,
    /// Do not wait until the copies are in sync
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    on: OnNode,
}

/// The arguments of `volume promote`.
#[derive(Debug, Args)]
pub struct Promote {
    /// Volume name or ID
    volume: String,
    /// Node whose copy to use (default: the only reachable one)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Confirm that the writes which this copy has missed are lost permanently
    #[arg(long)]
    accept_loss: bool,
    /// Do not wait until the volume is mounted
    #[arg(short, long)]
    detach: bool,
}

/// The arguments of `volume verify`.
#[derive(Debug, Args)]
pub struct Verify {
    /// Volume name or ID
    volume: String,
    /// Do not wait for the result
    #[arg(short, long)]
    detach: bool,
}

/// The arguments of `volume repair`.
#[derive(Debug, Args)]
pub struct Repair {
    /// Volume name or ID
    volume: String,
    /// Node with the good copy. The other copy is deleted
    #[arg(long, value_name = "NODE")]
    keep: String,
    /// Do not wait until the copies are in sync
    #[arg(short, long)]
    detach: bool,
}

/// What a command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Redundant,
    Plain,
    Mounted,
    Verified,
    Repaired,
}

impl Replicate {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let found = lookup::named(client, &self.volume, self.on.node.as_deref()).await?;
        let volume = lookup::choose(&found)?;
        let (goal, size) = match (self.replicas, self.size) {
            (1, size) => (Goal::Plain, size),
            (_, None) => (Goal::Redundant, Some(default_size(volume)?.to_string())),
            (_, size) => (Goal::Redundant, size),
        };
        let query =
            Query::new().with("replicas", self.replicas.to_string()).with_optional("size", size);
        request(client, volume, "replicate", &query, (!self.detach).then_some(goal)).await
    }
}

impl Promote {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let volume = &find_replicated(client, &self.volume).await?;
        let node = lookup::resolve_node(client, self.node.as_deref()).await?;
        let query =
            Query::new().with_flag("accept-loss", self.accept_loss).with_optional("to", node);
        request(client, volume, "promote", &query, (!self.detach).then_some(Goal::Mounted)).await
    }
}

impl Verify {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let volume = find_replicated(client, &self.volume).await?;
        request(client, &volume, "verify", &Query::new(), (!self.detach).then_some(Goal::Verified))
            .await
    }
}

impl Repair {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let volume = find_replicated(client, &self.volume).await?;
        let query = Query::new()
            .with_optional("keep", lookup::resolve_node(client, Some(&self.keep)).await?);
        request(client, &volume, "repair", &query, (!self.detach).then_some(Goal::Repaired)).await
    }
}

impl Goal {
    /// Fails if the goal can no longer be reached.
    fn is_reached(self, status: &Replication) -> Result<bool> {
        let Replication { name, message, error, .. } = status;
        let is_mounted = matches!(status.state, State::Healthy | State::Syncing | State::Degraded);
        match self {
            Self::Mounted if status.state == State::Unavailable => bail!(
                "the promotion failed, so the copy may be incomplete; volume {name} {message}"
            ),
            Self::Mounted => Ok(is_mounted || status.state == State::Plain),
            Self::Verified | Self::Repaired if status.state == State::Plain => {
                bail!("volume {name} {message}")
            }
            Self::Verified if status.is_verifying => Ok(false),
            Self::Verified if status.differing_bytes > 0 => bail!("volume {name} {message}"),
            Self::Verified => Ok(true),
            Self::Repaired => Ok(status.state == State::Healthy),
            _ if !error.is_empty() => bail!("{error}; volume {name} {message}"),
            Self::Plain if !is_mounted => Ok(status.state == State::Plain),
            Self::Redundant if status.state != State::Plain => {
                Ok(status.state == State::Healthy && status.size >= status.requested_size)
            }
            _ => bail!("the conversion was cancelled; volume {name} {message}"),
        }
    }
}

async fn find_replicated(client: &Client, name: &str) -> Result<ListedVolume> {
    let found = lookup::named(client, name, None).await?;
    let replicated = lookup::prefer(found.iter().collect(), |it| lookup::replication(it).is_some());
    lookup::only(&lookup::prefer(replicated, |it| it.status != VolumeStatus::Superseded)).cloned()
}

/// The size of a replicated volume, or twice the data of a plain one in whole GiB.
fn default_size(volume: &ListedVolume) -> Result<u64> {
    if let Some(replication) = lookup::replication(volume) {
        return Ok(replication.requested_size);
    }
    let used = volume.size.with_context(|| {
        format!("the size of volume {} is unknown: specify --size", volume.name)
    })?;
    Ok(used.div_ceil(GIB / 2).max(1).saturating_mul(GIB))
}

async fn request(
    client: &Client,
    volume: &ListedVolume,
    action: &str,
    query: &Query,
    goal: Option<Goal>,
) -> Result<()> {
    if volume.id.is_empty() {
        bail!(
            "the cluster does not track volume {} yet: check that it has a leader and that all nodes are updated",
            volume.name
        );
    }
    let path = format!("/bramble/volumes/{}/{action}", volume.id);
    let mut status: Replication = client.call(Method::POST, &path, query, no_body()).await?;
    if let Some(goal) = goal {
        let bar = start_bar(None, "{spinner} {wide_msg}", false);
        let result = follow(client, status, goal, |text| bar.set_message(text)).await;
        bar.finish_and_clear();
        status = result?;
    }
    eprintln!("volume {} {}", status.name, status.message);
    Ok(())
}

async fn follow(
    client: &Client,
    mut status: Replication,
    goal: Goal,
    show: impl Fn(String),
) -> Result<Replication> {
    let (path, mut progressed) =
        (format!("/bramble/volumes/{}/replication", status.id), Instant::now());
    while !goal.is_reached(&status)? {
        show(format!("{} {}", status.name, status.message));
        tokio::time::sleep(POLL_INTERVAL).await;
        let stall = match client.get::<Replication>(&path, &Query::new()).await {
            // During an election, a manager that has not seen the request may respond.
            Ok(next) if next.version < status.version => Some(anyhow!("the cluster has no leader")),
            Ok(next) => {
                status = next;
                let is_stalled = matches!(
                    status.state,
                    State::Degraded | State::Unavailable | State::FailingOver
                ) && !goal.is_reached(&status)?
                    && !(status.is_verifying && status.copies_in_sync() > 1);
                is_stalled.then(|| anyhow!("volume {} {}", status.name, status.message))
            }
            Err(error) if is_not_found(&error) => return Err(error),
            Err(error) => Some(error),
        };
        match stall {
            None => progressed = Instant::now(),
            Some(error) if progressed.elapsed() > STALL_TIMEOUT => {
                return Err(error.context("stopped waiting, but the request remains in effect"));
            }
            Some(_) => {}
        }
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_succeeds_only_at_its_goal() {
        for (goal, state, size, error, expected) in [
            (Goal::Redundant, State::Syncing, 2, "", Some(false)),
            (Goal::Redundant, State::Healthy, 1, "", Some(false)),
            (Goal::Redundant, State::Healthy, 2, "", Some(true)),
            (Goal::Redundant, State::Healthy, 2, "no space", None),
            (Goal::Redundant, State::Plain, 0, "", None),
            (Goal::Plain, State::Reverting, 2, "", Some(false)),
            (Goal::Plain, State::Plain, 0, "", Some(true)),
            (Goal::Plain, State::Healthy, 2, "", None),
            (Goal::Mounted, State::FailingOver, 2, "", Some(false)),
            (Goal::Mounted, State::Unavailable, 2, "", None),
            (Goal::Mounted, State::Degraded, 2, "an earlier error", Some(true)),
        ] {
            let status = Replication {
                state,
                size,
                requested_size: 2,
                error: error.into(),
                ..Replication::default()
            };
            assert_eq!(goal.is_reached(&status).ok(), expected, "{goal:?} {status:?}");
        }
    }

    #[test]
    fn the_default_size_has_headroom_and_never_grows_a_replicated_volume() {
        let size = |size, replication| {
            default_size(&ListedVolume { size, replication, ..ListedVolume::default() }).ok()
        };
        assert_eq!(
            [None, Some(0), Some(GIB + 1)].map(|it| size(it, None)),
            [None, Some(GIB), Some(3 * GIB)]
        );
        assert_eq!(
            size(Some(GIB), Some(Replication { requested_size: 7, ..Replication::default() })),
            Some(7)
        );
    }
}
