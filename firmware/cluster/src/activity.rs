//! The conflict table: which activities may not run at the same time.
//!
//! The table decides only whether an activity may start. One that waits holds nothing, and one that
//! has started is never held back by a later one, so two activities cannot wait for each other.

use std::{collections::BTreeSet, path::Path};

use crate::{
    ClusterState, DesiredState, Kind, NodeId, NodeState, Rejection, ReplicationPhase, Volume,
    operation::Operation,
};

/// Work that takes time and depends on where data is. It is derived from the state, never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// A restore, an update or a rollback with data, until its outcome is final.
    Operation,
    /// A requested move of a volume.
    Move,
    /// The conversion of a volume or bind mount to a replicated volume, or back.
    Conversion,
    /// A replicated volume is being mounted or is changing its primary.
    Failover,
    /// A local or off-site backup.
    Backup,
    /// The turn of one node in an OS rollout, from its drain until it accepts tasks again.
    OsUpdate,
}

/// When a running activity keeps another from starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Conflict {
    Never,
    SameData,
    SameNode,
}

/// The data and the nodes that an activity needs.
#[derive(Debug, Clone, Default)]
pub struct ActivityScope<'a> {
    /// Volume names and bind paths.
    pub names: BTreeSet<&'a str>,
    /// The nodes that do the work.
    pub nodes: BTreeSet<NodeId>,
}

impl Activity {
    const ALL: [Self; 6] = [
        Self::Operation,
        Self::Move,
        Self::Conversion,
        Self::Failover,
        Self::Backup,
        Self::OsUpdate,
    ];

    /// The table. Each pair is the starting activity and the running one.
    const fn conflict_with(self, running: Self) -> Conflict {
        use Activity::{Backup, Conversion, Failover, Move, Operation, OsUpdate};
        match (self, running) {
            (Operation, Operation | Move | Conversion)
            | (Move, Operation | Conversion)
            | (Conversion, Operation | Move)
            | (Backup, Operation | Move | Conversion | Failover) => Conflict::SameData,
            (Operation | Move | Conversion, OsUpdate)
            | (OsUpdate, Operation | Move | Conversion) => Conflict::SameNode,
            // Availability comes first. Staged files and checkpoints fail over with their volume.
            (Failover, Operation | Move | Conversion | Failover | Backup | OsUpdate) => {
                Conflict::Never
            }
            // These require a mounted volume anyway, and a drain itself causes failovers.
            (Operation | Move | Conversion | OsUpdate, Failover) => Conflict::Never,
            // The activity's own state machine joins, redirects or refuses a second request.
            (Move, Move) | (Conversion, Conversion) | (OsUpdate, OsUpdate) => Conflict::Never,
            // A backup gives way until it has locked its volumes on their nodes.
            (Operation | Move | Conversion | Backup | OsUpdate, Backup) => Conflict::Never,
            // A rollout may wait hours for a resync. A backup that a reboot interrupts is retried.
            (Backup, OsUpdate) => Conflict::Never,
        }
    }
}

impl<'a> ActivityScope<'a> {
    /// These volumes, and the nodes that have their current copies.
    pub fn of_volumes(volumes: impl IntoIterator<Item = &'a Volume>) -> Self {
        let mut scope = Self::default();
        for volume in volumes {
            scope.add(&volume.copy.name, volume.node);
        }
        scope
    }

    /// A whole node.
    pub fn of_node(node: NodeId) -> Self {
        Self { names: BTreeSet::new(), nodes: [node].into() }
    }

    /// The parts of an operation. An update also needs its tasks, whose loss would fail its trial.
    pub(crate) fn of_operation(state: &ClusterState, operation: &'a Operation) -> Self {
        let mut scope = Self::default();
        for part in operation.parts() {
            let volume = part.existing.and_then(|id| state.volumes().get(id));
            scope.add(&part.name, volume.map_or(part.node, |volume| volume.node));
        }
        if let Some(update) = operation.update() {
            let services = state.services_of(&update.change.stack);
            let tasks = services.flat_map(|service| state.tasks_of(service.id));
            let running =
                tasks.filter(|task| task.is_alive() && task.desired == DesiredState::Running);
            scope.nodes.extend(running.filter_map(|task| task.node));
        }
        scope
    }

    pub(crate) fn add(&mut self, name: &'a str, node: NodeId) {
        self.names.insert(name);
        self.nodes.insert(node);
    }

    /// Whether it includes `name`, or a path above or below it.
    fn overlaps(&self, name: &str) -> bool {
        let mut names = self.names.iter();
        names.any(|own| Path::new(own).starts_with(name) || Path::new(name).starts_with(own))
    }

