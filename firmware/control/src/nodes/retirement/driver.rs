//! The leader's loop that carries out the steps of retirements.

use std::{sync::Arc, time::Duration};

use bramble_api_types::{
    escape_component,
    operation::{VolumeRestore, VolumesRestore},
    volume::MoveProgress,
};
use bramble_cluster::{ClusterState, Digest, Node, NodeId, Timestamp};
use bramble_planner::retirement::{Retirement, Step, holds_data, next_step};
use futures_util::FutureExt;
use hyper::Method;
use tokio::{
    io::AsyncBufReadExt,
    time::{Instant, sleep, timeout},
};

use super::{
    belongings::{Takeover, hand_over},
    facts, lost_volumes,
};
use crate::{
    Control, ControlError, leader_loop,
    operations::{self, restore::start_volumes},
    peer::{self, Call},
    transfers::async_reader,
    volumes::migration,
};

/// A step can fail because a backup is running, or a node is restarting.
const ATTEMPTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long the result of a step may take to appear in the cluster state.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A longer wait is a problem.
const WAIT_LIMIT: Duration = Duration::from_secs(45);
/// Lets a client that is connected to the retiring node see the last step.
const FAREWELL: Duration = Duration::from_secs(1);

/// The step that a retirement has reached.
struct Progress {
    node: NodeId,
    step: Step,
    since: Instant,
    attempts: u32,
}

/// Retires nodes, one at a time, while this node leads.
///
/// # Errors
/// If the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<String>) + Sync,
) -> Result<!, ControlError> {
    leader_loop::run(&control.cluster, "retirement", &warn, || lead(&control, &warn).boxed()).await
}

async fn lead(
    control: &Arc<Control>,
    warn: &(impl Fn(Vec<String>) + Sync),
) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    let mut last: Option<Progress> = None;
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let Some((node, retirement, step)) = next(&state) else {
            last = None;
            warn(Vec::new());
            drop(state);
            states.changed().await?;
            continue;
        };
        last.take_if(|progress| progress.node != node.id || progress.step != step);
        let new =
            || Progress { node: node.id, step: step.clone(), since: Instant::now(), attempts: 0 };
        let progress = last.get_or_insert_with(new);
        if matches!(step, Step::Wait(_)) {
            let is_moving =
                state.volumes().on_node(node.id).any(|volume| volume.migration.is_some());
            let is_late = !is_moving && progress.since.elapsed() >= WAIT_LIMIT;
            let host = &node.description.hostname;
            let text = format!("the retirement of {host} is {}", step.describe(&state));
            warn(Vec::from_iter(is_late.then_some(text)));
            timeout(RETRY_DELAY, states.changed()).await.unwrap_or(Ok(()))?;
            continue;
        }
        warn(Vec::new());
        progress.attempts += 1;
        let performed = perform(control, node, &retirement, &step).boxed().await;
        let pause = if performed.is_ok() { EFFECT_TIMEOUT } else { RETRY_DELAY };
        let is_over = |state: &Arc<ClusterState>| next(state).is_none_or(|(_, _, new)| new != step);
        if timeout(pause, states.wait_for(is_over)).await.is_err() && progress.attempts >= ATTEMPTS
        {
            let error = performed.err().map(|error| error.to_string());
            let reason =
                error.unwrap_or_else(|| format!("{} had no effect", step.describe(&state)));
            stop(control, node.id, &reason).await?;
        }
    }
}

/// A retirement that only waits does not hold the others back.
fn next(state: &ClusterState) -> Option<(&Node, Retirement, Step)> {
    let steps = state.nodes().values().filter_map(|node| {
        let retirement = Retirement::of(node)?;
        let step = next_step(state, node, &retirement);
        Some((&**node, retirement, step))
    });
    steps.min_by_key(|(_, _, step)| matches!(step, Step::Wait(_)))
}

