//! Plans, starts and cancels the retirement of a node. These operations run on the leader, whose
//! [`driver`] carries a retirement out whether or not the client stays connected.

pub mod belongings;
pub mod driver;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_api_types::{
    retirement::{
        RemovalPlan, RetirementObstacle, RetirementPlan, RetirementRequest, RetirementStatus,
    },
    storage::VolumeReport,
    trash::{TrashCause, TrashListing},
};
use bramble_cluster::{Command, Feature, Node, NodeId, NodeState, VolumeCommand, VolumeId};
use bramble_planner::retirement::{
    self, Facts, Plan, Retirement, Trashed, checkpoints, losses, next_step,
};
use tokio::time::timeout;

use crate::{
    Control, ControlError,
    backups::report,
    lookup,
    protection::untracked::{self, Freshness},
    trash,
};

/// How long a node may take to report its volumes.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// Plans a retirement and, unless `is_dry_run`, starts it.
pub async fn start(
    control: &Arc<Control>,
    name: &str,
    request: RetirementRequest,
    is_dry_run: bool,
) -> Result<RetirementPlan, ControlError> {
    let state = control.cluster.state();
    state.require(Feature::Retirement)?;
    let node = lookup::node(&state, name)?;
    let named = request.to.as_deref().map(|to| lookup::node(&state, to)).transpose()?;
    let named = named.map(|node| &**node);
    if node.is_retiring() {
        let host = &node.description.hostname;
        return Err(ControlError::Conflict(format!(
            "{host} is already being retired: see `bramble node retire {host}`"
        )));
    }
    // This refuses a request that cannot work, before any node is asked.
    retirement::plan(&state, node, named, &Facts::default()).map_err(ControlError::Conflict)?;
    let mut facts = Box::pin(facts(control, node)).await?;
    add_backups(control, node, &mut facts).await;
    let state = control.cluster.state();
    let node = lookup::node(&state, &node.id.to_string())?;
    let Plan { retirement, steps, obstacles } =
        retirement::plan(&state, node, named, &facts).map_err(ControlError::Conflict)?;
    let successor = lookup::node(&state, &retirement.successor.to_string())?;
    if !is_dry_run {
        let kept = obstacles.iter().find(|obstacle| !request.abandon.contains(&obstacle.item));
        if let Some(obstacle) = kept {
            return Err(ControlError::Conflict(format!(
                "{} cannot move: {}; nothing was changed",
                obstacle.item, obstacle.reason
            )));
        }
        control.cluster.change_all(retirement.start(node, successor)).await?;
    }
    let address = successor.description.addresses.first();
    let obstacles = obstacles
        .into_iter()
        .map(|obstacle| RetirementObstacle { item: obstacle.item, reason: obstacle.reason });
    Ok(RetirementPlan {
        successor: successor.description.hostname.clone(),
        successor_address: address.map(|address| address.ip().to_string()).unwrap_or_default(),
        steps,
        obstacles: obstacles.collect(),
    })
}

/// The progress of a node's retirement.
pub fn status(control: &Control, name: &str) -> Result<RetirementStatus, ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    let step = Retirement::of(node).map(|retirement| next_step(&state, node, &retirement));
    Ok(RetirementStatus {
        activity: step.map(|step| step.describe(&state)),
        error: Retirement::stopped(node).map(|stop| stop.reason),
    })
}

/// Keeps a node in the cluster. What has already moved stays where it is.
pub async fn cancel(control: &Control, name: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    control.cluster.change_all(Retirement::end(&state, node, None, (control.cluster.now)())).await
}

/// What the removal of a node would abandon. Only the node itself knows its trash.
pub async fn removal_plan(control: &Arc<Control>, name: &str) -> Result<RemovalPlan, ControlError> {
    let state = control.cluster.state();
    let node = lookup::node(&state, name)?;
    let mut losses = losses(&state, node);
    let stacks = checkpoints(&state, node.id, (control.cluster.now)()).into_values();
    losses.extend(stacks.map(|stack| format!("the checkpoint of stack {stack}")));
    if !is_down(node) {
        let entries = trash_on(Box::pin(trash::list_here(control)).await, node.id);
        losses.extend(entries.iter().map(|entry| format!("trash entry {}", entry.id)));
    }
    Ok(RemovalPlan { losses })
}

