//! Builds and parses topic names.

use bramble_cluster::{ClusterId, NodeId, ServiceId, VolumeId};

/// The default topic of Home Assistant's birth message.
pub(crate) const STATUS: &str = "homeassistant/status";
/// The maximum number of topic levels that are parsed.
const LEVELS: usize = 8;

/// A node's own state or command topic.
pub(crate) fn of_node(node: NodeId, suffix: &str) -> String {
    format!("bramble/board/{node}/{suffix}")
}

/// A cluster topic, which the leader serves.
pub(crate) fn of_cluster(cluster: ClusterId, suffix: &str) -> String {
    format!("bramble/cluster/{cluster}/{suffix}")
}

/// The leader's state or command topic for a node.
pub(crate) fn of_member(cluster: ClusterId, node: NodeId, suffix: &str) -> String {
    of_cluster(cluster, &format!("board/{node}/{suffix}"))
}

/// The leader's state or command topic for a service.
pub(crate) fn of_service(cluster: ClusterId, service: ServiceId, suffix: &str) -> String {
    of_cluster(cluster, &format!("service/{service}/{suffix}"))
}

/// The state of a replicated volume.
pub(crate) fn of_volume(cluster: ClusterId, volume: VolumeId) -> String {
    of_cluster(cluster, &format!("volume/{volume}/state"))
}

/// The device identifier of a replicated volume.
pub(crate) fn volume_device(volume: VolumeId) -> String {
    format!("bramble_volume_{volume}")
}

/// A device's discovery topic, under Home Assistant's default prefix.
pub(crate) fn discovery(device: &str) -> String {
    format!("homeassistant/device/{device}/config")
}

/// The device identifier of a node.
pub(crate) fn node_device(node: NodeId) -> String {
    format!("bramble_{node}")
}

/// The device identifier of a cluster.
pub(crate) fn cluster_device(cluster: ClusterId) -> String {
    format!("bramble_cluster_{cluster}")
}

/// The device identifier of a service.
pub(crate) fn service_device(service: ServiceId) -> String {
    format!("bramble_service_{service}")
}

/// The parsed topic of an incoming message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    /// Home Assistant has started or is stopping.
    HomeAssistant,
    /// A node's availability.
    Availability(NodeId),
    /// The leader's view of a node.
    Member(ClusterId, NodeId),
    /// The state of a service.
    Service(ClusterId, ServiceId),
    /// The state of a replicated volume.
    Volume(ClusterId, VolumeId),
    /// Reboots a node.
    Reboot(NodeId),
    /// Activates or drains a node.
    TakeTasks(ClusterId, NodeId),
    /// Holds or resumes updates.
    Updates(ClusterId),
    /// Scales a service.
    Replicas(ClusterId, ServiceId),
    /// Restarts a service's tasks.
    Restart(ClusterId, ServiceId),
    /// Updates a service to the offered image.
    UpdateImage(ClusterId, ServiceId),
    /// Updates a node to the offered OS.
    UpdateSystem(ClusterId, NodeId),
}

impl Subject {
    /// The cluster whose leader handles this topic; `None` if it is not a cluster topic.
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

    /// Parses a topic; `None` if it is unknown.
    pub(crate) fn of(topic: &str) -> Option<Self> {
        let levels: Vec<&str> = topic.splitn(LEVELS, '/').collect();
        Some(match levels.as_slice() {
            ["homeassistant", "status"] => Self::HomeAssistant,
            ["bramble", "board", node, suffix @ ..] => {
                let node = node.parse().ok()?;
                match suffix {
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
            ["bramble", "cluster", cluster, "board", node, suffix @ ..] => {
                let (cluster, node) = (cluster.parse().ok()?, node.parse().ok()?);
                match suffix {
                    ["state"] => Self::Member(cluster, node),
                    ["set", "tasks"] => Self::TakeTasks(cluster, node),
                    ["set", "update"] => Self::UpdateSystem(cluster, node),
                    _ => return None,
                }
            }
            ["bramble", "cluster", cluster, "service", service, suffix @ ..] => {
                let (cluster, service) = (cluster.parse().ok()?, service.parse().ok()?);
                match suffix {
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

/// The subscriptions of every node.
pub(crate) fn for_node(node: NodeId, accepts_commands: bool) -> Vec<String> {
    let mut filters = vec![STATUS.to_owned(), of_node(node, "availability")];
    if accepts_commands {
        filters.push(of_node(node, "set/reboot"));
    }
    filters
}

/// The leader's additional subscriptions. They cover earlier leaders' retained topics, so that
/// stale ones can be cleared.
pub(crate) fn for_leader(cluster: ClusterId, accepts_commands: bool) -> Vec<String> {
    let mut filters = vec!["bramble/board/+/availability".to_owned()];
    filters.extend(
        ["board/+/state", "service/+/state", "volume/+/state"]
            .map(|suffix| of_cluster(cluster, suffix)),
    );
    if accepts_commands {
        let commands = [
            "set/updates",
            "board/+/set/tasks",
            "service/+/set/replicas",
            "service/+/set/restart",
            "board/+/set/update",
            "service/+/set/update",
        ];
        filters.extend(commands.map(|suffix| of_cluster(cluster, suffix)));
    }
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_round_trip_and_unknown_ones_are_ignored() {
        let (cluster, node) = (ClusterId::from_random(1), NodeId::from_random(2));
        let service = ServiceId::from_random(3);
        for (topic, subject) in [
            (STATUS.to_owned(), Subject::HomeAssistant),
            (of_node(node, "availability"), Subject::Availability(node)),
            (of_node(node, "set/reboot"), Subject::Reboot(node)),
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
        for other in ["", "bramble", "bramble/board/x/availability", &of_node(node, "state")] {
            assert_eq!(Subject::of(other), None, "{other}");
        }
    }
}
