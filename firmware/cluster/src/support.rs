//! Whether all members can read a new command or field.

use std::sync::Arc;

use crate::{ClusterState, Node, format::Used};

impl ClusterState {
    /// The members whose release does not understand `used`, or that have announced no vocabulary.
    /// Nodes that are down count, because they could not read the log when they return.
    pub fn members_lacking<'a>(&'a self, used: &'a Used) -> impl Iterator<Item = &'a Node> {
        let members = self.nodes.values().map(Arc::as_ref).filter(|node| !node.has_left);
        members.filter(|node| node.description.understands.lacks(used).is_some())
    }
}
