//! Mixed-version clusters: rejects commands that an online node does not support. Offline nodes
//! block nothing, and receive no state that they cannot read until they are updated.

use std::collections::BTreeMap;

use bramble_cluster::{
    ClusterState, Command, Feature, MountKind, Node, NodeId, Rejection, ReplicationCommand,
    ReplicationStep, VolumeCommand,
    format::{self, FormatError, SchemaCapabilities},
    validate,
};

/// The rejections for unsupported commands, by index.
pub(crate) fn refusals(state: &ClusterState, commands: &[Command]) -> BTreeMap<usize, Rejection> {
    let others: Vec<&Node> =
        state.nodes().values().map(AsRef::as_ref).filter(has_other_capabilities).collect();
    if others.is_empty() {
        return BTreeMap::new();
    }
    let refusals = commands.iter().enumerate().filter_map(|(index, command)| {
        if let Some(node) =
            state.node_without(Feature::Volumes).filter(|_| has_volume_template(command))
        {
            let (hostname, unknown) =
                (node.description.hostname.clone(), "templates in volume names");
            return Some((
                index,
                Rejection::Outdated { board: hostname, unknown: unknown.to_owned() },
            ));
        }
        if let Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } = command
            && let Some(unknown) = validate::newer_value(spec)
            && let Some(node) = state.node_without(Feature::Stacks)
        {
            let hostname = node.description.hostname.clone();
            return Some((
                index,
                Rejection::Outdated { board: hostname, unknown: unknown.to_owned() },
            ));
        }
        if is_distrust(command)
            && let Some(node) = state.node_without(Feature::UnverifiedClaims)
        {
            let board = node.description.hostname.clone();
            let unknown = Feature::UnverifiedClaims.to_string();
            return Some((index, Rejection::Outdated { board, unknown }));
        }
        let used = format::used(command);
        let refusal = others.iter().find_map(|node| {
            let unknown = node.lacks(&used)?.to_string();
            Some(Rejection::Outdated { board: node.description.hostname.clone(), unknown })
        });
        Some((index, refusal?))
    });
    refusals.collect()
}

/// The rejection when the leader `node` cannot decode commands from newer firmware.
pub(crate) fn refusal(state: &ClusterState, node: NodeId, error: &FormatError) -> Rejection {
    let hostname = state.node(node).map(|node| node.description.hostname.clone());
    let unknown = match error {
        FormatError::Newer(feature) => feature.clone(),
        FormatError::Malformed(_) => error.to_string(),
    };
    Rejection::Outdated { board: hostname.unwrap_or_else(|| node.to_string()), unknown }
}

/// Format 2 can decode such a command but rejects it, so its state would diverge.
fn has_volume_template(command: &Command) -> bool {
    let (Command::CreateService { spec, .. } | Command::UpdateService { spec, .. }) = command
    else {
        return false;
    };
    let mut mounts = spec.task.container.mounts.iter();
    mounts.any(|it| matches!(&it.kind, MountKind::Volume { name, .. } if name.contains("{{")))
}

/// Whether a node's schema capabilities differ from this firmware's.
fn has_other_capabilities(node: &&Node) -> bool {
    node.description.capabilities != *SchemaCapabilities::own()
}

/// The node that proposes this step cannot check its feature, for which offline members count too.
const fn is_distrust(command: &Command) -> bool {
    let Command::Volume(VolumeCommand::Replication(command)) = command else { return false };
    matches!(command, ReplicationCommand::Step { step: ReplicationStep::Distrust, .. })
}
