//! The jobs that the leader gives to a volume's node. A job carries all that it needs, and continues
//! if its leader is lost. The next leader's request waits for it and finds it done.

pub(super) mod images;
mod loader;

use std::{io::Read, sync::Arc};

use bramble_api_types::trash::undo_advice;
use bramble_cluster::{
    ClusterState, OperationId, VolumeCopy, format,
    operation::{Operation, PartAction, Restore, RestorePart, RestoreSource},
};
use bramble_storage::backup::{RestoreInput, StagedVolume, offsite::SavedVolume};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use self::loader::LoaderTask;
use crate::{
    Control, ControlError,
    backups::{local, offsite::jobs::reading_setup, stored},
    peer::{Call, NodeRequest},
    volumes,
};

/// The route of [`Job::run`]. The body is in the cluster's wire format.
pub const ROUTE: &str = "/bramble/restores/jobs";

/// One action on one volume.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    operation: OperationId,
    work: Restore,
    part: usize,
    action: PartAction,
    has_failed: bool,
    loader: Option<LoaderTask>,
}

/// The result of a successful job.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct JobOutput {
    pub(super) copy: Option<Box<VolumeCopy>>,
    pub(super) notes: Vec<String>,
}

/// The error of a failed job.
#[derive(Debug, Serialize, Deserialize)]
pub struct JobFailure {
    pub(super) error: String,
    /// Whether the backup is at fault, rather than its destination.
    pub(super) is_unreadable: bool,
    /// Whether another attempt may succeed.
    pub(super) may_pass: bool,
}

impl JobFailure {
    /// The failure of a job whose node returned no result.
    pub(super) fn unanswered(error: ControlError) -> Self {
        Self { error: error.to_string(), is_unreadable: false, may_pass: true }
    }
}

impl NodeRequest for Job {
    const ROUTE: &'static str = ROUTE;
    type Output = Result<JobOutput, JobFailure>;

    async fn run(self, control: &Arc<Control>) -> Result<Self::Output, ControlError> {
        let control = Arc::clone(control);
        let is_staging = self.action == PartAction::Stage;
        let task = bramble_threads::spawn(async move {
            let turns = &control.backups.restores;
            let mut turn = turns.take(self.operation, self.action == PartAction::Clean).await;
            match self.action {
                PartAction::Stage | PartAction::Load => {
                    turn.run_long(Box::pin(self.act(&control))).await
                }
                _ => Box::pin(self.act(&control)).await,
            }
        });
        let result = task.await.map_err(|error| ControlError::internal(&error)).flatten();
        Ok(result.map_err(|error| JobFailure {
            error: error.to_string(),
            is_unreadable: is_staging && error.status() != StatusCode::CONFLICT,
            may_pass: error.status() == StatusCode::SERVICE_UNAVAILABLE,
        }))
    }

    fn to_call(&self) -> Call {
        Call::post_encoded(ROUTE, self)
    }
}

impl Job {
    pub(super) fn new(
        state: &ClusterState,
        operation: &Operation,
        part: usize,
        action: PartAction,
    ) -> Self {
        let mut work = operation.restore().cloned().unwrap_or_default();
        let deployment = work.deployment.take();
        let loader =
            work.parts.get(part).filter(|part| part.source.is_dump() && action <= PartAction::Load);
        let loader = loader.and_then(|part| match deployment {
            Some(deployment) => LoaderTask::of(&state.after_deployment(&deployment).ok()?, part),
            None => LoaderTask::of(state, part),
        });
        Self {
            operation: operation.id,
            work,
            part,
            action,
            has_failed: operation.error.is_some(),
            loader,
        }
    }

    /// Parses a request's body.
    pub fn decode(body: &[u8]) -> Result<Self, ControlError> {
        format::decode(body).map_err(|error| ControlError::invalid(&error))
    }

