//! What the loss of a node would cost each application. Only copies that are in sync, and backups
//! that a node lists now, count.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_api_types::{
    protection::{
        ApplicationStatus, DataLoss, DataStatus, MountStatus, ProtectionStatus, Redundancy,
    },
    rehearsal::SurvivalVerdict,
    volume::{SnapshotStatus, SurvivingBackup},
};
use bramble_cluster::{
    ClusterState, DesiredState, NetworkMap, RestartCondition, ServiceMode, StackPolicy, TaskState,
    Volume,
};
use bramble_planner::{
    backup::protection::Loss,
    data::{self, DataMount, loss::Cause},
    health::Condition,
    protection::{applications, members},
};

use super::{encryption, settings, untracked};
use crate::{Control, ControlError, backups::protection::Protection, rehearsal, volumes::listing};

/// The cost of a loss, from best to worst.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cost {
    Nothing,
    /// The time of the backup, oldest last.
    SinceBackup(std::cmp::Reverse<String>),
    Unknown,
    Everything,
}

impl Cost {
    const fn loss(&self) -> DataLoss {
        match self {
            Self::Nothing => DataLoss::Nothing,
            Self::SinceBackup(_) => DataLoss::SinceBackup,
            Self::Unknown => DataLoss::Unknown,
            Self::Everything => DataLoss::Everything,
        }
    }
}

/// Describes all applications that have data or a policy. Runs on the leader.
pub async fn status(control: &Arc<Control>) -> Result<ProtectionStatus, ControlError> {
    let paths = untracked::paths(&control.cluster.state());
    let (verdicts, backups, files) = tokio::join!(
        rehearsal::verdicts(control),
        Protection::survey(control),
        Box::pin(untracked::survey(control, paths, untracked::Freshness::Current))
    );
    let (verdicts, state) = (verdicts?, control.cluster.state());
    let (protection, map) =
        (state.protection().cloned().unwrap_or_default(), control.node.network_map());
    let untracked = files.risks(&state);
    let mut all = applications(&state);
    let protected =
        protection.stacks.keys().filter(|stack| state.services_of(stack).next().is_some());
    for name in protected.chain(untracked.keys()) {
        all.entry(name).or_default();
    }
    let mut rules = BTreeMap::new();
    let applications = all.into_iter().map(|(name, volumes)| {
        let policy = protection.stacks.get(name);
        let mounts = data::of(&state, name);
        let costs = volumes.iter().map(|volume| cost_of(&state, &map, &backups, volume));
        let outside = untracked.get(name).map(|risk| match risk.cause {
            Cause::Unknown => (Cost::Unknown, risk.text.clone()),
            Cause::Input | Cause::Temporary => (Cost::Everything, risk.text.clone()),
        });
        let worst = costs.chain(outside).max();
        let (cost, message) =
            worst.unwrap_or_else(|| (Cost::Nothing, "it keeps no data on a node".to_owned()));
        let ids = Vec::from_iter(members(&state, name).map(|service| service.id.to_string()));
        let own = || verdicts.iter().filter(|verdict| ids.contains(&verdict.service));
        let obstacle = own().find(|verdict| verdict.verdict != SurvivalVerdict::Survives);
        ApplicationStatus {
            name: name.to_owned(),
            is_protected: policy.is_some(),
            fails_over: cost == Cost::Nothing && obstacle.is_none() && own().next().is_some(),
            backup_time: match &cost {
                Cost::SinceBackup(time) => Some(format!("{:.19}Z", time.0)),
                _ => None,
            },
            last_backup: last_backup(&map, &backups, policy, &volumes),
            loss: cost.loss(),
            message,
            obstacle: obstacle
                .map(|verdict| &verdict.reason)
                .or_else(|| untracked.get(name).map(|risk| &risk.text))
                .cloned()
                .unwrap_or_default(),
            backups: settings::of_volumes(&state, &volumes, &mut rules),
            is_running: is_running(&state, name),
            volumes: volumes
                .iter()
                .map(|volume| describe(&state, policy, volume))
                .chain(imports(&state, &mounts))
                .collect(),
            mounts: mounts.iter().map(|data| describe_mount(&state, data)).collect(),
        }
    });
    let applications = applications.collect();
    let default = settings::of_default(&state);
    Ok(ProtectionStatus {
        default,
        default_backups: settings::default_backups(&state),
        encryption: encryption::status(&state),
        can_fail_over: control.cluster.leadership.borrow().voters.len() >= 3
            && state.why_no_replication(None).is_none(),
        applications,
    })
}

