//! The jobs that the leader sends to a node during an update. A job continues if its leader is
//! lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{
    AssignedTask, NodeId, OperationId, TaskId, VolumeCopy, format,
    operation::{Check, Operation, RestorePart, RestoreSource, Update},
};
use bramble_planner::operation::update::nodes;
use bramble_storage::backup::CheckpointSpace;
use futures_util::{
    FutureExt,
    future::{join_all, try_join_all},
};
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError,
    backups::local,
    operations::jobs::images,
    peer::{Call, NodeRequest},
};

/// The route of [`Job::run`]. The body is in the cluster's wire format.
pub const ROUTE: &str = "/bramble/update-jobs";

/// One request. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub enum Job {
    /// Fetch the images of a task.
    Pull(Box<AssignedTask>),
    /// Probe these ports of these tasks.
    Probe(Vec<(TaskId, BTreeMap<u16, String>)>),
    /// Work on the volume with this index in a checkpoint.
    Part(OperationId, usize, Box<RestorePart>, PartJob),
    /// Keep the volume with this index in a checkpoint as a spare of this stack.
    Retire(OperationId, usize, Box<RestorePart>, String),
    /// Delete the spare checkpoints of this stack.
    DiscardSpares(String),
    /// Evict the images that can be pulled again, if they are on the file system with this number.
    EvictImages(u64),
}

/// The methods of a volume's checkpoint. Variants are only ever appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartJob {
    Measure,
    CheckFull,
    Precopy,
    Seal,
    Inspect,
    Revert { is_disposable: bool },
    Clean { keeps_displaced: bool },
}

/// The result of a job.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobResponse {
    pub(super) notes: Vec<String>,
    pub(super) copy: Option<Box<VolumeCopy>>,
    pub(super) space: Option<CheckpointSpace>,
    pub(super) is_full: bool,
    pub(super) had_spares: bool,
    pub(super) has_evicted: bool,
    /// For each probed task that runs: the passed checks, its CPU time and its traffic.
    pub(super) samples: Vec<Option<(BTreeSet<Check>, Duration, u64)>>,
}

/// Runs a job on all volumes of an update.
pub(super) async fn on_parts(
    control: &Arc<Control>,
    operation: &Operation,
    job: PartJob,
) -> Result<Vec<(NodeId, JobResponse)>, ControlError> {
    let Some(work) = operation.update() else { return Ok(Vec::new()) };
    let requests = nodes(&control.cluster.state(), operation).into_iter().enumerate().map(
        |(index, node)| async move {
            let answer =
                Job::of_part(work, index, job).run_on(control, node).await.map_err(|error| {
                    ControlError::Refused {
                        status: error.status(),
                        message: format!("{}: {error}", work.parts[index].name),
                    }
                })?;
            Ok((node, answer))
        },
    );
    try_join_all(requests).await
}

impl NodeRequest for Job {
    const ROUTE: &'static str = ROUTE;
    type Output = JobResponse;

    async fn run(self, control: &Arc<Control>) -> Result<Self::Output, ControlError> {
        let control = Arc::clone(control);
        let task = bramble_threads::spawn(async move {
            match self {
                Self::Pull(task) => pull(&control, &task).boxed().await,
                Self::Probe(tasks) => Ok(probe(&control, tasks).boxed().await),
                Self::Part(id, index, part, job) => {
                    on_part(&control, (id, index), *part, job).boxed().await
                }
                Self::Retire(id, index, part, stack) => {
                    retire(&control, id, index, *part, stack).boxed().await
                }
                Self::DiscardSpares(stack) => discard_spares(&control, stack).boxed().await,
                Self::EvictImages(disk) => Ok(evict_images(&control, disk).boxed().await),
            }
        });
        task.await.map_err(|error| ControlError::internal(&error))?
    }

    fn to_call(&self) -> Call {
        Call::post_encoded(ROUTE, self)
    }
}

impl Job {
    /// Parses a request's body.
    pub fn decode(body: &[u8]) -> Result<Self, ControlError> {
        format::decode(body).map_err(|error| ControlError::invalid(&error))
    }