    fn includes(&self, name: &str, node: NodeId) -> bool {
        self.nodes.contains(&node) || self.overlaps(name)
    }
}

impl ClusterState {
    /// Checks the conflict table for an activity that is about to start.
    ///
    /// # Errors
    /// With a running activity that must end first.
    pub fn check_start(
        &self,
        activity: Activity,
        scope: &ActivityScope<'_>,
    ) -> Result<(), Rejection> {
        let data = ActivityScope { names: scope.names.clone(), nodes: BTreeSet::new() };
        let nodes = ActivityScope { names: BTreeSet::new(), nodes: scope.nodes.clone() };
        let refusal =
            Activity::ALL.into_iter().find_map(|running| match activity.conflict_with(running) {
                Conflict::Never => None,
                Conflict::SameData => self.find_activity(running, &data),
                Conflict::SameNode => self.find_activity(running, &nodes),
            });
        refusal.map_or(Ok(()), Err)
    }

    /// The refusal that names a running activity with any of the data or nodes of `scope`.
    fn find_activity(&self, activity: Activity, scope: &ActivityScope<'_>) -> Option<Rejection> {
        let is_included = |volume: &Volume| scope.includes(&volume.copy.name, volume.node);
        match activity {
            Activity::Operation => self.find_operation(scope),
            Activity::Move => self.find_busy_volume("a move", |volume| {
                destination(volume)
                    .is_some_and(|to| scope.nodes.contains(&to) || is_included(volume))
            }),
            Activity::Conversion => self.find_import(scope).or_else(|| {
                self.find_busy_volume("a conversion", |volume| {
                    is_included(volume) && self.is_converting(volume)
                })
            }),
            Activity::Failover => self.find_busy_volume("a change of its primary", |volume| {
                volume.replication.is_some() && !volume.is_usable() && is_included(volume)
            }),
            // Backups are not recorded in the state.
            Activity::Backup => None,
            Activity::OsUpdate => {
                let node = self.os_rollout()?.current?.id;
                scope.nodes.contains(&node).then(|| Rejection::InUse {
                    kind: Kind::Node,
                    name: self.hostname(node),
                    users:
                        "an OS rollout: try again when the node is updated, or cancel the rollout"
                            .to_owned(),
                })
            }
        }
    }

    fn find_operation(&self, scope: &ActivityScope<'_>) -> Option<Rejection> {
        self.locking_operations().find_map(|operation| {
            let held = ActivityScope::of_operation(self, operation);
            if let Some(name) = held.names.iter().find(|name| scope.overlaps(name)) {
                return Some(locked_by(operation, Kind::Volume, name));
            }
            let node = *held.nodes.intersection(&scope.nodes).next()?;
            Some(locked_by(operation, Kind::Node, &self.hostname(node)))
        })
    }

    /// Work on an unavailable volume may never end, and must not block the restore that replaces it.
    fn find_busy_volume(&self, work: &str, is_busy: impl Fn(&Volume) -> bool) -> Option<Rejection> {
        let mut volumes = self.volumes().all().values().map(|volume| &**volume);
        let found = volumes.find(|&volume| {
            !volume.is_superseded && is_busy(volume) && self.volume_outage(volume).is_none()
        })?;
        Some(busy(&found.copy.name, work))
    }

    fn find_import(&self, scope: &ActivityScope<'_>) -> Option<Rejection> {
        self.protection()?.imports.iter().find_map(|(path, import)| {
            let is_up = self.member(import.node)?.status.state != NodeState::Down;
            (is_up && import.error.is_empty() && scope.includes(path, import.node))
                .then(|| busy(path, "a conversion"))
        })
    }

    /// A policy's conversion counts as soon as it stops the volume's tasks.
    fn is_converting(&self, volume: &Volume) -> bool {
        match &volume.replication {
            Some(replication) => replication.phase != ReplicationPhase::Active,
            None => self.awaits_replication(volume),
        }
    }
}

/// The refusal of a change to an object that an operation locks.
pub(crate) fn locked_by(operation: &Operation, kind: Kind, name: &str) -> Rejection {
    let article = if operation.kind().starts_with('u') { "an" } else { "a" };
    let users = format!(
        "{article} {}: follow it with `bramble operation wait {:.12}`, or cancel it",
        operation.kind(),
        operation.batch
    );
    Rejection::InUse { kind, name: name.to_owned(), users }
}

fn busy(name: &str, work: &str) -> Rejection {
    let users = format!("{work}: follow it with `bramble volume ls`");
    Rejection::InUse { kind: Kind::Volume, name: name.to_owned(), users }
}

fn destination(volume: &Volume) -> Option<NodeId> {
    volume.migration.map(|migration| migration.to).or_else(|| volume.replication.as_ref()?.move_to)
}