    async fn act(&self, control: &Arc<Control>) -> Result<JobOutput, ControlError> {
        let part = self.work.parts.get(self.part);
        let part = part.ok_or_else(|| ControlError::BadRequest("invalid job".to_owned()))?;
        // The paths of bind mounts depend on the map.
        if !control.node.network_map().nodes.contains_key(&control.cluster.node) {
            return Err(ControlError::Unavailable("the node is starting".to_owned()));
        }
        let mut output = JobOutput::default();
        if part.source != RestoreSource::Parent {
            let volume = staged(control, self.operation, self.part, part).await?;
            match self.action {
                PartAction::Stage => {
                    output.notes = volume
                        .growth()
                        .retry(|| Box::pin(self.stage(control, part, &volume)))
                        .await?
                }
                PartAction::Quiesce => drop(volume.quiesce().await?),
                PartAction::Load => {
                    output.notes = volume
                        .growth()
                        .retry(|| Box::pin(self.load(control, part, &volume)))
                        .await?
                }
                PartAction::Switch => volume.switch(volume.quiesce().await?).await?,
                PartAction::Undo => volume.undo(volume.quiesce().await?).await?,
                PartAction::Clean => {
                    let entry = volume.clean(!self.has_failed).await?;
                    output.notes.extend(entry.map(|entry| {
                        format!("the previous data is in the trash; {}", undo_advice(&entry))
                    }));
                }
            }
        }
        if matches!(self.action, PartAction::Switch | PartAction::Undo) {
            output.copy = local(control).probe(&part.name).await?.map(Box::new);
        } else if self.action == PartAction::Clean && !self.has_failed && part.existing.is_none() {
            volumes::emit(control, "create", &part.name);
        }
        Ok(output)
    }

    async fn stage(
        &self,
        control: &Arc<Control>,
        part: &RestorePart,
        volume: &StagedVolume,
    ) -> Result<Vec<String>, ControlError> {
        Box::pin(images::copy(control, &self.work.imported)).await?;
        if let Some(loader) = &self.loader {
            // Fetches the images while the application still runs.
            loader.prepare(control).await?;
        }
        if volume.is_staged().await? {
            return Ok(Vec::new());
        }
        if !self.work.may_stop && part.loader.is_none() && part.existing.is_some() {
            volume.require_unused().await?;
        }
        let input = match part.source.clone() {
            RestoreSource::SharedDump
            | RestoreSource::Parent
            | RestoreSource::Checkpoint(_)
            | RestoreSource::Empty
            | RestoreSource::Trash { .. } => RestoreInput::Nothing,
            RestoreSource::Uploaded { .. } => {
                return Err(ControlError::Conflict(
                    "the upload was invalid or interrupted".to_owned(),
                ));
            }
            RestoreSource::Stored { file, location, holder } => {
                RestoreInput::Stream(stored::open(control, &file, &location, holder).await?)
            }
            RestoreSource::Offsite { snapshot, volume: id, form } => {
                let repository = self.work.repository.as_deref().cloned().unwrap_or_default();
                let setup = reading_setup(control, repository).await?;
                RestoreInput::Offsite(
                    Box::new(setup),
                    SavedVolume { id, name: part.name.clone(), snapshot, form, series: None },
                )
            }
        };
        let warnings = volume.stage(input).await?;
        Ok(warnings.iter().map(|warning| format!("warning: {}: {warning}", part.name)).collect())
    }

    async fn load(
        &self,
        control: &Arc<Control>,
        part: &RestorePart,
        volume: &StagedVolume,
    ) -> Result<Vec<String>, ControlError> {
        let gone =
            || ControlError::Conflict("the service that loads the dump has changed".to_owned());
        let loader = self.loader.as_ref().ok_or_else(gone)?.prepare(control).await?;
        let mut all = Vec::new();
        for (index, other) in self.work.parts.iter().enumerate() {
            if other.node == part.node && other.source != RestoreSource::Parent {
                all.push(staged(control, self.operation, index, other).await?);
            } else if other.loader == part.loader {
                return Err(ControlError::Conflict(
                    "the database's volumes are on different nodes".to_owned(),
                ));
            }
        }
        Ok(volume.load(&loader, &all, self.work.starts_empty).await?)
    }
}

/// Stages an upload as volume number `index` of an operation. The caller has the operation's turn.
pub(crate) async fn stage_upload(
    control: &Arc<Control>,
    (operation, index): (OperationId, usize),
    part: &RestorePart,
    data: Box<dyn Read + Send>,
) -> Result<(), ControlError> {
    let volume = staged(control, operation, index, part).await?;
    for warning in volume.stage(RestoreInput::Stream(data)).await? {
        tracing::warn!(volume = part.name, "{warning}");
    }
    Ok(())
}

async fn staged(
    control: &Arc<Control>,
    operation: OperationId,
    index: usize,
    part: &RestorePart,
) -> Result<StagedVolume, ControlError> {
    Ok(local(control).staged_volume(part.clone(), Some(format!("{operation}-{index}"))).await?)
}
