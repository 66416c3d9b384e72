//! Topics, both ways: what we call something, and what a topic means to us.

use bramble_cluster::{ClusterId, NodeId, ServiceId, VolumeId};

/// Where Home Assistant says that it has started, unless somebody told it otherwise.
pub(crate) const STATUS: &str = "homeassistant/status";
/// The longest name of a thing in a topic of ours, and so where reading one ends.
const LEVELS: usize = 8;

/// What a board says of itself, and what it is told.
pub(crate) fn of_board(node: NodeId, what: &str) -> String {
    format!("bramble/board/{node}/{what}")
}

/// What the leader says of the cluster.
pub(crate) fn of_cluster(cluster: ClusterId, what: &str) -> String {
    format!("bramble/cluster/{cluster}/{what}")
}

/// What the leader says of a member, and what it is told.
pub(crate) fn of_member(cluster: ClusterId, node: NodeId, what: &str) -> String {
    of_cluster(cluster, &format!("board/{node}/{what}"))
}

/// What the leader says of a service, and what it is told.
pub(crate) fn of_service(cluster: ClusterId, service: ServiceId, what: &str) -> String {
    of_cluster(cluster, &format!("service/{service}/{what}"))
}

/// The state of a replicated volume.
pub(crate) fn of_volume(cluster: ClusterId, volume: VolumeId) -> String {
    of_cluster(cluster, &format!("volume/{volume}/state"))
}

/// The device identifier of a replicated volume.
pub(crate) fn volume_device(volume: VolumeId) -> String {
    format!("bramble_volume_{volume}")
}

/// Where Home Assistant looks for a device, unless somebody told it otherwise.
pub(crate) fn discovery(device: &str) -> String {
    format!("homeassistant/device/{device}/config")
}

/// How Home Assistant knows a board.
pub(crate) fn board_device(node: NodeId) -> String {
    format!("bramble_{node}")
}

/// How it knows a cluster.
pub(crate) fn cluster_device(cluster: ClusterId) -> String {
    format!("bramble_cluster_{cluster}")
}

/// How it knows a service.
pub(crate) fn service_device(service: ServiceId) -> String {
    format!("bramble_service_{service}")
}

/// What a message that reaches us is about. Others of the same form are nobody's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    /// Home Assistant has started, or ends.
    HomeAssistant,
    /// Whether a board is there.
    Availability(NodeId),
    /// What a leader says of a member.
    Member(ClusterId, NodeId),
    /// What a leader says of a service.
    Service(ClusterId, ServiceId),
    /// The state of a replicated volume.
    Volume(ClusterId, VolumeId),
    /// A board is to start again.
    Reboot(NodeId),
    /// Whether a member is to take tasks.
    TakeTasks(ClusterId, NodeId),
    /// Whether updates go ahead.
    Updates(ClusterId),
    /// How many replicas a service is to have.
    Replicas(ClusterId, ServiceId),
    /// A service's tasks are to start anew.
    Restart(ClusterId, ServiceId),
    /// A service is to get the image that is offered.
    UpdateImage(ClusterId, ServiceId),
    /// A board is to get the system that is offered.
    UpdateSystem(ClusterId, NodeId),
}

impl Subject {
    /// The cluster whose leader it concerns; `None` if it concerns somebody else.
    pub(crate) fn cluster(self) -> Option<ClusterId> {
        match self {
            Self::HomeAssistant | Self::Availability(_) | Self::Reboot(_) => None,
            Self::Member(cluster, _)
            | Self::Service(cluster, _)
            | Self::Volume(cluster, _)
            | Self::TakeTasks(cluster, _)
            | Self::Updates(cluster)
            | Self::Replicas(cluster, _)
            | Self::UpdateImage(cluster, _)
            | Self::UpdateSystem(cluster, _)
            | Self::Restart(cluster, _) => Some(cluster),
        }
    }

