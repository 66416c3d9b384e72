//! Whether a node can be renamed or reset without harm.

use std::collections::BTreeSet;

use bramble_cluster::{
    BACKUP_TARGET_LABEL, BackupTarget, ClusterState, ConstraintOperator, Feature, MountKind, Node,
    NodeId, NodeSpec, NodeState, Service, Volume, VolumeState,
};

/// Why a node must not get this name. Whatever refers to its present name keeps working, but
/// templates expand to the new one.
pub fn rename_obstacle(state: &ClusterState, node: &Node, name: &str) -> Option<String> {
    let old = &node.description.hostname;
    if old == name {
        return None;
    }
    let is_on_node = |service: &Service| {
        let mut users = held_by(state, node.id).flat_map(|volume| &volume.users);
        users.any(|user| user.service == service.spec.name)
            || state.tasks_of(service.id).any(|it| it.node == Some(node.id) && it.is_alive())
    };
    state.services().values().filter(|service| is_on_node(service)).find_map(|service| {
        let (task, service) = (&service.spec.task, &service.spec.name);
        let is_in_path = task.container.mounts.iter().any(|mount| match &mount.kind {
            MountKind::Bind { source: text, .. } | MountKind::Volume { name: text, .. } => {
                text.contains(".Node.Hostname")
            }
            MountKind::Tmpfs { .. } => false,
        });
        // Programs such as RabbitMQ file their data under their host name.
        if is_in_path || (task.writes_data() && task.container.uses_node_name()) {
            return Some(format!(
                "service {service} uses {{{{.Node.Hostname}}}} and might not find its data under \
                 another name: replace the template with {old} first"
            ));
        }
        let mut by_name =
            task.placement.constraints.iter().filter(|it| it.attribute == "node.hostname");
        let broken = by_name.find(|it| match it.operator == ConstraintOperator::Equal {
            true => it.value.eq_ignore_ascii_case(old) && state.has_namesake(node.id, old),
            false => it.value.eq_ignore_ascii_case(name),
        })?;
        Some(format!(
            "service {service} has a constraint on the name {}: use node.id instead",
            broken.value
        ))
    })
}

/// Why a node must keep a former name that its new spec lacks.
pub fn release_obstacle(state: &ClusterState, node: &Node, spec: &NodeSpec) -> Option<String> {
    let changed = Node { spec: spec.clone(), ..node.clone() };
    let is_released = |name: &String| {
        node.has_name(name)
            && !changed.has_name(name)
            && !state.nodes().values().any(|other| other.id != node.id && other.has_name(name))
    };
    state.services().values().find_map(|service| {
        let name = names_used_by(state, service).find(is_released)?;
        Some(format!(
            "service {} still uses the name {name} in a constraint or backup target: change it to \
             {} first",
            service.spec.name, node.description.hostname
        ))
    })
}

/// The host names in a service's constraints and backup target.
fn names_used_by(state: &ClusterState, service: &Service) -> impl Iterator<Item = String> {
    let labels = state.backup_labels(service);
    let target = match labels.get(BACKUP_TARGET_LABEL).and_then(|text| BackupTarget::parse(text)) {
        Some(BackupTarget::Volume { node, .. }) => node,
        _ => None,
    };
    let constraints = service.spec.task.placement.constraints.iter();
    let by_name = constraints.filter(|it| it.attribute == "node.hostname");
    by_name.map(|it| it.value.clone()).chain(target)
}

/// What the cluster would lose with a node, each with its remedy.
pub fn reset_obstacles(
    state: &ClusterState,
    node: NodeId,
    voters: &BTreeSet<NodeId>,
    reachable: &BTreeSet<NodeId>,
) -> Vec<String> {
    let mut obstacles = Vec::new();
    let remaining = voters.intersection(reachable).filter(|id| **id != node).count();
    if voters.contains(&node) && remaining <= voters.len() / 2 {
        obstacles.push(match voters.len() {
            1 => "it is the only manager, and holds the cluster's stacks and secrets: promote \
                  another node and demote this one first"
                .to_owned(),
            all => format!(
                "only {remaining} of {all} managers would remain, which is no quorum: bring the \
                 others back, or demote this node first"
            ),
        });
    }
    if !state.supports(Feature::Volumes) {
        obstacles.push("its volumes are unknown: update all nodes first".to_owned());
    }
    let lost = held_by(state, node).filter(|volume| is_only_copy(state, volume, node));
    obstacles.extend(lost.map(|volume| {
        let remedy = match volume.replication {
            Some(_) => "wait until the other copy is in sync",
            None if volume.copy.is_path() => "back it up, then force the reset",
            None => "move or remove it first",
        };
        format!("it has the only current copy of {}: {remedy}", volume.copy.name)
    }));
    obstacles.extend(state.node(node).and_then(|node| lost_name(state, node)));
    obstacles
}

