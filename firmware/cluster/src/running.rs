//! The single definition of which tasks count as running.

use std::collections::BTreeSet;

use crate::{
    ClusterState, DesiredState, NodeId, NodeState, Service, ServiceMode, ServiceSpec, Task,
    TaskState,
};

/// A service's replica counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Replicas {
    /// Tasks whose actual and desired states are both running.
    pub running: usize,
    /// The desired number of tasks.
    pub desired: usize,
    /// A job's successful tasks since its last change.
    pub completed: usize,
}

impl ClusterState {
    /// Whether a task is running. A task on a down node is not, whatever its last report.
    pub fn runs(&self, task: &Task) -> bool {
        let node = task.node.and_then(|node| self.node(node));
        task.status.state == TaskState::Running
            && node.is_some_and(|node| node.status.state != NodeState::Down)
    }

    /// Whether a service follows Compose's life cycle, because `bramble stack` deployed it.
    pub fn follows_compose(&self, spec: &ServiceSpec) -> bool {
        spec.stack().is_some_and(|stack| self.stacks().contains_key(stack))
    }

    /// A service's replica counts. Tasks that are about to stop do not count as running.
    pub fn replicas(&self, service: &Service) -> Replicas {
        let (mut tasks, mut unfinished) = (0, BTreeSet::new());
        let mut replicas = Replicas::default();
        for task in self.tasks_of(service.id).filter(|it| it.desired == DesiredState::Running) {
            let is_current_run = task.spec_version == service.spec_version;
            tasks += 1;
            // During a failover, a task and its replacement share a slot.
            if service.spec.mode.is_job() && !task.status.state.is_terminal() {
                unfinished.insert(task.slot);
            }
            replicas.running += usize::from(self.runs(task));
            if task.status.state == TaskState::Complete && is_current_run {
                replicas.completed += 1;
            }
        }
        if !service.spec.mode.is_job() {
            replicas.completed = 0;
        }
        replicas.desired = match service.spec.mode {
            _ if service.is_suspended() => 0,
            ServiceMode::Replicated { replicas } => usize::try_from(replicas)
                .unwrap_or(usize::MAX)
                .saturating_sub(service.stopped_slots.len()),
            ServiceMode::Global => tasks,
            // Running and pending tasks.
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => unfinished.len(),
        };
        replicas
    }

    /// The number of running tasks on a node. It includes those about to stop, which still need the
    /// node.
    pub fn running_on(&self, node: NodeId) -> usize {
        self.tasks_on(node).filter(|task| self.runs(task)).count()
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Command, DesiredState, NodeState, Replicas, TaskReport, TaskState, TaskStatus, Version,
        sample::{apply, bootstrapped, new_task, node_id, service_id, task_id},
    };

    #[test]
    fn tasks_of_lost_nodes_and_those_about_to_end_are_not_counted() {
        let mut state = bootstrapped();
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        let runs = |task, node| Command::ReportTasks {
            node: node_id(node),
            reports: vec![TaskReport { id: task_id(task), status: status.clone() }],
        };
        let commands = vec![
            new_task(1, 7, 1, Some(1)),
            new_task(2, 7, 2, Some(2)),
            new_task(3, 7, 3, Some(2)),
            runs(1, 1),
            runs(2, 2),
        ];
        assert!(apply(&mut state, 1_000, commands).iter().all(Result::is_ok));
        let replicas = |state: &crate::ClusterState| {
            state.replicas(state.service(service_id(7)).expect("the service exists"))
        };
        assert_eq!(
            replicas(&state),
            Replicas { running: 2, desired: 3, completed: 0 },
            "one never started"
        );
        assert_eq!((state.running_on(node_id(1)), state.running_on(node_id(2))), (1, 1));
        let shutdown = Command::SetDesiredState { id: task_id(1), desired: DesiredState::Shutdown };
        assert!(apply(&mut state, 2_000, vec![shutdown]).iter().all(Result::is_ok));
        assert_eq!(replicas(&state).running, 1);
        assert_eq!(state.running_on(node_id(1)), 1, "a task counts until it exits");
        let lost = Command::SetNodeState {
            id: node_id(2),
            version: Version(0),
            state: NodeState::Down,
            message: "cable".to_owned(),
        };
        assert!(apply(&mut state, 3_000, vec![lost]).iter().all(Result::is_ok));
        assert_eq!(replicas(&state), Replicas { running: 0, desired: 3, completed: 0 });
        assert_eq!(state.running_on(node_id(2)), 0);
    }
}