fn cost_of(
    state: &ClusterState,
    map: &NetworkMap,
    backups: &Protection,
    volume: &Volume,
) -> (Cost, String) {
    let (name, host) = (&volume.copy.name, &volume.hostname);
    if data::is_redundant(state, volume) {
        return (Cost::Nothing, "every volume has two copies".to_owned());
    }
    let lost = BTreeSet::from([volume.node]);
    let loses = match state.member(volume.node) {
        Some(_) => format!("losing {host} loses"),
        None => format!("{host} has left the cluster with"),
    };
    let is_incomplete = map
        .nodes
        .iter()
        .any(|(id, node)| node.is_ready && *id != volume.node && !backups.has_answer_from(*id));
    let listed = listing::recorded(map, volume);
    let damage =
        if backups.has_damaged(&listed) { "; its damaged backups do not count" } else { "" };
    match backups.surviving(&listed, Loss::Nodes(&lost)) {
        Some(found) => (
            Cost::SinceBackup(std::cmp::Reverse(found.created_at.clone())),
            format!(
                "{loses} the changes to {name} since {:.19}Z, when {} was saved in {}{}{damage}",
                found.created_at,
                found.name,
                found.location,
                found.snapshot.as_deref().map(snapshot_remark).unwrap_or_default()
            ),
        ),
        None if is_incomplete => {
            (Cost::Unknown, format!("a node that may have a backup of {name} did not respond"))
        }
        None => (Cost::Everything, format!("{loses} all of {name}{damage}")),
    }
}

/// See [`ApplicationStatus::last_backup`].
fn last_backup(
    map: &NetworkMap,
    backups: &Protection,
    policy: Option<&StackPolicy>,
    volumes: &[&Volume],
) -> Option<SurvivingBackup> {
    let mut latest = Vec::new();
    for volume in volumes {
        if policy.is_none_or(|policy| !policy.excluded.contains(&volume.copy.name)) {
            let lost = BTreeSet::from([volume.node]);
            latest.push(backups.surviving(&listing::recorded(map, volume), Loss::Nodes(&lost))?);
        }
    }
    latest.into_iter().min_by(|one, other| one.created_at.cmp(&other.created_at))
}

fn snapshot_remark(snapshot: &SnapshotStatus) -> String {
    match &snapshot.repository_verified_at {
        Some(time) => format!(" (in a repository that was last verified at {time:.19}Z)"),
        None => " (in a repository that has not been verified yet)".to_owned(),
    }
}

fn is_running(state: &ClusterState, application: &str) -> bool {
    members(state, application).all(|service| match service.spec.mode {
        ServiceMode::Replicated { replicas } if !service.is_stopped => {
            // A one-time step, such as a `chown`, has finished instead.
            let may_finish = service.spec.task.restart.condition != RestartCondition::Any;
            let running = state.tasks_of(service.id).filter(|task| {
                let is_complete = task.status.state == TaskState::Complete
                    && task.desired == DesiredState::Running;
                state.runs(task) || (may_finish && is_complete)
            });
            u32::try_from(running.count()).is_ok_and(|count| count >= replicas)
        }
        _ => true,
    })
}

fn describe(state: &ClusterState, policy: Option<&StackPolicy>, volume: &Volume) -> DataStatus {
    let name = volume.copy.name.clone();
    let (status, reason) = match Condition::of(state, volume) {
        Some((Condition::Healthy, _)) => (Redundancy::Redundant, String::new()),
        Some((Condition::Syncing, _)) => (Redundancy::Syncing, String::new()),
        Some((Condition::Degraded | Condition::Unavailable, text)) => (Redundancy::Degraded, text),
        Some(_) => (Redundancy::Converting, String::new()),
        None if policy.is_some_and(|policy| policy.excluded.contains(&name)) => {
            (Redundancy::Excluded, String::new())
        }
        None if policy.is_none_or(|policy| !policy.replicates) => {
            (Redundancy::Plain, String::new())
        }
        None => match state.volume_outage(volume).or_else(|| state.protection_obstacle(volume)) {
            Some(reason) => (Redundancy::Plain, reason),
            None => (Redundancy::Converting, String::new()),
        },
    };
    DataStatus { name, node: volume.hostname.clone(), state: status, reason }
}

fn describe_mount(state: &ClusterState, data: &DataMount<'_>) -> MountStatus {
    MountStatus {
        service: data.service.spec.name.clone(),
        target: data.mount.target.clone(),
        name: data.name.clone(),
        class: data.class.into(),
        nodes: data.copies().into_iter().map(|node| state.hostname(node)).collect(),
        other_users: data.other_users().iter().map(|user| user.application().to_owned()).collect(),
        shared_folder: data
            .name
            .rsplit('/')
            .next()
            .filter(|_| data.is_borrowed())
            .map(str::to_owned),
    }
}

/// The imports of an application's read-only bind mounts, which are not in the catalog.
fn imports(state: &ClusterState, mounts: &[DataMount<'_>]) -> Vec<DataStatus> {
    let paths = BTreeSet::from_iter(mounts.iter().filter_map(DataMount::path));
    let all = state.protection().into_iter().flat_map(|protection| &protection.imports);
    let own = all
        .filter(|(path, _)| paths.contains(*path) && state.volumes().named(path).next().is_none());
    let described = own.map(|(path, import)| DataStatus {
        name: path.clone(),
        node: state.hostname(import.node),
        state: if import.error.is_empty() { Redundancy::Converting } else { Redundancy::Plain },
        reason: import.error.clone(),
    });
    described.collect()
}
