//! Binding slots to volumes: when tracking starts, and when a task is assigned.

use std::{collections::BTreeSet, sync::Arc};

use super::super::Stamp;
use crate::{
    ClusterState, MountClass, NodeId, Rejection, Service, Slot, Task, TaskId, TaskSpec, Volume,
    VolumeState, VolumeSurvey, VolumeUser, limits,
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

    /// Extends tracking: each slot is bound to the installed data on the node of its newest live task.
    pub(super) fn track_installed_data(&mut self, stamp: Stamp) {
        if self.volumes.survey.has_installed_data {
            return;
        }
        self.track_volumes(stamp);
        Arc::make_mut(&mut self.volumes.survey).has_installed_data = true;
        self.start_survey(stamp);
        let before = self.clone();
        let mut tasks = Vec::from_iter(before.tasks().values().filter(|task| task.is_alive()));
        tasks.sort_by_key(|task| (task.created, task.id));
        for task in tasks.into_iter().rev() {
            let Some(node) = task.node else { continue };
            let user = VolumeUser { service: task.service_name.clone(), slot: task.slot };
            let hostname = self.hostname(node);
            for (source, _) in before.volumes.of_task(task) {
                let is_bound = self.volumes.bound(&source.name, &user.service, user.slot).is_some();
                if is_bound || !source.mount.binds_installed_data() {
                    continue;
                }
                self.volumes.bind(&source, &user, (node, &hostname), stamp.version);
                let bound = self.volumes.bound(&source.name, &user.service, user.slot);
                let used = bound.filter(|volume| volume.is_new() && task.started_at.is_some());
                if let Some(id) = used.map(|volume| volume.copy.id) {
                    self.volumes
                        .change(id, stamp.version, |volume| volume.state = VolumeState::Adopted);
                }
            }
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
        let names = |service: &Service| written_names(&self.volumes.survey, service);
        let [before, after] = sides.map(|side| side.map(names).unwrap_or_default());
        if self.volumes.is_tracked() && before != after {
            self.start_survey(stamp);
        }
    }

    pub(in crate::apply) fn start_survey(&mut self, stamp: Stamp) {
        let previous = VolumeSurvey::clone(&self.volumes.survey);
        let names = self
            .services()
            .values()
            .flat_map(|service| written_names(&previous, service))
            .collect();
        let policies = self.protection().into_iter().flat_map(|it| it.stacks.values());
        let caches = policies.flat_map(|policy| policy.caches.clone()).collect();
        let survey = VolumeSurvey { version: stamp.version, names, caches, ..previous };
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
fn written_names(survey: &VolumeSurvey, service: &Service) -> BTreeSet<String> {
    let mounts = service.spec.task.container.mounts.iter();
    let owner = (service.id, service.spec.name.as_str());
    let sources = mounts.filter_map(|mount| mount.data_source(owner, Slot::Replica(1)));
    let written =
        sources.filter(|source| survey.class_of(source.mount, &source.name) == MountClass::Data);
    written.map(|source| source.name).collect()
}