    pub(super) fn of_part(work: &Update, index: usize, job: PartJob) -> Self {
        Self::Part(work.checkpoint, index, Box::new(work.parts[index].clone()), job)
    }
}

async fn pull(control: &Control, task: &AssignedTask) -> Result<JobResponse, ControlError> {
    images::fetch(control, task)
        .await
        .map_err(|error| ControlError::Conflict(error.to_string()))?;
    for content in Vec::from_iter(task.spec.content_images()) {
        // A volume may have the files already.
        images::obtain(control, content).await;
    }
    Ok(JobResponse::default())
}

async fn probe(control: &Control, tasks: Vec<(TaskId, BTreeMap<u16, String>)>) -> JobResponse {
    let (containers, supervisor) = (&control.containers.list(), control.engine.supervisor());
    let samples = tasks.into_iter().map(|(task, ports)| async move {
        let container = containers.iter().find(|container| container.id == task)?.status.id;
        let passed = supervisor.probe_ports(container, ports).await?;
        let usage = supervisor.usage(container).await;
        let disks = usage.disks.values().map(|disk| disk.read_bytes + disk.written_bytes);
        let received = usage.interfaces.values().map(|counters| counters[0]);
        Some((passed, usage.cpu, disks.chain(received).sum()))
    });
    JobResponse { samples: join_all(samples).await, ..JobResponse::default() }
}

async fn retire(
    control: &Arc<Control>,
    id: OperationId,
    index: usize,
    part: RestorePart,
    stack: String,
) -> Result<JobResponse, ControlError> {
    let _turn = control.backups.restores.take(id, false).await;
    let checkpoint = local(control).checkpoint(part, key(id, index)).boxed().await?;
    checkpoint.retire(stack).boxed().await?;
    Ok(JobResponse::default())
}

async fn discard_spares(
    control: &Arc<Control>,
    stack: String,
) -> Result<JobResponse, ControlError> {
    let had_spares = local(control).discard_spares(stack).await?;
    Ok(JobResponse { had_spares, ..JobResponse::default() })
}

async fn evict_images(control: &Control, disk: u64) -> JobResponse {
    let is_on_disk = control.images.device().is_ok_and(|device| device == disk);
    let has_evicted = is_on_disk && control.images.evict_unused(true).await > 0;
    JobResponse { has_evicted, ..JobResponse::default() }
}

/// Names one volume of a checkpoint on its node.
fn key(id: OperationId, index: usize) -> String {
    format!("{id}-{index}")
}

async fn on_part(
    control: &Arc<Control>,
    (id, index): (OperationId, usize),
    part: RestorePart,
    job: PartJob,
) -> Result<JobResponse, ControlError> {
    // The paths of bind mounts depend on the map.
    if !control.node.network_map().nodes.contains_key(&control.cluster.node) {
        return Err(ControlError::Unavailable("the node is starting".to_owned()));
    }
    let (backups, key, mut answer) = (local(control), key(id, index), JobResponse::default());
    let mut turn = control.backups.restores.take(id, matches!(job, PartJob::Clean { .. })).await;
    let open = || backups.checkpoint(part.clone(), key.clone()).boxed();
    match job {
        _ if part.source == RestoreSource::Parent => {}
        PartJob::Measure => answer.space = Some(open().await?.measure().boxed().await?),
        PartJob::CheckFull => answer.is_full = open().await?.is_full().boxed().await?,
        PartJob::Precopy => turn.run_long(open().await?.precopy().boxed()).await?,
        PartJob::Seal => open().await?.seal().boxed().await?,
        PartJob::Inspect => answer.notes = open().await?.inspect().boxed().await?,
        PartJob::Revert { is_disposable } => {
            answer.notes = open().await?.revert(is_disposable).boxed().await?
        }
        PartJob::Clean { keeps_displaced } => {
            answer.notes = backups
                .discard_checkpoint(part.clone(), key.clone(), keeps_displaced)
                .boxed()
                .await?;
        }
    }
    if matches!(job, PartJob::Revert { .. }) {
        answer.copy = backups.probe(&part.name).await?.map(Box::new);
    }
    Ok(answer)
}
