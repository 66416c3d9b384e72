//! The leader's topics for replicated volumes, and the polling of their resync progress.

use std::time::Duration;

use bramble_api_types::live::Problem;
use bramble_cluster::{ClusterId, ClusterState, NodeId, Volume};
use bramble_control::{
    Control, ControlError,
    volumes::status::{self, Observations},
};
use tokio::sync::watch;

use crate::{
    discovery,
    leader::{RetainedMessages, managers},
    report::volume_state,
    topics::{self, Subject, of_volume, volume_device},
};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Polls the nodes of volumes that lack redundancy. A healthy cluster causes no requests.
pub(crate) async fn poll(
    control: &Control,
    observed: &watch::Sender<Observations>,
) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        let state = states.borrow_and_update().clone();
        let behind: Vec<&Volume> =
            published(&state).filter(|it| state.redundancy_gap(it).is_some()).collect();
        if behind.is_empty() {
            observed.send_if_modified(|it| !std::mem::take(it).is_empty());
            states.changed().await?;
        } else {
            observed.send_replace(status::observe(control, &state, &behind).await);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The state and the discovery message of each volume.
pub(crate) fn retained(
    cluster: ClusterId,
    state: &ClusterState,
    leader: NodeId,
    observed: &Observations,
    problems: &[Problem],
) -> RetainedMessages {
    let managers = managers(state, leader);
    let messages = published(state).flat_map(|volume| {
        [
            (
                of_volume(cluster, volume.copy.id),
                volume_state(&status::describe(state, volume, observed), problems),
            ),
            (
                topics::discovery(&volume_device(volume.copy.id)),
                discovery::volume(cluster, &managers, volume),
            ),
        ]
    });
    messages.map(|(topic, value)| (topic, value.to_string().into_bytes())).collect()
}

/// The topics to clear if the broker retains `topic` for a volume that is no longer replicated.
pub(crate) fn stale_topics(cluster: ClusterId, state: &ClusterState, topic: &str) -> Vec<String> {
    match Subject::of(topic) {
        Some(Subject::Volume(owner, id))
            if owner == cluster && published(state).all(|it| it.copy.id != id) =>
        {
            vec![topic.to_owned(), topics::discovery(&volume_device(id))]
        }
        _ => Vec::new(),
    }
}

fn published(state: &ClusterState) -> impl Iterator<Item = &Volume> {
    state.volumes().replicated().map(|(volume, _)| volume).filter(|it| !it.is_superseded)
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{
        Command, CopyId, NodeState, REPLICATION_AVAILABLE, REPLICATION_LABEL, ReplicationCommand,
        ReplicationSecret, ReplicationStep as Step, Timestamp, Version, VolumeCommand, VolumeCopy,
        VolumeId, VolumeReport, format::SchemaCapabilities,
    };
    use bramble_control::{health::problems, volumes::status::MirrorStatus};
    use serde_json::{Value, json};

    use super::*;
    use crate::sample::{CLUSTER, admission, applied, node, sample_state};

    const VOLUME: VolumeId = VolumeId::from_random(5);
    const FIRST: CopyId = CopyId::from_random(1);

    fn step(state: ClusterState, step: Step) -> ClusterState {
        let epoch = state.volumes().replicated().next().unwrap().1.epoch;
        applied(state, Command::Volume(step.at(VOLUME, epoch)))
    }

    fn syncing() -> ClusterState {
        let (mut commands, version, size) = (Vec::new(), Version(0), 1 << 30);
        for mut node in [1, 2].map(admission) {
            node.description.capabilities = SchemaCapabilities::own().clone();
            node.description
                .engine_labels
                .insert(REPLICATION_LABEL.into(), REPLICATION_AVAILABLE.into());
            let ready = Command::SetNodeState {
                id: node.id,
                version,
                state: NodeState::Ready,
                message: String::new(),
            };
            commands.extend([Command::AdmitNode(Box::new(node)), ready]);
        }
        let copies = vec![VolumeCopy { id: VOLUME, name: "db".into(), ..VolumeCopy::default() }];
        commands.push(Command::Volume(VolumeCommand::Report(VolumeReport {
            node: node(1),
            copies,
            ..VolumeReport::default()
        })));
        commands.push(ReplicationCommand::Enable { id: VOLUME, version, size }.into());
        let steps = [
            Step::Convert,
            Step::Imported { copy: FIRST, secret: ReplicationSecret::default() },
            Step::Claim(FIRST),
            Step::Mounted(FIRST),
            Step::Place(node(2)),
            Step::Register { node: node(2), copy: CopyId::from_random(2), size },
        ];
        steps.into_iter().fold(commands.into_iter().fold(sample_state(), applied), step)
    }

    /// The value of each entity of the volume's device, by entity name.
    fn entities(state: &ClusterState) -> Value {
        let observed = [(
            (VOLUME, node(1)),
            MirrorStatus { resync_percent: Some(42), ..MirrorStatus::default() },
        )]
        .into();
        let all =
            retained(CLUSTER, state, node(1), &observed, &problems(state, Timestamp::default()));
        let read = |topic: &str| serde_json::from_slice::<Value>(&all[topic]).unwrap();
        let device = read(&topics::discovery(&volume_device(VOLUME)));
        let payload = read(device["state_topic"].as_str().unwrap());
        device["components"]
            .as_object()
            .unwrap()
            .values()
            .map(|entity| {
                let (_, key) =
                    entity["value_template"].as_str().unwrap().split_once("value_json.").unwrap();
                let value = payload[key.split(' ').next().unwrap()].clone();
                assert!(
                    entity["options"].as_array().is_none_or(|options| options.contains(&value))
                );
                (entity["name"].as_str().unwrap(), value)
            })
            .collect()
    }

    #[test]
    fn a_replicated_volume_is_a_device_with_its_state_and_progress() {
        assert_eq!(
            entities(&syncing()),
            json!({"State": "syncing", "Sync": 42, "Copies in sync": 1, "Primary": "pi-1", "Problems": true})
        );
        assert_eq!(
            entities(&step(syncing(), Step::Add(FIRST))),
            json!({"State": "healthy", "Sync": 100, "Copies in sync": 2, "Primary": "pi-1", "Problems": false})
        );
    }

    #[test]
    fn the_topics_of_a_removed_volume_are_cleared() {
        let (state, topic) = (syncing(), of_volume(CLUSTER, VOLUME));
        assert!(stale_topics(CLUSTER, &state, &topic).is_empty());
        assert!(stale_topics(ClusterId::from_random(77), &sample_state(), &topic).is_empty());
        let all = retained(CLUSTER, &state, node(1), &Observations::new(), &[]);
        assert_eq!(stale_topics(CLUSTER, &sample_state(), &topic), Vec::from_iter(all.into_keys()));
    }
}