async fn perform(
    control: &Arc<Control>,
    node: &Node,
    retirement: &Retirement,
    step: &Step,
) -> Result<(), ControlError> {
    match step {
        Step::Wait(_) => Ok(()),
        Step::Stop(reason) => stop(control, node.id, reason).await,
        Step::Move(name, to) => move_volume(control, name, node.id, *to).await,
        Step::Restore => {
            restore(control, node.id, retirement).await?;
            record(control, node.id, |retirement| retirement.needs_restore = false).await
        }
        Step::Release(commands) => control.cluster.change_all(commands.clone()).await,
        Step::CopyImage(digest) => {
            hand_over(control, retirement.successor, image(&control.cluster.state(), *digest)).await
        }
        Step::CopyBackups(location) => {
            let backups =
                Takeover::Backups { from: node.id.to_string(), location: location.clone() };
            hand_over(control, retirement.successor, backups).await?;
            record(control, node.id, |retirement| {
                retirement.backups.retain(|other| other != location)
            })
            .await
        }
        Step::Leave => {
            sleep(FAREWELL).await;
            if let Some(item) = retirement.overlooked(&facts(control, node).boxed().await?) {
                return stop(control, node.id, &format!("{item} has appeared since the plan"))
                    .await;
            }
            if !control.cluster.state().node(node.id).is_some_and(Node::is_retiring) {
                return Ok(());
            }
            peer::call(control, node.id, &Call::new(Method::POST, "/swarm/leave?force=1")).await
        }
        Step::Remove => {
            control.cluster.change_all(retirement.finish(&control.cluster.state(), node)).await
        }
    }
}

/// Asks the volume's node, which applies the same checks as for `volume move`.
async fn move_volume(
    control: &Arc<Control>,
    name: &str,
    from: NodeId,
    to: NodeId,
) -> Result<(), ControlError> {
    let mut last = None;
    if from == control.cluster.node {
        let mut lines = migration::start(Arc::clone(control), name, &to.to_string()).await?;
        while let Some(line) = lines.recv().await {
            last = Some(line);
        }
    } else {
        let path = format!("/bramble/volumes/{}/move?to={to}", escape_component(name));
        let response = peer::open(control, from, &Call::new(Method::POST, path)).await?;
        let mut lines = async_reader(peer::check(response).await?).lines();
        while let Some(line) =
            lines.next_line().await.map_err(|error| ControlError::internal(&error))?
        {
            last = serde_json::from_str(&line).ok().or(last);
        }
    }
    match last {
        Some(MoveProgress::Moved { .. }) => Ok(()),
        Some(MoveProgress::Failed(reason)) => Err(ControlError::Conflict(reason)),
        _ => Err(ControlError::Unavailable(format!("the move of volume {name} was interrupted"))),
    }
}

async fn restore(
    control: &Arc<Control>,
    node: NodeId,
    retirement: &Retirement,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let mut volumes = Vec::new();
    for (id, report) in lost_volumes(control, node).await {
        let name = &report.volume.name;
        let has_copy =
            state.volumes().get(id).and_then(|volume| state.failover_node(volume)).is_some();
        if retirement.abandoned.contains(name) || has_copy || !holds_data(&state, node, id) {
            continue;
        }
        let Some(backup) = report.latest_backup.filter(|_| report.restore_refusal.is_none()) else {
            return Err(ControlError::Unavailable(format!("the backup of {name} is unreachable")));
        };
        volumes.push(VolumeRestore {
            id: id.to_string(),
            backup: backup.file,
            location: backup.location,
            holder: backup.node,
            ..VolumeRestore::default()
        });
    }
    if volumes.is_empty() {
        return Ok(());
    }
    let node = retirement.is_named.then(|| retirement.successor.to_string());
    let request = VolumesRestore { volumes, node, stop: true, ..VolumesRestore::default() };
    let status = start_volumes(control, request).await?;
    operations::wait(control, &status.id, |_| async {}).await
}

fn image(state: &ClusterState, digest: Digest) -> Takeover {
    let image = state.images().get(&digest).filter(|image| image.named_at != Timestamp::default());
    let names = image.into_iter().flat_map(|image| &image.names);
    // A name may have moved to another image since.
    let tags = names.filter(|name| {
        !name.contains('@') && state.image_by_name(name).is_some_and(|named| named.digest == digest)
    });
    Takeover::Image { digest: digest.to_string(), tags: tags.cloned().collect() }
}

/// Changes the record, unless the retirement has been cancelled meanwhile.
async fn record(
    control: &Control,
    node: NodeId,
    change: impl FnOnce(&mut Retirement),
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let Some(node) = state.node(node) else { return Ok(()) };
    let Some(mut retirement) = Retirement::of(node) else { return Ok(()) };
    change(&mut retirement);
    control.cluster.change(retirement.record(node)).await.map(drop)
}

async fn stop(control: &Control, node: NodeId, reason: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let Some(node) = state.node(node).filter(|node| node.is_retiring()) else { return Ok(()) };
    let now = (control.cluster.now)();
    control.cluster.change_all(Retirement::end(&state, node, Some(reason), now)).await
}
