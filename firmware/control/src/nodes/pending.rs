//! Nodes that wait for approval. Each is selected by its key digest, address or host name.

use bramble_api_types::live;
use bramble_cluster::{ClusterState, Command, Feature, limits};
use bramble_peering::PendingNode;

use crate::{Control, ControlError};

/// The nodes that are waiting for approval, including rejected ones.
pub fn list(control: &Control) -> Vec<live::PendingNode> {
    let state = control.cluster.state();
    let displayed = waiting(control).map(|it| live::PendingNode {
        id: it.key.hex(),
        is_rejected: is_rejected(&state, &it),
        name: it.hostname,
        address: it.address.to_string(),
        is_admitted: it.has_consent,
        model: it.model,
        serial: it.serial,
        mac: it.mac,
    });
    displayed.collect()
}

/// Approves a pending node. If `name` is empty, it keeps its own, with a suffix if that is taken.
pub fn approve(control: &Control, node: &str, name: &str) -> Result<(), ControlError> {
    let (state, found) = (control.cluster.state(), find(control, node, false)?);
    if is_rejected(&state, &found) {
        return Err(ControlError::Conflict(format!(
            "the node was rejected: run `bramble node reject --undo {}` first",
            found.address
        )));
    }
    if !name.is_empty() {
        require_current(&found, "be named")?;
        state.require(Feature::NodeNames)?;
        state.check_node_name(found.node, name)?;
    }
    if !control.membership.consent(found.key, name) {
        return Err(missing(node));
    }
    tracing::info!(name = found.hostname, address = %found.address, "the administrator approved a pending node");
    Ok(())
}

/// Makes a pending node blink its LED, from its next request on.
pub fn blink(control: &Control, node: &str) -> Result<(), ControlError> {
    let found = find(control, node, false)?;
    require_current(&found, "blink")?;
    control.membership.blink(found.key);
    Ok(())
}

/// Rejects a pending node, or undoes that.
pub async fn set_rejected(
    control: &Control,
    node: &str,
    rejects: bool,
) -> Result<(), ControlError> {
    let (state, found) = (control.cluster.state(), find(control, node, !rejects)?);
    state.require(Feature::NodeNames)?;
    if rejects && found.has_consent {
        let message = "the node is already approved: reset or remove it once it has joined";
        return Err(ControlError::Conflict(message.to_owned()));
    }
    let cluster = state.cluster().ok_or_else(|| missing(node))?;
    let mut spec = cluster.spec.clone();
    spec.rejected_nodes.retain(|key| *key != found.key);
    spec.rejected_nodes.extend(rejects.then_some(found.key));
    if spec.rejected_nodes.len() > limits::REJECTED_NODES {
        spec.rejected_nodes.remove(0);
    }
    control
        .cluster
        .change(Command::UpdateCluster { version: cluster.version, spec })
        .await
        .map(drop)
}

/// A node chooses its own host name, so a name never stands in for another's key or address.
fn find(
    control: &Control,
    name: &str,
    prefers_rejected: bool,
) -> Result<PendingNode, ControlError> {
    let (state, address) = (control.cluster.state(), name.parse::<std::net::IpAddr>());
    let is_match = |it: &PendingNode| match &address {
        Ok(address) => it.address == *address,
        Err(_) => it.key.hex() == name || it.hostname == name,
    };
    let (preferred, others): (Vec<_>, Vec<_>) = waiting(control)
        .filter(is_match)
        .partition(|it| is_rejected(&state, it) == prefers_rejected);
    let mut found = if preferred.is_empty() { others } else { preferred };
    if found.len() > 1 {
        return Err(ControlError::Conflict(format!(
            "several pending nodes are named {name}: specify one by its address"
        )));
    }
    found.pop().ok_or_else(|| missing(name))
}

fn waiting(control: &Control) -> impl Iterator<Item = PendingNode> {
    let state = control.cluster.state();
    let is_new = move |it: &PendingNode| {
        state.node(it.node).is_none() && !state.removed_nodes().contains_key(&it.node)
    };
    control.membership.pending_nodes().into_iter().filter(is_new)
}

fn is_rejected(state: &ClusterState, node: &PendingNode) -> bool {
    state.cluster().is_some_and(|cluster| cluster.spec.rejected_nodes.contains(&node.key))
}

fn require_current(node: &PendingNode, action: &str) -> Result<(), ControlError> {
    if node.is_current {
        return Ok(());
    }
    Err(ControlError::Conflict(format!("the node runs an older release and cannot {action}")))
}

fn missing(name: &str) -> ControlError {
    ControlError::Missing(format!(
        "no pending node named {name}: list pending nodes with `bramble node approve`"
    ))
}
