//! The leader's retained messages for the cluster, its nodes and its services.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::live::Problem;
use bramble_cluster::{Cluster, ClusterState, NodeId, NodeState, Role};

use crate::{
    discovery,
    events::node_name,
    offers::Offers,
    report::{cluster_state, member_state, service_state},
    topics::{
        Subject, cluster_device, discovery as discovered, node_device, of_cluster, of_member,
        of_node, of_service, service_device,
    },
};

/// Payloads by their topics.
pub(crate) type RetainedMessages = BTreeMap<String, Vec<u8>>;

/// All retained messages that the leader, `leader`, publishes.
pub(crate) fn retained(
    cluster: &Cluster,
    state: &ClusterState,
    leader: NodeId,
    accepts_commands: bool,
    offers: &Offers,
    problems: &[Problem],
) -> RetainedMessages {
    let id = cluster.id;
    let managers = managers(state, leader);
    let mut messages = vec![
        (of_cluster(id, "state"), cluster_state(state, &node_name(state, Some(leader)), problems)),
        (discovered(&cluster_device(id)), discovery::cluster(id, &managers, accepts_commands)),
    ];
    for node in state.task_nodes() {
        messages
            .push((of_member(id, node.id, "state"), member_state(state, node, offers, problems)));
    }
    for service in state.services().values() {
        let device = discovery::service(id, &managers, service, offers, accepts_commands);
        messages.push((
            of_service(id, service.id, "state"),
            service_state(state, service, offers, problems),
        ));
        messages.push((discovered(&service_device(service.id)), device));
    }
    let texts = messages.into_iter().map(|(topic, value)| (topic, value.to_string().into_bytes()));
    texts.chain(offline_topics(state, leader).map(|topic| (topic, b"offline".to_vec()))).collect()
}

/// The availability topics of down nodes. They cannot publish, and their last will comes late.
fn offline_topics(state: &ClusterState, leader: NodeId) -> impl Iterator<Item = String> {
    let nodes = state.task_nodes();
    let lost = nodes.filter(move |node| node.status.state == NodeState::Down && node.id != leader);
    lost.map(|node| of_node(node.id, "availability"))
}

/// The nodes that can become leader and publish the cluster topics.
pub(crate) fn managers(state: &ClusterState, leader: NodeId) -> BTreeSet<NodeId> {
    let managers = state.task_nodes().filter(|node| node.role == Role::Manager);
    managers.map(|node| node.id).chain([leader]).collect()
}

/// The topics to clear if the retained `topic` belongs to a removed object.
pub(crate) fn stale_topics(cluster: &Cluster, state: &ClusterState, topic: &str) -> Vec<String> {
    match Subject::of(topic) {
        Some(Subject::Service(id, service)) if id == cluster.id => {
            let is_removed = state.service(service).is_none();
            let topics = [topic.to_owned(), discovered(&service_device(service))];
            if is_removed { topics.into() } else { Vec::new() }
        }
        Some(Subject::Member(id, node)) if id == cluster.id && state.node(node).is_none() => {
            let mut topics = node_topics(node);
            topics.push(topic.to_owned());
            topics
        }
        // Nodes of other clusters may use the same broker.
        Some(Subject::Availability(node)) if state.removed_nodes().contains_key(&node) => {
            node_topics(node)
        }
        _ => Vec::new(),
    }
}

/// A node's own retained topics.
pub(crate) fn node_topics(node: NodeId) -> Vec<String> {
    vec![of_node(node, "availability"), of_node(node, "state"), discovered(&node_device(node))]
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{ClusterId, Command};
    use serde_json::Value;

    use super::*;
    use crate::sample::{CLUSTER, applied, lost_node, node, sample_state, service};

    fn published(state: &ClusterState) -> BTreeMap<String, String> {
        let problems = bramble_control::health::problems(state, Default::default());
        let messages =
            retained(state.cluster().unwrap(), state, node(1), true, &Offers::default(), &problems);
        messages
            .into_iter()
            .map(|(topic, text)| (topic, String::from_utf8(text).unwrap()))
            .collect()
    }

    #[test]
    fn a_services_entities_read_the_leaders_state_topic() {
        let published = published(&sample_state());
        let read = |topic: &str| serde_json::from_str::<Value>(&published[topic]).unwrap();
        let topic = of_service(CLUSTER, service(), "state");
        let device = read(&discovered(&service_device(service())));
        assert_eq!(device["state_topic"], topic);
        assert_eq!(device["device"]["name"], "web");
        assert_eq!(device["device"]["via_device"], cluster_device(CLUSTER));
        let scale = &device["components"][format!("{}_scale", service_device(service()))];
        assert_eq!(scale["command_topic"], of_service(CLUSTER, service(), "set/replicas"));
        let state = read(&topic);
        assert_eq!((&state["state"], &state["replicas"]), (&"down".into(), &2.into()));
        assert_eq!(state["problems"][0], "web has 0 of 2 tasks running");
        let sensor = &device["components"][format!("{}_problems", service_device(service()))];
        assert_eq!(sensor["device_class"], "problem");
    }

    #[test]
    fn the_leader_publishes_offline_for_down_nodes() {
        let lost = published(&applied(sample_state(), lost_node(2)));
        assert_eq!(lost[&of_node(node(2), "availability")], "offline");
        assert!(!published(&sample_state()).contains_key(&of_node(node(2), "availability")));
    }

    #[test]
    fn retained_topics_of_removed_objects_are_cleared() {
        let mut state = sample_state();
        let topics: Vec<String> =
            published(&state).into_keys().chain(node_topics(node(2))).collect();
        let stale = |state: &ClusterState| -> BTreeSet<String> {
            let cluster = state.cluster().unwrap();
            topics.iter().flat_map(|topic| stale_topics(cluster, state, topic)).collect()
        };
        assert!(stale(&state).is_empty());
        state = applied(state, Command::RemoveService { id: service() });
        state = applied(state, Command::RemoveNode { id: node(2), is_forced: true });
        let mut expected: BTreeSet<String> = node_topics(node(2)).into_iter().collect();
        expected.insert(of_member(CLUSTER, node(2), "state"));
        expected.insert(of_service(CLUSTER, service(), "state"));
        expected.insert(discovered(&service_device(service())));
        assert_eq!(stale(&state), expected);
        // Another cluster's service, and a node that was never a member.
        let others = of_service(ClusterId::from_random(77), service(), "state");
        assert!(stale_topics(state.cluster().unwrap(), &state, &others).is_empty());
        assert!(
            stale_topics(state.cluster().unwrap(), &state, &of_node(node(9), "availability"))
                .is_empty()
        );
    }
}
