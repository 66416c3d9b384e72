//! The problem of a volume that is unavailable or has lost its redundancy.

use bramble_cluster::{BackupTarget, ClusterState, NodeState, Volume, VolumeState};

use super::{
    About, Action, Finding, Problem, ProblemKind, Remedy, Severity, Source, Subject, SubjectKind,
    remedy::quoted, warning,
};
use crate::{
    backup::{
        offsite::descends_from,
        protection::{backup_node, is_beside, target_of},
    },
    health::{self, Condition, Kind},
};

/// A volume in use on a node whose disk is full. Its services keep running, and so look healthy.
pub(super) fn without_space(state: &ClusterState, volume: &Volume) -> Option<Finding> {
    let node = state.member(volume.node).filter(|node| node.is_full())?;
    let name = &volume.copy.name;
    let is_elsewhere = volume.copy.is_shared || state.disk_at(name).is_some();
    let is_reported =
        node.status.state == NodeState::Ready && warning::has_source(node, Source::DiskSpace);
    let users = state.services_using(volume);
    if is_elsewhere || !is_reported || volume.is_superseded || users.is_empty() {
        return None;
    }
    let users = Vec::from_iter(users.iter().map(|user| user.spec.name.as_str())).join(", ");
    let problem = Problem {
        key: format!("volume_without_space/{}", volume.copy.id),
        severity: Severity::Warning,
        title: format!("Writes of {users} to volume {name} may fail"),
        cause: format!("The disk of {} is full.", node.description.hostname),
        ..Problem::new(ProblemKind::Disk, Subject::volume(volume), node.updated_at)
    };
    Some(Finding { problem, causes: vec![warning::space_key(node.id)] })
}

pub(super) fn finding(state: &ClusterState, volume: &Volume) -> Option<Finding> {
    let name = &volume.copy.name;
    let (kind, cause, inspect) = if volume.replication.is_some() {
        let symptom = health::of_volume(state, volume)?;
        (symptom.kind, format!("It {}.", symptom.text), Remedy::new(Action::Inspect, name))
    } else {
        let inspect = Remedy::inspect("Show the volume", "volume ls");
        (Kind::VolumeUnavailable, outage(state, volume)?, inspect)
    };
    // The catalog has no times. A volume's condition last changed with one of its nodes or tasks.
    let nodes = volume.nodes().filter_map(|id| {
        state.node(id).map(|it| it.status.since).or_else(|| state.removed_nodes().get(&id).copied())
    });
    let users = state.services_using(volume);
    let tasks = users.iter().flat_map(|it| state.tasks_of(it.id)).map(|it| it.created_at);
    let since = nodes.chain(tasks).max().unwrap_or_default();
    let mut problem = Problem::new(kind.into(), Subject::volume(volume), since);
    if kind == Kind::VolumeUnavailable {
        problem.title = format!("Volume {name} is unavailable");
        if !volume.copy.is_path() && volume.nodes().count() <= 1 {
            problem.remedies.extend(find_backups(state, volume));
            problem.remedies.extend(restore_offsite(state, volume));
        }
    } else {
        problem.title = format!("Volume {name} has only one current copy");
        problem.severity = Severity::Warning;
    }
    problem.cause = cause;
    problem.remedies.push(inspect);
    problem.is_planned = matches!(
        Condition::of(state, volume),
        Some((Condition::Syncing | Condition::FailingOver, _))
    );
    let mut causes = Vec::from_iter(volume.nodes().map(|id| SubjectKind::Node.key(id)));
    causes.extend(state.disk_at(name).map(|_| warning::disks_key(volume.node)));
    Some(Finding { problem, causes })
}

/// Why a plain volume that a service needs is unavailable.
fn outage(state: &ClusterState, volume: &Volume) -> Option<String> {
    state.volume_outage(volume).filter(|_| !volume.is_superseded && !volume.is_new())?;
    let has_left = state.member(volume.node).is_none();
    state.services_using(volume).into_iter().find(|service| {
        let replicas = state.replicas(service);
        // A stopped service, or the holder of a shared folder, waits for nothing. The problem of the
        // volume's node covers it, until that node is removed.
        let is_idle = replicas.desired == 0 && !service.spec.mode.is_global();
        (replicas.running < replicas.desired || (is_idle && has_left))
            && !service.spec.may_leave_volumes()
    })?;
    let host = &volume.hostname;
    let is_on_disk = volume.copy.is_mount || state.disk_at(&volume.copy.name).is_some();
    Some(match state.member(volume.node) {
        None => format!("It was on {host}, which is no longer in the cluster."),
        Some(_) if volume.state != VolumeState::Missing => {
            format!("It is on {host}, which is down.")
        }
        Some(node) if is_on_disk || !node.has_disk() => {
            format!("Its disk is not connected to {host}.")
        }
        Some(_) => format!(
            "It is missing from the disk of {host}. After a repair, look in `bramble trash`."
        ),
    })
}

/// Lists the backups in a target that is still reachable. Only its disk shows whether there are any.
fn find_backups(state: &ClusterState, volume: &Volume) -> Option<Remedy> {
    let (name, node) = (&volume.copy.name, state.node(volume.node));
    let is_up = |id| state.member(id).is_some_and(|it| it.status.state == NodeState::Ready);
    let is_reachable = target_of(state, volume).is_some_and(|target| match target {
        BackupTarget::Volume { node: Some(_), .. } => backup_node(state, volume).is_some_and(is_up),
        _ if is_up(volume.node) => true,
        BackupTarget::Directory(_) => false,
        _ => node.is_none_or(|node| {
            let exposed = About::Unprotected(name.clone());
            !is_beside(state, node, &target) && !warning::has_reported(node, &exposed)
        }),
    });
    is_reachable.then(|| Remedy::new(Action::RestoreVolume, name))
}

fn restore_offsite(state: &ClusterState, volume: &Volume) -> Option<Remedy> {
    let name = &volume.copy.name;
    state.offsite()?.report.volumes.keys().find(|id| descends_from(volume, **id))?;
    Some(Remedy {
        command: format!("bramble offsite restore --volume {}", quoted(name)),
        label: format!("Restore {name}"),
        ..Remedy::new(Action::RestoreVolume, name)
    })
}