/// Fails if a node that is up does not answer, because its data would then be overlooked.
async fn facts(control: &Arc<Control>, node: &Node) -> Result<Facts, ControlError> {
    if is_down(node) {
        return Ok(Facts::default());
    }
    let belongings = belongings::of(control, node.id).await?;
    if belongings.has_volumes {
        await_survey(control, node).await?;
    }
    let listing = trash::list_here(control).await;
    let host = &node.description.hostname;
    if let Some(warning) = listing.warnings.iter().find(|warning| warning.contains(host.as_str())) {
        return Err(ControlError::Unavailable(format!("the trash is unknown: {warning}")));
    }
    let paths = untracked::paths(&control.cluster.state());
    let files = Box::pin(untracked::survey(control, paths, Freshness::Current)).await;
    if !files.responders.contains(&node.id) {
        return Err(ControlError::Unavailable(format!(
            "{host} has not reported its files: try again"
        )));
    }
    Ok(Facts {
        containers: belongings.containers,
        busy_volumes: belongings.busy_volumes,
        backups: belongings.backups,
        stores: belongings.stores,
        trash: trash_on(listing, node.id),
        checkpoints: checkpoints(&control.cluster.state(), node.id, (control.cluster.now)()),
        files,
        ..Facts::default()
    })
}

fn is_down(node: &Node) -> bool {
    node.has_left || node.status.state == NodeState::Down
}

/// Adds the backups from which a node's volumes would be restored. This wakes the backup disks.
async fn add_backups(control: &Arc<Control>, node: &Node, facts: &mut Facts) {
    let volumes = if is_down(node) {
        lost_volumes(control, node.id).await
    } else {
        volumes_on(control, node.id).await
    };
    for (id, volume) in volumes {
        if let Some(refusal) = volume.restore_refusal {
            facts.refusals.insert(id, refusal);
        } else if let Some(backup) = volume.latest_backup {
            facts.restorable.insert(id, format!("{:.19}Z", backup.created_at));
        }
    }
}

/// The entries of the trash that have files on a node.
fn trash_on(listing: TrashListing, node: NodeId) -> Vec<Trashed> {
    let id = node.to_string();
    let entries = listing.entries.into_iter();
    let here = entries.filter(|entry| entry.items.iter().any(|item| item.node_id == id));
    here.map(|entry| Trashed { is_layer: entry.cause == TrashCause::Container, id: entry.id })
        .collect()
}

/// The catalog is empty until a service has used a volume.
async fn await_survey(control: &Control, node: &Node) -> Result<(), ControlError> {
    if !control.cluster.state().volumes().is_tracked() {
        control.cluster.change(Command::Volume(VolumeCommand::Track)).await?;
    }
    let mut states = control.cluster.states.clone();
    let answered = states.wait_for(|state| state.volumes().has_answered(node.id));
    match timeout(SURVEY_TIMEOUT, answered).await {
        Ok(state) => Ok(state.map(drop)?),
        Err(_) => Err(ControlError::Unavailable(format!(
            "{} has not reported its volumes: try again",
            node.description.hostname
        ))),
    }
}

/// The volumes of a node that is down, except those that have been replaced.
async fn lost_volumes(control: &Arc<Control>, node: NodeId) -> BTreeMap<VolumeId, VolumeReport> {
    let mut volumes = volumes_on(control, node).await;
    volumes.retain(|_, report| report.needs_restore);
    volumes
}

async fn volumes_on(control: &Arc<Control>, node: NodeId) -> BTreeMap<VolumeId, VolumeReport> {
    let volumes = Box::pin(report::all(control, None)).await.volumes.into_iter();
    let here = volumes.filter(|report| report.volume.node == node.to_string());
    here.filter_map(|report| Some((report.volume.id.parse().ok()?, report))).collect()
}