    /// What a topic means; `None` if we know no such topic.
    pub(crate) fn of(topic: &str) -> Option<Self> {
        let levels: Vec<&str> = topic.splitn(LEVELS, '/').collect();
        Some(match levels.as_slice() {
            ["homeassistant", "status"] => Self::HomeAssistant,
            ["bramble", "board", node, what @ ..] => {
                let node = node.parse().ok()?;
                match what {
                    ["availability"] => Self::Availability(node),
                    ["set", "reboot"] => Self::Reboot(node),
                    _ => return None,
                }
            }
            ["bramble", "cluster", cluster, "volume", volume, "state"] => {
                Self::Volume(cluster.parse().ok()?, volume.parse().ok()?)
            }
            ["bramble", "cluster", cluster, "set", "updates"] => {
                Self::Updates(cluster.parse().ok()?)
            }
            ["bramble", "cluster", cluster, "board", node, what @ ..] => {
                let (cluster, node) = (cluster.parse().ok()?, node.parse().ok()?);
                match what {
                    ["state"] => Self::Member(cluster, node),
                    ["set", "tasks"] => Self::TakeTasks(cluster, node),
                    ["set", "update"] => Self::UpdateSystem(cluster, node),
                    _ => return None,
                }
            }
            ["bramble", "cluster", cluster, "service", service, what @ ..] => {
                let (cluster, service) = (cluster.parse().ok()?, service.parse().ok()?);
                match what {
                    ["state"] => Self::Service(cluster, service),
                    ["set", "replicas"] => Self::Replicas(cluster, service),
                    ["set", "restart"] => Self::Restart(cluster, service),
                    ["set", "update"] => Self::UpdateImage(cluster, service),
                    _ => return None,
                }
            }
            _ => return None,
        })
    }
}

/// What a board asks the broker for.
pub(crate) fn for_board(node: NodeId, is_commanded: bool) -> Vec<String> {
    let mut filters = vec![STATUS.to_owned(), of_board(node, "availability")];
    if is_commanded {
        filters.push(of_board(node, "set/reboot"));
    }
    filters
}

/// What the leader asks for besides. What the broker kept of earlier leaders is among it, so that nothing
/// is left of what has gone meanwhile.
pub(crate) fn for_leader(cluster: ClusterId, is_commanded: bool) -> Vec<String> {
    let mut filters = vec!["bramble/board/+/availability".to_owned()];
    filters.extend(
        ["board/+/state", "service/+/state", "volume/+/state"]
            .map(|what| of_cluster(cluster, what)),
    );
    if is_commanded {
        let commands = [
            "set/updates",
            "board/+/set/tasks",
            "service/+/set/replicas",
            "service/+/set/restart",
            "board/+/set/update",
            "service/+/set/update",
        ];
        filters.extend(commands.map(|what| of_cluster(cluster, what)));
    }
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_mean_what_they_were_made_for_and_others_mean_nothing() {
        let (cluster, node) = (ClusterId::from_random(1), NodeId::from_random(2));
        let service = ServiceId::from_random(3);
        for (topic, subject) in [
            (STATUS.to_owned(), Subject::HomeAssistant),
            (of_board(node, "availability"), Subject::Availability(node)),
            (of_board(node, "set/reboot"), Subject::Reboot(node)),
            (of_member(cluster, node, "state"), Subject::Member(cluster, node)),
            (of_member(cluster, node, "set/tasks"), Subject::TakeTasks(cluster, node)),
            (of_cluster(cluster, "set/updates"), Subject::Updates(cluster)),
            (of_service(cluster, service, "state"), Subject::Service(cluster, service)),
            (of_service(cluster, service, "set/replicas"), Subject::Replicas(cluster, service)),
            (of_service(cluster, service, "set/restart"), Subject::Restart(cluster, service)),
        ] {
            assert_eq!(Subject::of(&topic), Some(subject), "{topic}");
            for other in [
                format!("{topic}/"),
                format!("/{topic}"),
                format!("{topic}/x"),
                topic.to_uppercase(),
            ] {
                assert_eq!(Subject::of(&other), None, "{other}");
            }
        }
        for other in ["", "bramble", "bramble/board/x/availability", &of_board(node, "state")] {
            assert_eq!(Subject::of(other), None, "{other}");
        }
    }
}
