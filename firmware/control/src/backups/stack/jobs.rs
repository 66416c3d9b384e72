//! The work that the leader gives to the nodes of a stack's volumes and of its target.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{BackupTarget, NodeId, Retention, VolumeId};
use bramble_storage::backup::{Inventory, Participant, Shrinkage, StackFile, StoredVolume};
use hyper::{Request, StatusCode};
use serde::{Deserialize, Serialize};

use super::{
    encryption::{current_key, encrypt_manifest},
    stored::{Header, file_path, hostname},
};
use crate::{
    Control, ControlError,
    backups::{coordinator::parse_ids, local, location},
    peer::{self, NodeRequest},
    transfers::{Chunks, reader},
};

/// Opens a target for writing, and lists it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepare {
    pub(super) target: String,
}

/// Backs up volumes, and returns their files by volume ID. Cancelling it resumes the containers.
#[derive(Debug, Serialize, Deserialize)]
pub struct Capture {
    pub(super) target: String,
    pub(super) volumes: Vec<String>,
    pub(super) participant: Participant,
}

/// Notifies a node's scheduler of a complete backup. With `keep`, the node applies retention.
#[derive(Debug, Serialize, Deserialize)]
pub struct Finish {
    pub(super) target: String,
    pub(super) stack: String,
    pub(super) keep: Option<Retention>,
}

/// Encrypts manifests that were written before encryption was turned on.
#[derive(Debug, Serialize, Deserialize)]
pub struct Encrypt {
    pub(super) target: String,
    pub(super) manifests: Vec<String>,
}

/// Reports whether a series of backups has shrunk sharply, or accepts that it has.
#[derive(Debug, Serialize, Deserialize)]
pub struct CheckShrinkage {
    pub(in crate::backups) target: String,
    pub(in crate::backups) series: String,
    pub(in crate::backups) accepts: bool,
}

impl NodeRequest for CheckShrinkage {
    const ROUTE: &'static str = "/bramble/backups/shrinkage";
    type Output = Option<Shrinkage>;

    async fn run(self, control: &Arc<Control>) -> Result<Self::Output, ControlError> {
        let target = location(&self.target)?;
        let series =
            self.series.parse::<VolumeId>().map_err(|error| ControlError::invalid(&error))?;
        Ok(local(control).check_shrinkage(&target, series, self.accepts).await?)
    }
}

impl NodeRequest for Prepare {
    const ROUTE: &'static str = "/bramble/stack-backups/jobs/prepare";
    type Output = Inventory<Header>;

    async fn run(self, control: &Arc<Control>) -> Result<Self::Output, ControlError> {
        Ok(local(control).prepared_inventory(&location(&self.target)?).await?)
    }
}

impl NodeRequest for Capture {
    const ROUTE: &'static str = "/bramble/stack-backups/jobs/capture";
    type Output = BTreeMap<String, StoredVolume>;

    async fn run(self, control: &Arc<Control>) -> Result<Self::Output, ControlError> {
        let (volumes, target) = (parse_ids(&self.volumes)?, location(&self.target)?);
        Ok(Box::pin(local(control).back_up_part(&volumes, &target, self.participant)).await?)
    }
}

impl NodeRequest for Finish {
    const ROUTE: &'static str = "/bramble/stack-backups/jobs/finish";
    type Output = ();

    async fn run(self, control: &Arc<Control>) -> Result<(), ControlError> {
        let (backups, target) = (local(control), location(&self.target)?);
        backups.record_stack(&self.stack, &target).await;
        let Some(keep) = self.keep else { return Ok(()) };
        Ok(backups.expire_stack(&target, self.stack, keep).await?)
    }
}

impl NodeRequest for Encrypt {
    const ROUTE: &'static str = "/bramble/stack-backups/jobs/encrypt";
    type Output = ();

    async fn run(self, control: &Arc<Control>) -> Result<(), ControlError> {
        let target = location(&self.target)?;
        let key = current_key(&control.node.network_map().backup_keys)?;
        let key = key.ok_or_else(|| {
            ControlError::Unavailable("this node has no key for encrypted backups".to_owned())
        })?;
        for name in &self.manifests {
            let Some(file) = StackFile::parse(name) else { continue };
            let key = key.clone();
            let convert = move |manifest: &[u8]| encrypt_manifest(&key, manifest);
            local(control).convert_manifest(&target, file, convert).await?;
        }
        Ok(())
    }
}

/// Runs a job on a node, and names the node in an error.
pub(super) async fn run_on<J: NodeRequest>(
    control: &Arc<Control>,
    node: NodeId,
    job: J,
) -> Result<J::Output, ControlError> {
    job.run_on(control, node).await.map_err(|error| {
        let cause = match error.status() {
            StatusCode::NOT_IMPLEMENTED => "its release has no stack backups: update it".to_owned(),
            _ => error.to_string(),
        };
        ControlError::Unavailable(format!("{}: {cause}", hostname(control, node)))
    })
}

/// Stores a manifest or an image on a node.
pub(super) async fn store_on(
    control: &Arc<Control>,
    node: NodeId,
    target: &BackupTarget,
    file: StackFile,
    data: Chunks,
) -> Result<(), ControlError> {
    let body = peer::stream_body(data);
    if node == control.cluster.node {
        return Ok(local(control).store_stack_file(target, file, reader(body)).await?);
    }
    let request = Request::put(file_path(&file, target)).body(body);
    let request = request.map_err(|error| ControlError::internal(&error))?;
    peer::json(peer::send(control, node, request).await?).await
}
