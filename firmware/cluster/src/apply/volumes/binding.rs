//! Binding slots to volumes: when tracking starts, and when a task is assigned.

use std::{collections::BTreeSet, sync::Arc};

use super::super::Stamp;
use crate::{
    ClusterState, NodeId, Rejection, Service, Slot, Task, TaskId, TaskSpec, Volume, VolumeState,
    VolumeSurvey, VolumeUser, limits,
};

impl ClusterState {
    /// Starts tracking: each slot is bound to the data on the node where it last ran.
    pub(super) fn track_volumes(&mut self, stamp: Stamp) {
        if self.volumes.is_tracked() {
            return;
        }
        let before = self.clone();
        self.start_survey(stamp);
        for service in before.services().values() {
            let mut slots: BTreeSet<Slot> = before.tasks_of(service.id).map(|it| it.slot).collect();
            // A slot that was scaled away must not bring back an outdated copy in place of the one
            // in use, so its location counts only if the service has no other.
            if slots.is_empty() {
                slots.extend(service.volumes.keys());
            }
            for slot in slots {
                self.adopt_slot(&before, service, slot, stamp);
            }
            if !service.volumes.is_empty() {
                self.services.put(Service { volumes: [].into(), ..Service::clone(service) });
            }
        }
        for node in before.nodes.keys() {
            self.explain_volumes(*node, stamp);
        }
    }

    fn adopt_slot(&mut self, before: &Self, service: &Service, slot: Slot, stamp: Stamp) {
        let tasks = || before.tasks_in(service.id, slot);
        let placed = || tasks().filter(|it| it.is_alive()).max_by_key(|it| it.created)?.node;
        let ran_on = before.data_node(service, slot);
        let Some(node) = ran_on.or_else(placed) else { return };
        let user = VolumeUser { service: service.spec.name.clone(), slot };
        let hostname = self.hostname(node);
        let ran: Vec<_> = tasks().filter(|it| it.started_at.is_some()).collect();
        let running = ran.iter().filter(|it| it.is_alive() && it.node == Some(node));
        for spec in running.map(|task| &task.spec).chain([&service.spec.task]) {
            for source in self.volumes.sources(service, spec, slot) {
                self.volumes.bind(&source, &user, (node, &hostname), stamp.version);
                let mounts = |task: &&Arc<Task>| {
                    self.volumes.of_task(task).any(|(it, _)| it.name == source.name)
                };
                let is_remembered = ran.is_empty() && service.volumes.contains_key(&slot);
                if (is_remembered || ran.iter().any(mounts))
                    && let Some(volume) = self.volumes.bound(&source.name, &user.service, slot)
                {
                    let adopt = |volume: &mut Volume| volume.state = VolumeState::Adopted;
                    self.volumes.change(volume.copy.id, stamp.version, adopt);
                }
            }
        }
    }

    /// Starts a survey if a change to a service alters the data that it mounts.
    pub(in crate::apply) fn survey_after(&mut self, sides: [Option<&Service>; 2], stamp: Stamp) {
        let [before, after] = sides.map(|side| side.map(written_names).unwrap_or_default());
        if self.volumes.is_tracked() && before != after {
            self.start_survey(stamp);
        }
    }

    pub(in crate::apply) fn start_survey(&mut self, stamp: Stamp) {
        let names = self.services().values().flat_map(|service| written_names(service)).collect();
        let retired = self.volumes.survey.retired.clone();
        let policies = self.protection().into_iter().flat_map(|it| it.stacks.values());
        let caches = policies.flat_map(|policy| policy.caches.clone()).collect();
        let inputs = self.volumes.survey.inputs.clone();
        let survey = VolumeSurvey { version: stamp.version, names, retired, caches, inputs };
        self.volumes.survey = Arc::new(survey);
        self.volumes.surveyed_at = stamp.at;
    }

    /// Rejects a placement that would separate a slot from its data, however stale its plan was.
    pub(in crate::apply) fn check_volumes(
        &self,
        (service, spec, slot): (&Service, &TaskSpec, Slot),
        node: NodeId,
    ) -> Result<(), Rejection> {
        let misplaced = || Rejection::invalid("node", "the slot's volumes are on another node");
        let may_leave = service.spec.may_leave_volumes();
        if !self.volumes.is_tracked() {
            // Format 2 applies the same entries, so this must remain exactly its rule.
            let home = service.volume_node(slot).filter(|home| self.member(*home).is_some());
            let is_allowed = may_leave || home.is_none_or(|home| home == node);
            return if is_allowed { Ok(()) } else { Err(misplaced()) };
        }
        for source in self.volumes.sources(service, spec, slot) {
            let bound = self.volumes.bound(&source.name, &service.spec.name, slot);
            let expected = bound.or_else(|| self.volumes.replicated_named(&source.name));
            if expected.is_some_and(|it| it.replication.is_some() && it.node != node) {
                return Err(misplaced());
            }
            let is_allowed = match bound {
                Some(bound) => bound.node == node && bound.state != VolumeState::Missing,
                None if self.volumes.local(&source.name, node).is_some() => true,
                None if self.volumes.all().len() >= limits::VOLUMES => {
                    return Err(Rejection::over_limit("volumes", limits::VOLUMES));
                }
                None => {
                    let attracts = |it: &Volume| !it.is_superseded && !it.copy.is_path();
                    service.spec.has_copy_per_node()
                        || !self.volumes.named(&source.name).any(attracts)
                }
            };
            if !is_allowed && !may_leave {
                return Err(misplaced());
            }
        }
        Ok(())
    }

    /// Binds the slot of a newly assigned task to the volumes on its node.
    pub(in crate::apply) fn bind_volumes(&mut self, id: TaskId, stamp: Stamp) {
        if !self.volumes.is_tracked() {
            return;
        }
        let Some(task) = self.tasks.get(&id).cloned() else { return };
        let (Some(node), Some(service)) = (task.node, self.service(task.service)) else { return };
        for source in self.volumes.sources(service, &task.spec, task.slot) {
            let user = VolumeUser { service: task.service_name.clone(), slot: task.slot };
            let hostname = self.hostname(node);
            self.volumes.bind(&source, &user, (node, &hostname), stamp.version);
        }
    }
}

/// The volume names and writable paths of a service's first slot.
fn written_names(service: &Service) -> BTreeSet<String> {
    let mounts = service.spec.task.container.mounts.iter().filter(|it| !it.is_read_only_bind());
    let owner = (service.id, service.spec.name.as_str());
    mounts.filter_map(|mount| Some(mount.data_source(owner, Slot::Replica(1))?.name)).collect()
}
