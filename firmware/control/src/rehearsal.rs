//! Simulates the loss of nodes. Nothing is changed.

pub mod drain;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::{
    partial::describe_unanswered,
    rehearsal::{Move, Rehearsal, ReplicatedVolume, Survival, SurvivalVerdict, Volume, Wait},
    replication::Replication,
    volume::ListedVolume,
};
use bramble_cluster::{ClusterState, NodeId, Role, VolumeId, counted};
use bramble_planner::backup::protection::Loss;
use bramble_planner::data::loss::{Cause, Risk};
use bramble_planner::rehearsal::{
    Rehearsal as Rehearsed, VolumeOutcome, rehearse,
    survival::{self, Verdict},
};
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use crate::{
    Control, ControlError,
    backups::protection::Protection,
    leader, lookup,
    protection::untracked,
    volumes::{listing, status},
};

/// One simulation runs at a time, because each occupies a CPU and a thread of the shared pool.
static SIMULATIONS: Semaphore = Semaphore::const_new(1);

/// Reports what would happen if the named nodes were lost.
pub async fn simulate(control: &Arc<Control>, names: &[String]) -> Result<Rehearsal, ControlError> {
    leader::require_quorum(control)?;
    let state = control.cluster.state();
    let lost: Result<BTreeSet<NodeId>, ControlError> =
        names.iter().map(|name| lookup::node(&state, name).map(|node| node.id)).collect();
    let lost = lost?;
    if lost.is_empty() {
        let message = "`lose` is missing: specify the node whose loss to simulate";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    let leadership = control.cluster.leadership.borrow().clone();
    let copies = &leadership.voters | &leadership.learners;
    let voters = voters_or_managers(&state, leadership.voters);
    let (leader, now) =
        (leadership.leader.unwrap_or(control.cluster.node), (control.cluster.now)());
    let (copy, without) = (Arc::clone(&state), lost.clone());
    // Repeated planning for hundreds of tasks is slow.
    let permit = SIMULATIONS.acquire().await.map_err(|error| ControlError::internal(&error))?;
    let rehearsed = bramble_threads::spawn_blocking(move || {
        let _permit = permit;
        rehearse(&copy, &voters, leader, now, &without)
    });
    let volumes = join_all(lost.iter().map(|node| listing::of_node(control, *node)));
    let files = untracked::locate(control, untracked::paths(&state));
    let (rehearsed, volumes, statuses, files) =
        tokio::join!(rehearsed, volumes, status::list(control), files);
    let mut rehearsed = rehearsed.map_err(|error| ControlError::internal(&error))?;
    rehearsed.add_lost_paths(&state, &files, &lost);
    let mut unanswered = Vec::new();
    for (node, listed) in lost.iter().zip(&volumes) {
        // A witness answers no requests and has no volumes.
        if listed.is_none() && state.task_nodes().any(|known| known.id == *node) {
            unanswered.push(state.hostname(*node));
        }
    }
    let volumes: Vec<ListedVolume> = volumes.into_iter().flatten().flatten().collect();
    let mut rehearsal = describe(&state, &lost, rehearsed, volumes.clone(), &statuses);
    add_backups(control, &lost, volumes, &mut rehearsal.volumes).await;
    if !rehearsal.has_quorum {
        rehearsal.answer += &recovery(&state, &(&copies - &lost));
    }
    if let Some(clause) = describe_unanswered(&unanswered) {
        rehearsal.is_fine = false;
        rehearsal.answer += &format!(" More volumes may be affected, because {clause}.");
    }
    Ok(rehearsal)
}

/// Reports whether each service would survive the loss of any one node.
pub async fn survival(control: &Control) -> Result<Vec<Survival>, ControlError> {
    let mut all = verdicts(control).await?;
    let state = control.cluster.state();
    let paths = untracked::paths(&state);
    let files = Box::pin(untracked::survey(control, paths, untracked::Freshness::Recent)).await;
    for service in state.services().values() {
        let Some(Risk { cause, text }) = files.risk(&state, service) else { continue };
        let id = service.id.to_string();
        let Some(found) = all.iter_mut().find(|found| found.service == id) else { continue };
        found.verdict = match (cause, &found.verdict) {
            (Cause::Unknown, SurvivalVerdict::Survives) => SurvivalVerdict::Unknown,
            (Cause::Input, SurvivalVerdict::Survives | SurvivalVerdict::NeedsImage) => {
                SurvivalVerdict::Stops
            }
            (Cause::Temporary, SurvivalVerdict::Survives | SurvivalVerdict::NeedsImage) => {
                SurvivalVerdict::LosesData
            }
            _ => continue,
        };
        found.reason += &format!(" However, {text}.");
    }
    Ok(all)
}

/// The part of [`survival()`] that follows from the cluster state alone.
pub(crate) async fn verdicts(control: &Control) -> Result<Vec<Survival>, ControlError> {
    leader::require_quorum(control)?;
    let permit = SIMULATIONS.acquire().await.map_err(|error| ControlError::internal(&error))?;
    let (state, now) = (control.cluster.state(), (control.cluster.now)());
    let leadership = control.cluster.leadership.borrow().clone();
    let leader = leadership.leader.unwrap_or(control.cluster.node);
    let voters = voters_or_managers(&state, leadership.voters);
    let found = bramble_threads::blocking(move || {
        let _permit = permit;
        survival::survival(&state, &voters, leader, now)
    });
    let described = found.await.into_iter().map(|(service, it)| Survival {
        service: service.to_string(),
        verdict: match it.verdict {
            Verdict::Survives => SurvivalVerdict::Survives,
            Verdict::NeedsImage => SurvivalVerdict::NeedsImage,
            Verdict::Stops => SurvivalVerdict::Stops,
            Verdict::LosesData => SurvivalVerdict::LosesData,
        },
        reason: it.reason,
    });
    Ok(described.collect())
}

/// Finds the backups that would remain of the `affected` volumes.
async fn add_backups(
    control: &Arc<Control>,
    lost: &BTreeSet<NodeId>,
    mut known: Vec<ListedVolume>,
    affected: &mut [Volume],
) {
    if affected.is_empty() {
        return;
    }
    let protection = Protection::survey(control).await;
    // Only the catalog has bind mounts, and the volumes of nodes that are down.
    let map = control.node.network_map();
    let mut records: Vec<_> = map.volumes.values().collect();
    records.sort_by_key(|record| (!lost.contains(&record.node), record.is_superseded));
    known.extend(records.into_iter().map(|record| listing::recorded(&map, record)));
    for volume in affected {
        let found =
            known.iter().find(|other| other.name == volume.name && other.hostname == volume.board);
        if let Some(backup) = found.and_then(|found| protection.surviving(found, Loss::Nodes(lost)))
        {
            volume.backup.clone_from(&backup.created_at);
            volume.surviving_backup = Some(backup);
        }
    }
}

fn voters_or_managers(state: &ClusterState, voters: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    if !voters.is_empty() {
        return voters;
    }
    state.nodes().values().filter(|node| node.role == Role::Manager).map(|node| node.id).collect()
}

/// How to recover from a lost quorum. `copies` are the remaining nodes that have the state.
fn recovery(state: &ClusterState, copies: &BTreeSet<NodeId>) -> String {
    let survivors = state.task_nodes().filter(|node| copies.contains(&node.id));
    let mut text = match survivors
        .min_by_key(|node| node.status.state != bramble_cluster::NodeState::Ready)
    {
        Some(node) => format!(
            " After a permanent loss, run `docker swarm init --force-new-cluster` on {}, which has a \
             copy of the cluster state.",
            node.description.hostname
        ),
        None => " No other node has a copy of the cluster state: a permanent loss would need \
                 `bramble cluster restore`."
            .to_owned(),
    };
    if state.nodes().len() == 2 && state.task_nodes().count() == 2 {
        text += " With `bramble witness` on a third machine, either node could take over automatically.";
    }
    text
}

/// Combines the simulation with the volumes that the nodes list.
fn describe(
    state: &ClusterState,
    lost: &BTreeSet<NodeId>,
    rehearsed: Rehearsed,
    listed: Vec<ListedVolume>,
    statuses: &[Replication],
) -> Rehearsal {
    let name = |node: NodeId| match state.node(node) {
        Some(node) => node.description.hostname.clone(),
        None => node.to_string(),
    };
    let mut volumes: BTreeMap<(String, String), Volume> = BTreeMap::new();
    for volume in listed.into_iter().filter(|it| it.options.is_empty() && !it.is_unused_copy) {
        let key = (volume.hostname.clone(), volume.name.clone());
        let (name, board, size) = (volume.name, volume.hostname, volume.size);
        volumes.insert(key, Volume { name, board, size, ..Volume::default() });
    }
    for volume in rehearsed.volumes {
        let (board, name) = (name(volume.node), volume.name);
        let known = volumes.entry((board.clone(), name.clone()));
        let known = known.or_insert_with(|| Volume { name, board, ..Volume::default() });
        known.services.push(volume.service);
    }
    let replicated = replicated(state, &rehearsed.replicated, statuses, &mut volumes);
    let moves = rehearsed.moves.into_iter().map(|it| Move {
        task: it.origin.task,
        from: name(it.origin.node),
        to: name(it.to),
        without: it.without,
    });
    let waits =
        rehearsed.waits.into_iter().map(|it| Wait { task: it.origin.task, reason: it.reason });
    let mut rehearsal = Rehearsal {
        lost: lost.iter().map(|node| name(*node)).collect(),
        managers: rehearsed.managers,
        managers_left: rehearsed.managers_left,
        has_quorum: rehearsed.has_quorum,
        spare_managers: rehearsed.spare_managers,
        moves: moves.collect(),
        waits: waits.collect(),
        ends: rehearsed.ends.into_iter().map(|placement| placement.task).collect(),
        volumes: volumes.into_values().collect(),
        images: rehearsed.images,
        replicated,
        ..Rehearsal::default()
    };
    rehearsal.is_fine = rehearsal.has_quorum
        && rehearsal.waits.is_empty()
        && rehearsal.volumes.is_empty()
        && rehearsal.images.is_empty();
    rehearsal.answer = summary(&rehearsal);
    rehearsal
}

/// Describes the replicated volumes, and leaves only the unavailable ones in `volumes`.
fn replicated(
    state: &ClusterState,
    outcomes: &BTreeMap<VolumeId, VolumeOutcome>,
    statuses: &[Replication],
    volumes: &mut BTreeMap<(String, String), Volume>,
) -> Vec<ReplicatedVolume> {
    let mut all = Vec::new();
    for (id, VolumeOutcome { is_available, text }) in outcomes {
        let Some(volume) = state.volumes().get(*id) else { continue };
        let (board, name) = (volume.hostname.clone(), volume.copy.name.clone());
        let key = (board.clone(), name.clone());
        let listed = volumes.remove(&key).unwrap_or_default();
        if !is_available {
            let services =
                state.services_using(volume).iter().map(|it| it.spec.name.clone()).collect();
            volumes.insert(key, Volume { name: name.clone(), board, services, ..listed });
        }
        let sync_percent =
            statuses.iter().find(|it| it.id == id.to_string()).and_then(|it| it.sync_percent);
        all.push(ReplicatedVolume {
            name,
            is_available: *is_available,
            outcome: text.clone(),
            sync_percent,
        });
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

fn summary(rehearsal: &Rehearsal) -> String {
    let lost = rehearsal.lost.join(" and ");
    let managers = format!(
        "{} of {} would be left",
        rehearsal.managers_left,
        counted(rehearsal.managers, "manager")
    );
    if !rehearsal.has_quorum {
        return format!(
            "Without {lost} the cluster would lose quorum: {managers}. Tasks on other nodes would \
             keep running, but nothing could be moved, started or changed."
        );
    }
    let mut parts = Vec::new();
    let mut add = |number: usize, noun: &str, text: &str| {
        if number > 0 {
            parts.push(format!("{} {text}", counted(number, noun)));
        }
    };
    add(rehearsal.moves.len(), "task", "would be rescheduled");
    add(rehearsal.waits.len(), "task", "could not be rescheduled");
    add(rehearsal.volumes.len(), "volume", "would be unavailable");
    add(
        rehearsal.replicated.iter().filter(|it| it.is_available).count(),
        "volume",
        "would continue with one copy",
    );
    add(rehearsal.images.len(), "image", "would be missing");
    let effects = if parts.is_empty() {
        "no workload would be affected".to_owned()
    } else {
        parts.join(", ")
    };
    format!("Without {lost} {effects}. {managers}, which is enough for a quorum.")
}
