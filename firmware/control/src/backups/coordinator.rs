//! Runs the jobs of one application on all its nodes, so that they capture the same moment.

use bramble_cluster::{ClusterState, NodeId, VolumeId};
use bramble_planner::backup::{Group, is_readable};
use bramble_storage::backup::{Barrier, Participant};
use futures_util::future::try_join_all;

use crate::{Control, ControlError};

/// The route at which nodes report their steps.
pub const BARRIER_ROUTE: &str = "/bramble/backups/barrier";

/// Starts `job` with the volume IDs of each node. The first failure cancels all, and so does a change
/// to the application between `planned` and the captured moment.
pub(super) async fn capture<T, F: Future<Output = Result<T, ControlError>>>(
    control: &Control,
    planned: &ClusterState,
    group: &Group<'_>,
    job: impl Fn(NodeId, Vec<String>, Participant) -> F,
) -> Result<Vec<T>, ControlError> {
    require_readable(planned, group)?;
    let nodes = group.by_node();
    let (barrier, mut jobs) = (&Barrier::new(nodes.len())?, Vec::new());
    for (rank, (node, volumes)) in nodes.into_iter().enumerate() {
        let volumes = volumes.iter().map(ToString::to_string).collect();
        let running = job(node, volumes, barrier.participant(control.cluster.node, rank));
        jobs.push(async move { running.await.inspect(|_| barrier.finish(rank)) });
    }
    let mut states = control.cluster.states.clone();
    let undisturbed = async {
        tokio::select! {
            biased;
            _ = states.wait_for(|state| group.is_locked(state) || !group.is_unchanged(planned, state)) => {
                let message = "the application is being deployed, moved, converted or restored";
                Err(ControlError::Conflict(message.to_owned()))
            }
            () = barrier.passed() => Ok(()),
        }
    };
    Ok(tokio::try_join!(undisturbed, try_join_all(jobs))?.1)
}

pub(super) fn require_readable(
    state: &ClusterState,
    group: &Group<'_>,
) -> Result<(), ControlError> {
    group.volumes.iter().find(|volume| !is_readable(state, volume)).map_or(Ok(()), |volume| {
        let (name, host) = (&volume.copy.name, &volume.hostname);
        Err(ControlError::Unavailable(format!("volume {name} on {host} is unavailable")))
    })
}

pub(super) fn parse_ids(volumes: &[String]) -> Result<Vec<VolumeId>, ControlError> {
    let ids = volumes.iter().map(|id| id.parse::<VolumeId>());
    ids.collect::<Result<_, _>>().map_err(|error| ControlError::invalid(&error))
}
