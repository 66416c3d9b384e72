//! Commands about tasks.

use super::Stamp;
use crate::{
    Address, Applied, ClusterState, DesiredState, Kind, NewTask, NodeId, NodeState, Origin,
    Outcome, Rejection, ResourceLimits, ServiceId, ServiceMode, Slot, StatusReason, Task, TaskId,
    TaskReport, TaskSpec, TaskState, TaskStatus, Version, limits, rejection::check_version,
    task::intern_message,
};

impl ClusterState {
    pub(super) fn create_task(&mut self, new: &NewTask, stamp: Stamp) -> Outcome {
        let service = self
            .service(new.service)
            .ok_or_else(|| Rejection::not_found(Kind::Service, new.service))?;
        check_version(Kind::Service, new.service, new.service_version, service.version)?;
        if self.tasks.contains_key(&new.id) {
            return Err(Rejection::exists(Kind::Task, new.id));
        }
        if self.tasks.len() >= limits::TASKS {
            return Err(Rejection::over_limit("tasks", limits::TASKS));
        }
        match (service.spec.mode, new.slot) {
            (
                ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. },
                Slot::Replica(1..=limits::REPLICAS),
            )
            | (ServiceMode::Global | ServiceMode::GlobalJob, Slot::Node(_)) => {}
            _ => return Err(Rejection::invalid("slot", "the service has no such slot")),
        }
        let others = self.tasks_in(new.service, new.slot);
        if let Some(other) = others.filter(|task| task.created > new.planned_at).last()
            && new.planned_at != Version(0)
        {
            return Err(Rejection::Stale {
                kind: Kind::Task,
                id: other.id.to_string(),
                planned: new.planned_at,
                current: other.created,
            });
        }
        let model = new.spec_of.map(|id| {
            let model = self.task(id).filter(|task| task.service == new.service);
            model.ok_or_else(|| Rejection::not_found(Kind::Task, id))
        });
        let model = model.transpose()?;
        let spec = model.map_or(&service.spec.task, |task| &task.spec);
        if let Some(node) = new.node {
            self.check_placement((new.service, spec, new.slot), node)?;
            self.check_capacity(node, &spec.resources)?;
            self.check_addresses(&new.addresses)?;
        }
        let state = if new.node.is_some() { TaskState::Assigned } else { TaskState::Pending };
        let status = TaskStatus { state, since: stamp.at, ..TaskStatus::default() };
        let origin = Origin {
            created: stamp.version,
            created_at: stamp.at,
            service: new.service,
            service_name: service.spec.name.clone(),
            spec_version: model.map_or(service.spec_version, |task| task.spec_version),
            spec: spec.clone(),
            cause: new.cause,
            restarts: new.restarts,
        };
        let task = Task {
            id: new.id,
            origin: origin.shared(&mut self.last_origin),
            version: stamp.version,
            updated_at: stamp.at,
            slot: new.slot,
            node: new.node,
            desired: DesiredState::Running,
            status,
            started_at: None,
            addresses: if new.node.is_some() { new.addresses[..].into() } else { Box::default() },
        };
        self.put_task(task);
        self.bind_volumes(new.id, stamp);
        Ok(Applied::Done)
    }

    pub(super) fn assign_task(
        &mut self,
        id: TaskId,
        version: Version,
        (node, addresses): (NodeId, &[Address]),
        stamp: Stamp,
    ) -> Outcome {
        let task = self.pending_task(id, version)?;
        if task.desired != DesiredState::Running {
            return Err(Rejection::StateRegression { id });
        }
        self.check_placement((task.service, &task.spec, task.slot), node)?;
        self.check_capacity(node, &task.spec.resources)?;
        self.check_addresses(addresses)?;
        self.change_task(id, stamp, |task| {
            task.node = Some(node);
            task.addresses = addresses.into();
            task.status =
                TaskStatus { state: TaskState::Assigned, since: stamp.at, ..TaskStatus::default() };
        });
        self.bind_volumes(id, stamp);
        Ok(Applied::Done)
    }

    pub(super) fn explain_task(
        &mut self,
        id: TaskId,
        version: Version,
        error: &str,
        reason: Option<StatusReason>,
        stamp: Stamp,
    ) -> Outcome {
        let task = self.pending_task(id, version)?;
        let error = intern_message(error);
        if task.status.error == error && task.status.reason == reason {
            return Ok(Applied::Unchanged);
        }
        self.change_task(id, stamp, |task| {
            (task.status.error, task.status.reason) = (error, reason)
        });
        Ok(Applied::Done)
    }

    pub(super) fn set_desired_state(
        &mut self,
        id: TaskId,
        desired: DesiredState,
        stamp: Stamp,
    ) -> Outcome {
        let task = self.task(id).ok_or_else(|| Rejection::not_found(Kind::Task, id))?;
        if task.desired > desired {
            return Err(Rejection::StateRegression { id });
        }
        if task.desired == desired {
            return Ok(Applied::Unchanged);
        }
        self.change_task(id, stamp, |task| task.desired = desired);
        Ok(Applied::Done)
    }

    pub(super) fn remove_task(&mut self, id: TaskId) -> Outcome {
        let task = self.task(id).ok_or_else(|| Rejection::not_found(Kind::Task, id))?;
        if task.is_alive() {
            return Err(Rejection::NotEnded { id });
        }
        self.take_task(id);
        Ok(Applied::Done)
    }

    /// Applies a node's task reports. Ignores stale reports and those for removed tasks or another
    /// node's tasks.
    pub(super) fn report_tasks(
        &mut self,
        node: NodeId,
        reports: &[TaskReport],
        stamp: Stamp,
    ) -> Outcome {
        if !self.nodes.contains_key(&node) {
            return Err(self.missing_node_error(node));
        }
        if reports.len() > limits::REPORTS {
            return Err(Rejection::over_limit("reports", limits::REPORTS));
        }
        let mut applied = Applied::Unchanged;
        for report in reports {
            let Some(task) = self.task(report.id) else { continue };
            let status = next_status(task, &report.status, stamp);
            if task.node != Some(node) || !is_forward(&task.status, &status) {
                continue;
            }
            self.change_task(report.id, stamp, |task| {
                // A slow start may write data, but a rollout's timers count from the passed check.
                let has_run = status.state == TaskState::Running || status.is_slow_start();
                if has_run && (task.started_at.is_none() || task.status.is_slow_start()) {
                    task.started_at = Some(status.since);
                }
                task.status = status;
            });
            self.record_volume_location(report.id);
            applied = Applied::Done;
        }
        Ok(applied)
    }

    pub(super) fn orphan_task(&mut self, id: TaskId, message: &str, stamp: Stamp) -> Outcome {
        let task = self.task(id).ok_or_else(|| Rejection::not_found(Kind::Task, id))?;
        if task.status.state.is_terminal() {
            return Ok(Applied::Unchanged);
        }
        let node = task.node.and_then(|node| self.node(node));
        if let Some(node) = node.filter(|node| node.status.state != NodeState::Down) {
            let hostname = node.description.hostname.clone();
            return Err(Rejection::NodeNotDown { id: node.id, hostname });
        }
        self.change_task(id, stamp, |task| {
            task.status.state = TaskState::Orphaned;
            task.status.since = stamp.at;
            task.status.set_error(message);
        });
        Ok(Applied::Done)
    }

    /// Changes an existing task and updates its version.
    pub(super) fn change_task(&mut self, id: TaskId, stamp: Stamp, change: impl FnOnce(&mut Task)) {
        let Some(task) = self.task(id) else { return };
        let mut task = task.clone();
        change(&mut task);
        task.version = stamp.version;
        task.updated_at = stamp.at;
        self.put_task(task);
    }

    fn pending_task(&self, id: TaskId, version: Version) -> Result<&Task, Rejection> {
        let task = self.task(id).ok_or_else(|| Rejection::not_found(Kind::Task, id))?;
        check_version(Kind::Task, id, version, task.version)?;
        if task.status.state > TaskState::Pending {
            return Err(Rejection::invalid("task", "the task is already assigned to a node"));
        }
        Ok(task)
    }

    /// Rejects a placement that separates a task from its local volumes, however stale the plan
    /// was.
    fn check_placement(
        &self,
        (service, spec, slot): (ServiceId, &TaskSpec, Slot),
        node: NodeId,
    ) -> Result<(), Rejection> {
        if matches!(slot, Slot::Node(slot) if slot != node) {
            return Err(Rejection::invalid("node", "the slot belongs to another node"));
        }
        self.service(service).map_or(Ok(()), |it| self.check_volumes((it, spec, slot), node))
    }

    /// Rejects a placement that overcommits a node, however stale the plan was.
    fn check_capacity(&self, id: NodeId, needs: &ResourceLimits) -> Result<(), Rejection> {
        let node = self.node(id).ok_or_else(|| self.missing_node_error(id))?;
        let reserved = self.reserved_on(id);
        let capacity = node.description.resources;
        let fits = |used: u64, need: u64, capacity: u64| {
            need == 0 || used.checked_add(need).is_some_and(|sum| sum <= capacity)
        };
        if !fits(reserved.memory_bytes, needs.reserved_memory_bytes, capacity.memory_bytes) {
            return Err(Rejection::InsufficientResources { node: id, what: "memory".to_owned() });
        }
        if !fits(reserved.nano_cpus, needs.reserved_nano_cpus, capacity.nano_cpus) {
            return Err(Rejection::InsufficientResources { node: id, what: "cpu".to_owned() });
        }
        Ok(())
    }
}

/// A task's status after a report. Its time is clamped to the entry's, because backoff and rollouts
/// count from it and a node's clock may be ahead.
fn next_status(task: &Task, reported: &TaskStatus, stamp: Stamp) -> TaskStatus {
    let since = if task.status.state == reported.state {
        task.status.since
    } else {
        reported.since.clamp(task.created_at.min(stamp.at), stamp.at)
    };
    TaskStatus {
        since,
        message: intern_message(&reported.message),
        error: intern_message(&reported.error),
        ..reported.clone()
    }
}

/// Whether a transition is valid: the state advances, or only its details change. A terminal status
/// is final.
fn is_forward(current: &TaskStatus, next: &TaskStatus) -> bool {
    if current.state.is_terminal() {
        return false;
    }
    // A restarted daemon begins its health checks again, which must not take a slow start's traffic away.
    if current.is_slow_start() {
        return next.state > current.state;
    }
    next.state > current.state || (next.state == current.state && next != current)
}

#[cfg(test)]
mod tests;
