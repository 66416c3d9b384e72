//! Recording which nodes have the sources of read-only bind mounts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{ClusterState, InputState, NodeId, Rejection};

impl ClusterState {
    pub(super) fn survey_inputs(&mut self, paths: &BTreeSet<String>) {
        let inputs = &mut Arc::make_mut(&mut self.volumes.survey).inputs;
        inputs.retain(|path, _| paths.contains(path));
        for path in paths {
            inputs.entry(path.clone()).or_default();
        }
    }

    pub(super) fn report_inputs(
        &mut self,
        node: NodeId,
        found: &BTreeMap<String, InputState>,
    ) -> Result<(), Rejection> {
        self.member(node).ok_or_else(|| self.missing_node_error(node))?;
        for (path, reports) in &mut Arc::make_mut(&mut self.volumes.survey).inputs {
            if let Some(state) = found.get(path) {
                reports.insert(node, *state);
            }
        }
        Ok(())
    }
}
