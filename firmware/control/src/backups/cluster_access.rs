//! The requests that backups make to the leader and to other nodes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use bramble_api_types::{escape_component, stack_backup::StackBackupEvent, volume::FinishedBackup};
use bramble_cluster::{
    BACKUP_FORMAT_LABEL, BackupName, BackupTarget, ClusterState, Command, DesiredState, NetworkMap,
    NodeId, ProtectionCommand, TaskId, VolumeId,
};
use bramble_http::Body;
use bramble_planner::backup::{permit_formats, targets};
use bramble_storage::backup::{
    Arrival, BackupError, ClusterAccess, Deposit, LocalTask, ServiceRules, Shrinkage, SpoolReader,
    StoredBackup, service_rules,
};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::{io::copy_bidirectional_with_sizes, net::UnixStream};

use super::{
    BARRIER_ROUTE, read_or_default,
    stack::{self, jobs::CheckShrinkage},
    stored::file_path,
};
use crate::{
    Control, ControlError, leader,
    membership::MembershipState,
    peer::{self, Call, NodeRequest},
    transfers::streamed,
    volumes::catalog::fetch_obstacle,
};

/// How often a node that waits for a stack backup checks that the leader is the same.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(15);
const RELAY_BYTES: usize = 64 << 10;
/// The route that connects a backup process to a target on another node.
pub const CONNECTION_ROUTE: &str = "/bramble/backups/connections";

pub(super) struct Access(pub(super) Arc<Control>);

#[async_trait]
impl ClusterAccess for Access {
    fn node(&self) -> NodeId {
        self.0.cluster.node
    }

    fn map(&self) -> Arc<NetworkMap> {
        self.0.node.network_map()
    }

    fn is_standalone(&self) -> bool {
        matches!(self.0.membership.state(), MembershipState::Standalone)
    }

    fn tasks(&self) -> Vec<LocalTask> {
        let tasks = self.0.containers.list().into_iter().map(|it| LocalTask {
            id: it.id,
            container: it.status.id,
            service: it.task.map(|task| task.service_name.to_string()).unwrap_or_default(),
        });
        tasks.collect()
    }

    async fn check_writable(&self, id: VolumeId, name: &str) -> Result<(), BackupError> {
        let obstacle = fetch_obstacle(&self.0, id, name).await.map_err(unavailable)?;
        obstacle.map_or(Ok(()), |reason| Err(BackupError::Conflict(reason)))
    }

    async fn rules(&self) -> Result<ServiceRules, BackupError> {
        let node = self.0.cluster.node;
        let mut volumes = self.0.engine.volumes().list().await;
        volumes.retain(|volume| volume.labels.contains_key(BACKUP_FORMAT_LABEL));
        let labelled = Vec::from_iter(volumes.into_iter().map(|volume| volume.name)).join(",");
        if self.is_standalone() {
            return Ok(permit_formats(&ClusterState::default(), &labelled, ServiceRules::new()));
        }
        let path = format!("/bramble/backups?of={node}&labelled={}", escape_component(&labelled));
        read_or_default(&self.0, &path, |state| {
            permit_formats(state, &labelled, service_rules(state, node))
        })
        .await
        .map_err(unavailable)
    }

    async fn targets(&self) -> Option<BTreeSet<String>> {
        read_or_default(&self.0, "/bramble/backups/targets", targets).await.ok()
    }

    async fn set_long_pauses(&self, volume: VolumeId, are_long: bool) -> Result<(), BackupError> {
        let command = Command::Protection(ProtectionCommand::SetLongPauses(volume, are_long));
        self.0.cluster.change(command).await.map(drop).map_err(unavailable)
    }

