//! The format-2 command that moves volumes, which logs and nodes of that format still contain.

use super::super::Stamp;
use crate::{
    Applied, ClusterState, DesiredState, Kind, NodeId, Outcome, Rejection, ServiceId, Slot, Task,
    Version, VolumeLocation, limits,
};

impl ClusterState {
    /// Moves the slots that use the named volumes to another node.
    pub(in crate::apply) fn move_volumes(
        &mut self,
        names: &[String],
        (from, to): (NodeId, NodeId),
        planned_at: Version,
        stamp: Stamp,
    ) -> Outcome {
        if self.volumes.is_tracked() {
            return Err(Rejection::invalid(
                "move",
                "it was started by an older release; try again",
            ));
        }
        if names.len() > limits::LIST {
            return Err(Rejection::over_limit("volumes that are moved together", limits::LIST));
        }
        let target = self.node(to).ok_or_else(|| self.missing_node_error(to))?;
        if target.has_left {
            return Err(Rejection::invalid("to", "that node has left the cluster"));
        }
        let slots = self.slots_with(names, from);
        let stale = slots.iter().find(|(_, _, location)| location.created > planned_at);
        if let Some((service, _, location)) = stale {
            return Err(Rejection::Stale {
                kind: Kind::Service,
                id: service.to_string(),
                planned: planned_at,
                current: location.created,
            });
        }
        for (id, slot, _) in &slots {
            let Some(mut service) = self.service(*id).cloned() else { continue };
            service.volumes.insert(*slot, VolumeLocation { node: to, created: stamp.version });
            self.services.put(service);
            if from != to {
                self.stop_tasks_on(from, *id, *slot, stamp);
            }
        }
        Ok(if slots.is_empty() { Applied::Unchanged } else { Applied::Done })
    }

    fn stop_tasks_on(&mut self, node: NodeId, service: ServiceId, slot: Slot, stamp: Stamp) {
        let is_on_source =
            |task: &&Task| task.node == Some(node) && task.desired < DesiredState::Shutdown;
        let tasks = self.tasks_in(service, slot).map(AsRef::as_ref);
        let to_stop: Vec<_> = tasks.filter(is_on_source).map(|task| task.id).collect();
        for id in to_stop {
            self.change_task(id, stamp, |task| task.desired = DesiredState::Shutdown);
        }
    }

    /// The slots that use one of the volumes and have them on the node.
    fn slots_with(&self, names: &[String], node: NodeId) -> Vec<(ServiceId, Slot, VolumeLocation)> {
        let mut slots = Vec::new();
        for service in self.services().values() {
            let mut volumes = service.spec.task.local_volumes();
            if volumes.any(|volume| names.iter().any(|name| name == volume)) {
                let on_node = service.volumes.iter().filter(|(_, location)| location.node == node);
                slots.extend(on_node.map(|(slot, location)| (service.id, *slot, *location)));
            }
        }
        slots
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        Command, Labels, Mount, MountKind, TaskReport, TaskState, TaskStatus,
        sample::{apply_one, at, bootstrapped, new_task, node_id, service_id, spec, task_id},
    };

    fn database() -> ClusterState {
        let mut state = bootstrapped();
        let mut spec = spec("db");
        let (name, labels) = ("data".to_owned(), Labels::new());
        let kind = MountKind::Volume { name, labels, no_copy: false, options: Labels::new() };
        let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
        Arc::make_mut(&mut spec.task).container.mounts.push(mount);
        let create = Command::CreateService { id: service_id(9), spec: Box::new(spec) };
        apply_one(&mut state, 2_000, create).unwrap();
        apply_one(&mut state, 2_000, new_task(1, 9, 1, Some(2))).unwrap();
        let status =
            TaskStatus { state: TaskState::Running, since: at(1), ..TaskStatus::default() };
        let reports = vec![TaskReport { id: task_id(1), status }];
        apply_one(&mut state, 2_000, Command::ReportTasks { node: node_id(2), reports }).unwrap();
        state
    }

    fn volume_node(state: &ClusterState) -> Option<NodeId> {
        state.service(service_id(9)).unwrap().volume_node(Slot::Replica(1))
    }

    fn move_volume(state: &mut ClusterState, to: u128, planned_at: Version) -> Outcome {
        let (names, from) = (vec!["data".to_owned()], node_id(2));
        let command = Command::MoveVolumes { names, from, to: node_id(to), planned_at };
        apply_one(state, 3_000, command)
    }

    #[test]
    fn a_slot_follows_its_volume_and_its_task_stops() {
        let mut state = database();
        assert_eq!(volume_node(&state), Some(node_id(2)));
        let version = state.version();
        assert_eq!(move_volume(&mut state, 1, version), Ok(Applied::Done));
        assert_eq!(volume_node(&state), Some(node_id(1)));
        assert_eq!(state.task(task_id(1)).unwrap().desired, DesiredState::Shutdown);
        let version = state.version();
        assert_eq!(
            move_volume(&mut state, 1, version),
            Ok(Applied::Unchanged),
            "the source has no volume"
        );
        let outcome = apply_one(&mut state, 4_000, new_task(3, 9, 1, Some(2)));
        assert!(outcome.is_err(), "nothing starts where the volume was");
    }

    #[test]
    fn a_late_command_of_an_aborted_move_is_rejected() {
        let mut state = database();
        let planned_at = state.version();
        assert_eq!(
            move_volume(&mut state, 2, planned_at),
            Ok(Applied::Done),
            "the move is aborted"
        );
        assert!(matches!(move_volume(&mut state, 1, planned_at), Err(Rejection::Stale { .. })));
        assert_eq!(volume_node(&state), Some(node_id(2)));
        assert_eq!(state.task(task_id(1)).unwrap().desired, DesiredState::Running);
    }
}
