//! The driver of an OS rollout, without its I/O.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::{NodeId, OsRollout, OsRolloutCommand, OsStep, Timestamp};

use super::{Node, next_step};

/// How many reboot requests may fail in a row. A single one can race with the node's commit or
/// shutdown.
const REBOOT_ATTEMPTS: usize = 3;

/// Turns observations into commands. The leader runs it; so does the CLI, in a cluster that cannot
/// replicate the rollout.
///
/// Every [`Driver::INTERVAL`] the caller observes the nodes, calls [`Driver::poll`] and applies the
/// command. If that succeeded and a node was returned, it requests that node's trial boot and reports
/// an error to [`Driver::reboot_failed`]. Losing a driver only restarts its timeouts.
#[derive(Debug, Default)]
pub struct Driver {
    /// The last observation of each node, and when it was first made.
    observed: BTreeMap<NodeId, (Node, Timestamp)>,
    reboot_errors: Vec<String>,
}

impl Driver {
    /// The time between two observations.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// The command to apply, if any, and the node to reboot once it has been applied.
    pub fn poll(
        &mut self,
        rollout: &OsRollout,
        mut nodes: Vec<Node>,
        is_held: bool,
        now: Timestamp,
    ) -> Option<(OsRolloutCommand, Option<NodeId>)> {
        for node in &mut nodes {
            let (last, since) = self.observed.entry(node.id).or_insert_with(|| (node.clone(), now));
            if last != node {
                (*last, *since) = (node.clone(), now);
            }
            node.unchanged_for = now.since(*since);
        }
        let (mut step, mut message) = next_step(rollout, &nodes, is_held);
        if !matches!(step, OsStep::Try(_)) {
            self.reboot_errors.clear();
        } else if let Some(error) = self.reboot_errors.get(REBOOT_ATTEMPTS - 1) {
            (step, message) = (OsStep::Stop, error.clone());
        }
        let reboot = match step {
            OsStep::Wait if message == rollout.message() => return None,
            OsStep::Try(node) => Some(node),
            _ => None,
        };
        Some((OsRolloutCommand::Step { version: rollout.version, step, message }, reboot))
    }

    /// Records that `node` did not accept the request for a trial boot.
    pub fn reboot_failed(&mut self, node: NodeId, error: &str) {
        let name = self.observed.get(&node).map_or("the node", |(node, _)| &node.name);
        self.reboot_errors.push(format!("failed to reboot {name} into the new OS: {error}"));
    }
}