    async fn stop_task(&self, id: TaskId) -> Result<(), BackupError> {
        let command = Command::SetDesiredState { id, desired: DesiredState::Shutdown };
        match self.0.cluster.change(command).await {
            Ok(_) | Err(ControlError::Missing(_)) => Ok(()),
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
        let request =
            Request::put(path).body(peer::stream_body(streamed(data))).map_err(unavailable)?;
        let response = peer::send(&self.0, node, request).await.map_err(unavailable)?;
        if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED) {
            return Err(unavailable(format!(
                "the node of {target} runs an older release: update it"
            )));
        }
        let FinishedBackup { file, bytes, .. } = peer::json(response).await.map_err(unavailable)?;
        let name = BackupName::parse(&file).ok_or_else(|| unavailable("invalid response"))?;
        Ok(StoredBackup { name, bytes })
    }

    async fn check_shrinkage(
        &self,
        node: NodeId,
        target: &BackupTarget,
        series: VolumeId,
        accepts: bool,
    ) -> Result<Option<Shrinkage>, BackupError> {
        let job =
            CheckShrinkage { target: target.to_string(), series: series.to_string(), accepts };
        job.run_on(&self.0, node).await.map_err(unavailable)
    }

    async fn connect_target(
        &self,
        node: NodeId,
        target: &BackupTarget,
        mut engine: UnixStream,
    ) -> Result<(), BackupError> {
        let location = escape_component(&target.to_string());
        let request = Request::post(format!("{CONNECTION_ROUTE}?location={location}"));
        let request =
            request.header(header::UPGRADE, "tcp").body(Body::default()).map_err(unavailable)?;
        let response = peer::send(&self.0, node, request).await.map_err(unavailable)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            peer::success(response).await.map_err(unavailable)?;
            return Err(unavailable("invalid response"));
        }
        let mut remote = TokioIo::new(hyper::upgrade::on(response).await.map_err(unavailable)?);
        let control = Arc::clone(&self.0);
        bramble_threads::spawn(async move {
            // The engine reports the end of the connection.
            tokio::select! {
                _ = copy_bidirectional_with_sizes(&mut engine, &mut remote, RELAY_BYTES, RELAY_BYTES) => {}
                () = peer::gone(&control, node) => {}
            }
        });
        Ok(())
    }

    async fn arrive(&self, coordinator: NodeId, arrival: Arrival) -> Result<bool, BackupError> {
        if coordinator == self.0.cluster.node {
            return arrival.record().await;
        }
        peer::call(&self.0, coordinator, &Call::post(BARRIER_ROUTE, &arrival))
            .await
            .map_err(unavailable)
    }

    async fn back_up_stack(&self, stack: &str, target: &BackupTarget) -> Result<bool, BackupError> {
        match scheduled_backup(&self.0, stack, target).await.map_err(unavailable)? {
            Some(StackBackupEvent::Done(_)) => Ok(true),
            Some(StackBackupEvent::Postponed {}) => Ok(false),
            Some(StackBackupEvent::Error(error)) => Err(unavailable(error)),
            Some(StackBackupEvent::Progress(_)) | None => {
                Err(unavailable("the leader has changed"))
            }
        }
    }
}

/// Runs a scheduled stack backup on the leader, and returns its last event.
async fn scheduled_backup(
    control: &Arc<Control>,
    name: &str,
    target: &BackupTarget,
) -> Result<Option<StackBackupEvent>, ControlError> {
    let to = escape_component(&target.to_string());
    let call = Call::post(
        format!("/bramble/stacks/{}/backups?scheduled=1&to={to}", escape_component(name)),
        &(),
    );
    let Some(response) = leader::forward(control, &call).await? else {
        let mut events =
            stack::start(Arc::clone(control), name.to_owned(), Some(target.clone()), true)?;
        let mut last = None;
        while let Some(event) = events.recv().await {
            last = Some(event);
        }
        return Ok(last);
    };
    let coordinator = (control.cluster.leader)();
    let replaced = async {
        while (control.cluster.leader)() == coordinator {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    };
    let lines = tokio::select! {
        lines = peer::success(response) => lines?,
        () = replaced => return Ok(None),
    };
    Ok(serde_json::Deserializer::from_slice(&lines).into_iter().map_while(Result::ok).last())
}

fn unavailable(error: impl ToString) -> BackupError {
    BackupError::Unavailable(error.to_string())
}
