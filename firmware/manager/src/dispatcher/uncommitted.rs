//! Keeps descriptions and image lists out of the log when they would change nothing.

use std::collections::BTreeSet;

use bramble_cluster::{ClusterState, Command, Image, NodeId};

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
