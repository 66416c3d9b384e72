//! The requests that backups make to the leader and to other nodes.

use std::sync::Arc;

use async_trait::async_trait;
use axum::{
    body::Body,
    extract::Request,
    http::{Method, StatusCode},
};
use bramble_api_types::volume::FinishedBackup;
use bramble_cluster::{
    BackupName, ClusterState, Command, DesiredState, NetworkMap, NodeId, TaskId,
};
use bramble_storage::backup::{
    BackupError, Backups, ClusterAccess, Deposit, LocalTask, ServiceRules, SpoolReader,
    StoredBackup, service_rules,
};
use serde::de::DeserializeOwned;

use crate::{api::Api, error::ApiError, forward, leader, routes::Right, transfers::streamed};

/// The backup operations of the node that serves `api`.
pub fn backups(api: &Arc<Api>) -> Backups {
    Backups { engine: api.engine.clone(), state: Arc::clone(&api.backups), cluster: api.clone() }
}

#[async_trait]
impl ClusterAccess for Api {
    fn node(&self) -> NodeId {
        self.cluster.node
    }

    fn map(&self) -> Arc<NetworkMap> {
        self.board.network_map()
    }

    fn tasks(&self) -> Vec<LocalTask> {
        let tasks = self.containers.list().into_iter().map(|it| LocalTask {
            id: it.id,
            container: it.status.id,
            service: it.task.map(|task| task.service_name.to_string()).unwrap_or_default(),
        });
        tasks.collect()
    }

    async fn rules(&self) -> Result<ServiceRules, BackupError> {
        let node = self.cluster.node;
        let path = format!("/bramble/backups?of={node}");
        ask_leader(self, &path, |state| service_rules(state, node)).await.map_err(unavailable)
    }

    async fn stop_task(&self, id: TaskId) -> Result<(), BackupError> {
        let command = Command::SetDesiredState { id, desired: DesiredState::Shutdown };
        match self.cluster.change(command).await {
            Ok(_) | Err(ApiError::Missing(_)) => Ok(()),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn store(
        &self,
        node: NodeId,
        Deposit { target, name, keep }: Deposit,
        data: SpoolReader,
    ) -> Result<StoredBackup, BackupError> {
        let path = format!("{}&keep={keep}", file_path(&name, &target.to_string()));
        let request = Request::put(path).body(streamed(data)).map_err(unavailable)?;
        let response = forward::to(self, node, request).await.map_err(unavailable)?;
        if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED) {
            return Err(unavailable(format!(
                "the node of {target} runs an older release: update it"
            )));
        }
        let answer = leader::success(response).await.map_err(unavailable)?;
        let FinishedBackup { file, bytes } =
            serde_json::from_slice(&answer).map_err(unavailable)?;
        let name = BackupName::parse(&file).ok_or_else(|| unavailable("invalid response"))?;
        Ok(StoredBackup { name, bytes })
    }
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Invalid(message) => Self::BadRequest(message),
            BackupError::NotFound(message) => Self::Missing(message),
            BackupError::Conflict(message) => Self::Conflict(message),
            BackupError::Unavailable(message) => Self::Unavailable(message),
            BackupError::Failed(message) => Self::Internal(message),
        }
    }
}

/// Asks the leader, or computes the answer on the leader itself. A standalone node gets the default.
pub(super) async fn ask_leader<T: DeserializeOwned + Default>(
    api: &Api,
    path: &str,
    compute: impl FnOnce(&ClusterState) -> T,
) -> Result<T, ApiError> {
    match leader::ask(api, Right::Change, Method::GET, path, Body::empty()).await {
        Ok(Some(body)) => serde_json::from_slice(&body).map_err(|error| ApiError::internal(&error)),
        Ok(None) => Ok(compute(&api.cluster.state())),
        Err(ApiError::Apart | ApiError::Seeking) => Ok(T::default()),
        Err(error) => Err(error),
    }
}

pub(super) fn file_path(name: &BackupName, location: &str) -> String {
    format!("/bramble/backups/files/{name}?location={}", escape(location))
}

pub(super) fn escape(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn unavailable(error: impl ToString) -> BackupError {
    BackupError::Unavailable(error.to_string())
}
