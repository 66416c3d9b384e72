//! What labels of services say of backups. Only the leader knows them all.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, extract::State};
use bramble_cluster::{BACKUP_LABEL, ClusterState, Labels, NodeId, TIME_ZONE_LABEL};
use bramble_containers::Volume;
use serde::{Deserialize, Serialize};

use crate::{
    api::Api,
    error::ApiError,
    lookup,
    parameters::{Parameters, parameter},
};
use bramble_manager::volumes::is_needed;

/// The labels of services that have volumes on a board, by the volumes' names; those about backups alone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::volumes) struct Rules(BTreeMap<String, Labels>);

/// Where the leader tells them.
pub(super) fn path(node: NodeId) -> String {
    format!("/bramble/backups?of={node}")
}

/// `GET /bramble/backups?of=NODE`
pub(in crate::volumes) async fn tell(
    State(api): State<Arc<Api>>,
    parameters: Parameters,
) -> Result<Json<Rules>, ApiError> {
    let state = api.cluster.state();
    let node = lookup::node(&state, parameter(&parameters, "of").unwrap_or_default())?;
    Ok(Json(of_services(&state, node.id)))
}

pub(super) fn of_services(state: &ClusterState, node: NodeId) -> Rules {
    let mut rules = Rules::default();
    for service in state.services().values() {
        let spec = &service.spec;
        let is_here = spec.mode.is_global()
            || service.volumes.values().any(|place| place.node == node)
            || state
                .volumes()
                .on_node(node)
                .any(|it| it.users.iter().any(|user| user.service == spec.name));
        if !is_here || !spec.labels.contains_key(BACKUP_LABEL) {
            continue;
        }
        let is_about = |name: &str| name.starts_with(BACKUP_LABEL) || name == TIME_ZONE_LABEL;
        let labels = spec.labels.iter().filter(|(name, _)| is_about(name));
        let labels: Labels = labels.map(|(name, value)| (name.clone(), value.clone())).collect();
        let volumes = spec.task.local_volumes().map(|name| (name.to_owned(), labels.clone()));
        rules.0.extend(volumes);
    }
    rules
}

impl Rules {
    /// What holds for a volume. What is said of itself counts more than what its services say.
    pub(super) fn labels(&self, volume: &Volume) -> Labels {
        let meant = self
            .0
            .iter()
            .find(|(written, _)| is_needed(&[String::clone(written)].into(), &volume.name));
        let mut labels = meant.map(|(_, labels)| labels.clone()).unwrap_or_default();
        labels.extend(volume.labels.clone());
        labels
    }
}
