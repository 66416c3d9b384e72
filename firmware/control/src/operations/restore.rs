//! Starts a restore. Runs on the leader.

use bramble_api_types::operation::{OperationStatus, VolumeRestore, VolumesRestore};
pub use bramble_cluster::operation::{BackupForm, RestoreSource};
use bramble_cluster::{
    ClusterState, Digest, Feature, NodeId, OffsiteRepository, StackDeployment, VolumeId,
    operation::Restore,
};
pub use bramble_planner::operation::VolumeToRestore;
use bramble_planner::operation::{Destination, RestorePlanner, applications};
use bramble_planner::volumes::with_tracking;

use crate::{Control, ControlError, backups, peer};

/// The route of [`start_volumes`].
pub const ROUTE: &str = "/bramble/restores";

/// A request to restore volumes.
#[derive(Debug, Default)]
pub struct RestoreRequest {
    /// The volumes. Those of one application are switched together.
    pub volumes: Vec<VolumeToRestore>,
    /// A deployment that takes effect with all of them.
    pub deployment: Option<StackDeployment>,
    /// The images that this node has imported for it.
    pub imported: Vec<Digest>,
    /// The repository of the off-site sources.
    pub repository: Option<OffsiteRepository>,
    /// The node for new volumes; `None` chooses one.
    pub node: Option<NodeId>,
    /// Whether available data may be replaced, and its containers stopped.
    pub may_stop: bool,
    /// Whether dumps are loaded into empty volumes.
    pub starts_empty: bool,
    /// The ID that the client chose for the operation.
    pub id: Option<String>,
    /// Messages to store with the operation.
    pub notes: Vec<String>,
}

/// Plans a restore and starts it. A refusal changes nothing.
pub async fn start(
    control: &Control,
    request: RestoreRequest,
) -> Result<OperationStatus, ControlError> {
    let RestoreRequest {
        volumes,
        deployment,
        imported,
        repository,
        node,
        may_stop,
        starts_empty,
        id,
        notes,
    } = request;
    let mut state = ClusterState::clone(&control.cluster.state());
    volumes.iter().try_for_each(|volume| state.check_volume_unlocked(&volume.name))?;
    let groups = match &deployment {
        Some(deployment) => {
            state = with_tracking(state.after_deployment(deployment).map_err(|refusal| refusal.2)?);
            vec![volumes]
        }
        None if volumes.is_empty() => {
            return Err(ControlError::BadRequest("name the volumes to restore".to_owned()));
        }
        None => applications(&state, volumes),
    };
    let (deployment, repository) = (deployment.map(Box::new), repository.map(Box::new));
    let imported = imported.into_iter().map(|image| (image, control.cluster.node)).collect();
    let work =
        Restore { deployment, imported, repository, may_stop, starts_empty, ..Restore::default() };
    let mut planner = RestorePlanner::new(&state, node);
    let operations: Result<Vec<_>, _> =
        groups.iter().map(|group| planner.plan(group, work.clone())).collect();
    let mut operations = operations.map_err(ControlError::Conflict)?;
    if let Some(first) = operations.first_mut() {
        first.progress.splice(..0, notes);
    }
    super::start(control, super::id_or_new(id.as_deref())?, operations).await
}

/// [`start`] for volumes that the cluster knows. Status 501 means that a node must be updated first.
pub async fn start_volumes(
    control: &Control,
    request: VolumesRestore,
) -> Result<OperationStatus, ControlError> {
    let state = control.cluster.state();
    state
        .require(Feature::Operations)
        .map_err(|error| ControlError::Unsupported(error.to_string()))?;
    let volumes = request.volumes.into_iter().map(|volume| wanted(&state, volume));
    let request = RestoreRequest {
        volumes: volumes.collect::<Result<_, _>>()?,
        node: request.node.map(|name| peer::find_node(control, &name)).transpose()?,
        may_stop: request.stop,
        starts_empty: request.empty,
        id: request.operation,
        ..RestoreRequest::default()
    };
    start(control, request).await
}

fn wanted(state: &ClusterState, volume: VolumeRestore) -> Result<VolumeToRestore, ControlError> {
    let VolumeRestore { id, overwrite, backup: file, location, holder, dump } = volume;
    let id = id.parse::<VolumeId>().map_err(|error| ControlError::invalid(&error))?;
    let known = state.volumes().get(id);
    let known =
        known.ok_or_else(|| ControlError::Conflict(format!("no volume has the ID {id}")))?;
    let source = if file.is_empty() {
        RestoreSource::Uploaded { is_dump: dump }
    } else {
        backups::file_name(&file).and_then(|_| backups::location(&location))?;
        let holder = holder.parse::<NodeId>().map_err(|error| ControlError::invalid(&error))?;
        RestoreSource::Stored { file, location, holder }
    };
    let destination =
        if overwrite { Destination::Existing(id) } else { Destination::Successor(id) };
    Ok(VolumeToRestore {
        name: known.copy.name.clone(),
        source,
        destination,
        ..VolumeToRestore::default()
    })
}