/// A reset forgets the names that the cluster gave a node.
fn lost_name(state: &ClusterState, node: &Node) -> Option<String> {
    let is_lost =
        |name: &str| node.has_name(name) && !node.reported_name().eq_ignore_ascii_case(name);
    let by_disk = state.disks().iter().find_map(|(name, disk)| {
        let (_, host) = disk.node.as_ref()?;
        is_lost(host).then(|| (format!("disk {name}"), host.clone()))
    });
    let by_service = state.services().values().find_map(|service| {
        let name = names_used_by(state, service).find(|name| is_lost(name))?;
        Some((format!("service {}", service.spec.name), name))
    });
    let (user, name) = by_disk.or(by_service)?;
    Some(format!("{user} depends on its name {name}: give it that name again when it rejoins"))
}

pub(crate) fn held_by(state: &ClusterState, node: NodeId) -> impl Iterator<Item = &Volume> {
    let all = state.volumes().all().values().map(|volume| &**volume);
    all.filter(move |volume| volume.nodes().any(|holder| holder == node))
}

pub(crate) fn is_only_copy(state: &ClusterState, volume: &Volume, node: NodeId) -> bool {
    if let Some(replication) = &volume.replication {
        let is_ready = |id| state.member(id).is_some_and(|it| it.status.state == NodeState::Ready);
        let other = replication.peer_of(node);
        return !other.is_some_and(|(id, copy)| copy.is_in_sync && is_ready(id));
    }
    // A directory that was empty at the last report may have been written to since.
    let has_data = !volume.copy.is_empty || !volume.users.is_empty();
    volume.node == node
        && has_data
        && matches!(volume.state, VolumeState::Ready | VolumeState::Adopted)
        && !volume.copy.is_shared
        && !state.volumes().survey().caches.contains(&volume.copy.name)
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{Command, NodeAdmission};

    use super::*;
    use crate::world::{World, admission, id};

    fn card(number: u8, hostname: &str, host: u8) -> NodeAdmission {
        let mut node = admission(number.into());
        node.description.hostname = hostname.to_owned();
        node.description.addresses = vec![([192, 0, 2, host], 7420).into()];
        node
    }

    fn join(world: &mut World, node: NodeAdmission) -> String {
        let id = node.id;
        world.apply(vec![Command::AdmitNamedNode(Box::new(node), String::new())]);
        world.state.hostname(id)
    }

    #[test]
    fn new_nodes_get_unique_names_and_a_reflashed_one_keeps_its_name() {
        let mut world = World::new(1);
        let (long, shortened) = ("a".repeat(63), "a".repeat(61) + "-2");
        for (node, expected) in [
            (card(2, "bramble", 2), "bramble"),
            (card(3, "bramble", 3), "bramble-2"),
            (card(4, "Bramble", 4), "Bramble-3"),
            (card(3, "bramble", 3), "bramble-2"),
            (card(5, "bramble", 3), "bramble-2"),
            (card(6, "<b>\n", 6), "node"),
            (card(7, &long, 7), long.as_str()),
            (card(8, &long, 8), shortened.as_str()),
        ] {
            assert_eq!(join(&mut world, node), expected);
        }
        world.apply(vec![Command::MarkNodeLeft { id: id(2) }]);
        assert_eq!(join(&mut world, card(9, "bramble", 9)), "bramble-4");
    }

    #[test]
    fn a_new_name_lasts_until_the_configured_one_changes() {
        let mut world = World::new(2);
        world.apply(vec![Command::RenameNode(id(2), "attic".to_owned())]);
        assert!(world.state.node(id(2)).unwrap().is_described_by(&admission(2).description));
        for name in ["ATTIC", "pi-2", "", "-a", "a b", "self"] {
            assert!(world.state.check_node_name(id(1), name).is_err(), "{name}");
        }
        for (configured, expected) in [("pi-2", "attic"), ("shed", "shed"), ("pi-2", "pi-2")] {
            let description = card(2, configured, 2).description;
            world.apply(vec![Command::DescribeNode { id: id(2), description }]);
            assert_eq!(world.state.hostname(id(2)), expected);
        }
    }

    #[test]
    fn a_reset_must_leave_a_quorum() {
        let world = World::new(3);
        let first = |count| (1..=count).map(id).collect::<BTreeSet<_>>();
        for (node, voters, reachable, is_refused) in
            [(1, 3, 3, false), (1, 3, 2, true), (1, 1, 1, true), (2, 1, 1, false)]
        {
            let found = reset_obstacles(&world.state, id(node), &first(voters), &first(reachable));
            assert_eq!(found.iter().any(|text| text.contains("manager")), is_refused, "{found:?}");
        }
    }
}
