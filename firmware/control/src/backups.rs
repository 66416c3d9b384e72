//! Backups and restores. The `storage` crate does the work; this module connects it to the other nodes.

mod cluster_access;
mod coordinator;
pub mod files;
pub mod framing;
pub mod offsite;
pub mod protection;
pub mod report;
pub mod restore;
pub mod stack;
pub mod stored;

use std::sync::Arc;

use bramble_api_types::volume::FinishedBackup;
use bramble_cluster::{BackupName, BackupTarget, ClusterState};
use bramble_planner::backup::permit_formats;
use bramble_storage::backup::{self, Backups, ServiceRules};
use serde::de::DeserializeOwned;

pub use self::{cluster_access::CONNECTION_ROUTE, coordinator::BARRIER_ROUTE};
use crate::{Control, ControlError, lookup, volumes::catalog::read_from_leader};

/// This node's backup operations and scheduler.
pub fn local(control: &Arc<Control>) -> Backups {
    Backups {
        engine: control.engine.clone(),
        state: Arc::clone(&control.backups),
        cluster: Arc::new(cluster_access::Access(Arc::clone(control))),
    }
}

/// Backs up a volume of this node to its configured target. It continues if the caller is dropped.
pub async fn back_up_now(
    control: &Arc<Control>,
    name: String,
) -> Result<FinishedBackup, ControlError> {
    let backups = local(control);
    let backup = bramble_threads::spawn(async move { backups.back_up_now(&name).await });
    Ok(backup.await.map_err(|error| ControlError::internal(&error))??)
}

/// The backup rules that services set for a node's volumes. `labelled` names those that have a
/// format label.
pub fn rules(
    state: &ClusterState,
    node: &str,
    labelled: &str,
) -> Result<ServiceRules, ControlError> {
    let rules = backup::service_rules(state, lookup::node(state, node)?.id);
    Ok(permit_formats(state, labelled, rules))
}

/// Parses the file name of a backup.
pub fn file_name(file: &str) -> Result<BackupName, ControlError> {
    let invalid = || ControlError::BadRequest(format!("`{file}` is not the file name of a backup"));
    BackupName::parse(file).ok_or_else(invalid)
}

/// Parses a backup location.
pub fn location(text: &str) -> Result<BackupTarget, ControlError> {
    BackupTarget::parse(text).ok_or_else(|| {
        let expected = "expected /DIRECTORY or [NODE/]VOLUME:[DIRECTORY]";
        ControlError::BadRequest(format!("invalid backup location `{text}`: {expected}"))
    })
}

/// [`read_from_leader`], except that a node outside a cluster gets the default.
async fn read_or_default<T: DeserializeOwned + Default>(
    control: &Control,
    path: &str,
    compute: impl FnOnce(&ClusterState) -> T,
) -> Result<T, ControlError> {
    match read_from_leader(control, path, |state| Ok(compute(state))).await {
        Err(ControlError::Standalone | ControlError::Discovering) => Ok(T::default()),
        result => result,
    }
}
