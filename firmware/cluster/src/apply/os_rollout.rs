//! Commands about the OS rollout.

use std::sync::Arc;

use super::Stamp;
use crate::{Applied, ClusterState, OsRollout, OsRolloutCommand, Outcome};

impl ClusterState {
    /// The latest OS rollout.
    pub fn os_rollout(&self) -> Option<&OsRollout> {
        self.os_rollout.as_deref()
    }

    pub(super) fn apply_os_rollout(&mut self, command: &OsRolloutCommand, stamp: Stamp) -> Outcome {
        if let OsRolloutCommand::Start { nodes, .. } = command
            && let Some(unknown) = nodes.iter().find(|node| self.member(**node).is_none())
        {
            return Err(self.missing_node_error(*unknown));
        }
        let (rollout, change) = OsRollout::after(self.os_rollout(), command, stamp.version)?;
        self.os_rollout = Some(Arc::new(rollout));
        if let Some(change) = change.filter(|change| self.node(change.node).is_some()) {
            self.change_node(change.node, stamp, |node| {
                let before = node.spec.clone();
                change.apply(&mut node.spec);
                let is_changed = node.spec != before;
                if is_changed {
                    node.spec_changed = stamp.version;
                }
                is_changed
            })?;
        }
        Ok(Applied::Done)
    }
}
