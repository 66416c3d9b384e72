//! The record from which a node starts its pinned tasks when it boots without a quorum.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AssignedSecretOrConfig, AssignedTask, NetworkMap, SecretOrConfigRevision, ServiceId};

/// The contents of a node's cold start file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdStartRecord {
    /// One task for each pinned slot. If two have the same address, the first owns it.
    pub tasks: Vec<SavedTask>,
    /// The nodes, and the networks and endpoints of these tasks.
    pub map: NetworkMap,
}

/// A task with everything that it needs to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTask {
    /// The task, without its status and registry credentials.
    pub task: AssignedTask,
    /// For a sidecar: the service whose network namespace it joins.
    pub owner: Option<ServiceId>,
    /// Its secrets and configs.
    #[serde(rename = "documents")]
    pub secrets_and_configs: BTreeMap<SecretOrConfigRevision, AssignedSecretOrConfig>,
}
