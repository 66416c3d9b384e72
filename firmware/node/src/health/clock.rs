//! Compares this node's clock with the cluster's and with those of its peers.

use std::time::Duration;

use bramble_peering::{Peering, Protocol};
use bramble_planner::clock::warning;
use bramble_planner::problems::Source;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::{CurrentAgent, HealthWarnings};

const INTERVAL: Duration = Duration::from_secs(2);
/// The interval until the first leader responds.
const STARTUP_INTERVAL: Duration = Duration::from_millis(100);
/// A peer whose clock differs by more is queried again.
const TOLERANCE: Duration = Duration::from_secs(10);
/// Nodes reach their time servers at different moments, so a warning waits this long.
const WARN_AFTER: Duration = Duration::from_secs(20);

/// Keeps the readings of the other clocks current, and warns if this one is off.
pub async fn watch(agent: CurrentAgent, peering: Peering, warnings: HealthWarnings) -> ! {
    let (agent, clock) = (agent.wait().await, peering.clock());
    let mut agreed_at = Instant::now();
    loop {
        let Some(cluster) = agent.cluster_time() else {
            sleep(STARTUP_INTERVAL).await;
            continue;
        };
        clock.follow(cluster);
        let text = warning(clock.own(), cluster);
        if text.is_none() {
            agreed_at = Instant::now();
        }
        let text = text.filter(|_| agreed_at.elapsed() >= WARN_AFTER);
        warnings.set(Source::Clock, Vec::from_iter(text.map(str::to_owned)));
        exchange(&peering, agent.leader() == Some(peering.node_id())).await;
        sleep(INTERVAL).await;
    }
}

/// Connects to the managers whose clocks seem to differ, and from the leader to all such nodes.
/// Every release exchanges the time when a connection opens.
async fn exchange(peering: &Peering, is_leader: bool) {
    let (own, managers) = (peering.clock().own(), peering.directory().managers());
    let differing = peering.clock().members().into_iter().filter(|(node, time)| {
        own.since(*time).max(time.since(own)) > TOLERANCE
            && peering.knows(*node)
            && (is_leader || managers.iter().any(|manager| manager.id == *node))
    });
    let connect = |(node, _)| timeout(INTERVAL, peering.connect_to(node, Protocol::Session));
    // Failures are retried in the next round.
    join_all(differing.map(connect)).await;
}
