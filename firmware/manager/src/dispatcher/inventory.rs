//! A node's inventory: its description and its list of images.
//!
//! A node sends each of them only when it changes or a session opens. The leader must therefore
//! commit the latest one, but writes nothing to the log for one that is already recorded.

use std::{collections::BTreeSet, mem::discriminant, time::Duration};

use bramble_cluster::{ClusterState, Command, Image, NodeId};
use tokio::time::Instant;

use super::Ack;

/// How long to wait for a commit before an inventory is submitted again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A description or image list that is waiting for its commit.
pub(super) struct Submission {
    pub(super) command: Command,
    pub(super) ack: Ack,
    at: Instant,
}

/// A session's latest submission of each kind, until it is committed.
#[derive(Default)]
pub(super) struct Unacknowledged(Vec<Submission>);

impl Unacknowledged {
    pub(super) fn replace(&mut self, command: Command, ack: Ack) {
        self.0.retain(|earlier| discriminant(&earlier.ack) != discriminant(&ack));
        self.0.push(Submission { command, ack, at: Instant::now() });
    }

    pub(super) fn remove(&mut self, ack: Ack) {
        self.0.retain(|submission| submission.ack != ack);
    }

    pub(super) fn take_overdue(&mut self) -> Vec<Submission> {
        self.0.extract_if(.., |submission| submission.at.elapsed() >= RETRY_INTERVAL).collect()
    }
}

/// The nodes whose recorded inventory may still be replaced by a command that is not applied yet.
#[derive(Default)]
pub(super) struct Uncommitted {
    descriptions: BTreeSet<NodeId>,
    images: BTreeSet<NodeId>,
}

impl Uncommitted {
    /// Returns whether the command must be proposed, and if so, counts it as uncommitted.
    pub(super) fn admit(&mut self, state: &ClusterState, command: &Command) -> bool {
        match command {
            Command::DescribeNode { id, description } => {
                if !state.node(*id).is_some_and(|node| node.is_described_by(description)) {
                    self.descriptions.insert(*id);
                }
                self.descriptions.contains(id)
            }
            Command::ReportImages { node, images } => {
                if !has_same_images(state, *node, images) {
                    self.images.insert(*node);
                }
                self.images.contains(node)
            }
            _ => true,
        }
    }
}

/// Whether the state already lists exactly these images and names for the node.
fn has_same_images(state: &ClusterState, node: NodeId, images: &[Image]) -> bool {
    let count = state.images().values().filter(|image| image.holders.contains(&node)).count();
    let is_known = |image: &Image| {
        let Some(current) = state.images().get(&image.digest) else { return false };
        let has_names = match current.holders.len() {
            1 => image.names == current.names,
            _ => image.names.is_subset(&current.names),
        };
        current.holders.contains(&node) && has_names && image.named_at <= current.named_at
    };
    count == images.len() && images.iter().all(is_known)
}
