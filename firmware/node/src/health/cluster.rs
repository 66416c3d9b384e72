//! Health warnings for duplicate node identities and host names.

use std::collections::BTreeSet;

use bramble_cluster::{ClusterState, FORMER_NAMES_LABEL, NodeState};
use bramble_manager::Manager;
use bramble_peering::Peering;
use bramble_planner::problems::Source;

use crate::{HealthWarnings, Stopped};

/// Keeps these warnings current. Only managers know all host names.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn watch(
    peering: Peering,
    manager: Manager,
    warnings: HealthWarnings,
) -> Result<!, Stopped> {
    let mut problems = peering.problems();
    let mut state = manager.state();
    loop {
        let texts = problems.borrow_and_update().iter().map(ToString::to_string).collect();
        warnings.set(Source::Identity, texts);
        warnings.set(Source::DuplicateName, duplicate_names(&state.borrow_and_update()));
        tokio::select! {
            changed = problems.changed() => changed.map_err(|_| Stopped("peering"))?,
            changed = state.changed() => changed.map_err(|_| Stopped("the manager"))?,
        }
    }
}

/// Warnings for host names that several live nodes have. Former names count.
fn duplicate_names(state: &ClusterState) -> Vec<String> {
    let mut names: Vec<&str> = state
        .nodes()
        .values()
        // A retiring node has passed its names on.
        .filter(|node| node.status.state != NodeState::Down && !node.is_retiring())
        .flat_map(|node| node.names().collect::<BTreeSet<_>>())
        .collect();
    names.sort_unstable();
    names
        .chunk_by(PartialEq::eq)
        .filter(|same| same.len() > 1)
        .map(|same| {
            let name = same.first().copied().unwrap_or_default();
            let mut nodes = state.nodes().values();
            let heir = nodes.find(|node| node.former_names().any(|former| former == name));
            let remedy = heir.map_or_else(
                || "rename them by ID with `bramble node rename`".to_owned(),
                |heir| {
                    format!(
                        "retire or rename one, or remove the name from the label \
                         {FORMER_NAMES_LABEL} of {}",
                        heir.description.hostname
                    )
                },
            );
            format!("{} nodes are named {name}: {remedy}", same.len())
        })
        .collect()
}
