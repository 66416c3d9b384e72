//! The steps of a restore: stage, stop, load, switch and commit, or undo.
//!
//! The services are held from before the first switch until the commit or the last undo. No client
//! therefore sees a mix of old and new data, and an undo discards no acknowledged write.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{
    ClusterState, DesiredState, NodeId, NodeState, Service, Task, TaskState, Timestamp,
    operation::{Operation, OperationStep, PartAction, Phase, RestorePart, Work},
};

use super::Next;
use crate::unplaceable;

/// How long a restore waits for a node that is down, which covers a reboot.
const NODE_TIMEOUT: Duration = Duration::from_secs(45);
/// How long it watches the services start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Progress<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) operation: &'a Operation,
    pub(super) now: Timestamp,
}

impl Progress<'_> {
    pub(super) fn next(&self) -> Next {
        match self.operation.phase {
            Phase::Staging => self
                .import()
                .filter(|next| !matches!(next, Next::Wait(_)))
                .or_else(|| self.advance(PartAction::Stage))
                .unwrap_or(Next::enter(Phase::Stopping)),
            Phase::Stopping => self
                .import()
                .or_else(|| self.stop())
                .or_else(|| self.advance(PartAction::Quiesce))
                .unwrap_or(Next::enter(Phase::Loading)),
            Phase::Loading => {
                self.advance(PartAction::Load).unwrap_or(Next::enter(Phase::Switching))
            }
            Phase::Switching => self
                .advance(PartAction::Switch)
                .unwrap_or(Next::Record(OperationStep::Commit, Vec::new())),
            Phase::Undoing => self.undo().unwrap_or(Next::enter(Phase::Finishing)),
            Phase::Finishing => {
                self.reachable_job(PartAction::Clean).unwrap_or_else(|| self.finish())
            }
            Phase::Trying | Phase::Finished => {
                self.reachable_job(PartAction::Clean).unwrap_or(Next::Idle)
            }
        }
    }

    fn import(&self) -> Option<Next> {
        let mut batch = self.state.batch(self.operation.batch);
        let import = batch.find(|other| matches!(other.work, Work::Import(_)))?;
        let waiting = || Next::Wait("waiting for the cluster state".to_owned());
        import.error.clone().map(Next::fail).or_else(|| import.is_locking().then(waiting))
    }

    /// Tasks on a node that is down cannot be stopped, and cannot reach the data either.
    pub(super) fn stop(&self) -> Option<Next> {
        let may_run = |task: &Task| {
            !task.status.state.is_terminal()
                && (task.desired == DesiredState::Running
                    || task.node.is_some_and(|node| self.down_since(node).is_none()))
        };
        let mut tasks = self.services().flat_map(|service| self.state.tasks_of(service.id));
        tasks.any(|task| may_run(task)).then(|| Next::Wait(format!("stopping {}", self.subject())))
    }

    /// The next job of a phase. The restore continues only while all of its nodes are up.
    pub(super) fn advance(&self, action: PartAction) -> Option<Next> {
        for part in self.operation.parts() {
            let Some(since) = self.unavailable_since(part) else { continue };
            let subject =
                format!("volume {} on {}", part.name, self.state.hostname(self.node(part)));
            return Some(match self.state.clock_steps().elapsed(since, self.now) < NODE_TIMEOUT {
                true => Next::Wait(format!("waiting for {subject}")),
                false => Next::fail(format!("{subject} became unavailable")),
            });
        }
        self.reachable_job(action)
    }

    pub(super) fn reachable_job(&self, action: PartAction) -> Option<Next> {
        let mut parts = self.operation.parts().iter().enumerate().filter(|(_, part)| {
            !part.has(action)
                && (action != PartAction::Load
                    || part.source.is_dump()
                    || self.operation.update().is_some())
        });
        parts.find_map(|(index, part)| {
            let node = self.node(part);
            let volume = part.existing.and_then(|id| self.state.volumes().get(id));
            let mut nodes = volume.into_iter().flat_map(|volume| volume.nodes()).chain([node]);
            if nodes.all(|node| self.state.member(node).is_none()) {
                let step = OperationStep::Done { part: index, action, copy: None };
                return Some(Next::Record(step, Vec::new()));
            }
            self.unavailable_since(part).is_none().then_some(Next::Job {
                part: index,
                node,
                action,
            })
        })
    }

    /// A node that is down may have switched, so the services stay held until it has undone that.
    fn undo(&self) -> Option<Next> {
        self.reachable_job(PartAction::Undo).or_else(|| {
            let part = self.operation.parts().iter().find(|part| !part.has(PartAction::Undo))?;
            let host = self.state.hostname(self.node(part));
            Some(Next::Blocked(format!(
                "a failed restore waits for {host} to put back volume {}; if that node will not \
                 return, run `docker node rm --force {host}`",
                part.name
            )))
        })
    }

    fn finish(&self) -> Next {
        if self.operation.error.is_some() {
            return Next::enter(Phase::Finished);
        }
        if self.operation.is_uninstall() {
            return super::uninstall::finish(self.state, self.operation, self.now);
        }
        let results = self.operation.parts().iter().map(|part| {
            let result = if part.existing.is_some() { "restored" } else { "created new" };
            format!("{result} volume {} on {}", part.name, self.state.hostname(self.node(part)))
        });
        self.finish_with(results.collect())
    }

    /// Ends the operation once its services have started, or names those that do not.
    pub(super) fn finish_with(&self, mut results: Vec<String>) -> Next {
        let mut warnings = BTreeSet::new();
        for volume in self.state.volumes().all().values() {
            let Some(outage) = self.state.volume_outage(volume) else { continue };
            let users = self.state.services_using(volume).into_iter();
            let waiting = users.filter(|service| self.operation.covers(&service.spec));
            warnings.extend(
                waiting.map(|service| format!("warning: service {} {outage}", service.spec.name)),
            );
        }
        let starting = self.services().find(|service| !self.has_started(service));
        if let Some(service) = starting.filter(|_| warnings.is_empty()) {
            let mut waiting = self.services().filter(|service| !self.has_started(service));
            let obstacle = waiting.find_map(|service| {
                let reason = unplaceable(self.state, &service.spec.task)?;
                Some(format!("service {}: {reason}", service.spec.name))
            });
            if self.state.clock_steps().elapsed(self.operation.updated_at, self.now) < START_TIMEOUT
            {
                return Next::Wait(
                    obstacle.unwrap_or_else(|| format!("starting {}", self.subject())),
                );
            }
            warnings.extend(obstacle.map(|obstacle| format!("warning: {obstacle}")));
            let name = &service.spec.name;
            warnings.insert(format!(
                "warning: service {name} is not running: see `bramble why {name}`"
            ));
        }
        results.extend(warnings);
        Next::Record(OperationStep::Enter(Phase::Finished), results)
    }

    fn has_started(&self, service: &Service) -> bool {
        let is_complete = |task: &Task| {
            task.status.state == TaskState::Complete && task.desired == DesiredState::Running
        };
        let replicas = self.state.replicas(service);
        service.spec.mode.is_job()
            || replicas.running >= replicas.desired
            || self.state.tasks_of(service.id).any(|task| is_complete(task))
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        let all = self.state.services().values().map(AsRef::as_ref);
        all.filter(|service: &&Service| self.operation.covers(&service.spec))
    }

    fn subject(&self) -> String {
        let names = self.operation.stacks.iter().chain(&self.operation.services);
        Vec::from_iter(names.map(String::as_str)).join(", ")
    }

    /// Staged files are inside a replicated volume's image, so they fail over with it.
    pub(super) fn node(&self, part: &RestorePart) -> NodeId {
        let volume = part.existing.and_then(|id| self.state.volumes().get(id));
        volume.filter(|volume| volume.replication.is_some()).map_or(part.node, |volume| volume.node)
    }

    pub(super) fn unavailable_since(&self, part: &RestorePart) -> Option<Timestamp> {
        let volume = part.existing.and_then(|id| self.state.volumes().get(id));
        let is_unmounted =
            volume.is_some_and(|volume| volume.replication.is_some() && !volume.is_usable());
        self.down_since(self.node(part))
            .or_else(|| is_unmounted.then_some(self.operation.updated_at))
    }

    fn down_since(&self, node: NodeId) -> Option<Timestamp> {
        let Some(node) = self.state.member(node) else { return Some(Timestamp::default()) };
        (node.status.state == NodeState::Down).then_some(node.status.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{World, spec};

    #[test]
    fn a_service_that_cannot_be_placed_is_named_at_once_and_in_the_result() {
        let mut world = World::new(1);
        let web = world.create(spec("web", 1));
        world.change_task(web, |task| task.resources.reserved_memory_bytes = 1 << 39);
        world.settle();
        let services = BTreeSet::from(["web".to_owned()]);
        let operation = Operation { services, updated_at: world.now, ..Operation::default() };
        for now in [world.now, world.now + START_TIMEOUT] {
            let next = Progress { state: &world.state, operation: &operation, now }.finish();
            assert_eq!(matches!(next, Next::Wait(_)), now == world.now);
            assert!(format!("{next:?}").contains("service web: no node can run it"), "{next:?}");
        }
    }
}
