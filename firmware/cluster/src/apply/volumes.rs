//! Commands about volumes.

mod binding;
mod inputs;
mod migration;
mod replication;
mod report;
mod untracked;

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Divergence, Feature, Kind, NodeId, NodeState, Outcome, Rejection,
    ServiceId, Slot, Volume, VolumeCommand, VolumeId, VolumeState, VolumeUser,
    rejection::check_version,
};

impl ClusterState {
    pub(super) fn apply_volume(&mut self, command: &VolumeCommand, stamp: Stamp) -> Outcome {
        let before = self.volumes.clone();
        match command {
            VolumeCommand::Track => self.track_volumes(stamp),
            VolumeCommand::TrackInstalledData => self.track_installed_data(stamp),
            VolumeCommand::Report(report) => self.report_volumes(report, stamp)?,
            VolumeCommand::SurveyInputs(paths) => self.survey_inputs(paths),
            VolumeCommand::ReportInputs { node, found } => self.report_inputs(*node, found)?,
            VolumeCommand::Remove { id, version } => {
                check_version(Kind::Volume, id, *version, self.idle_volume(*id)?.version)?;
                self.retire_volume(*id)?;
                self.volumes.remove(*id);
            }
            VolumeCommand::Replication(command) => self.apply_replication(command, stamp)?,
            VolumeCommand::Use { id, replaces } => self.use_volume(*id, *replaces, stamp)?,
            VolumeCommand::UseAll(switches) => {
                let mut next = self.clone();
                for (id, replaced) in switches {
                    next.idle_volume(*replaced)?;
                    next.use_volume(*id, Some(*replaced), stamp)?;
                }
                *self = next;
            }
            VolumeCommand::Dismiss(ids) => {
                for id in ids {
                    self.volumes.change(*id, stamp.version, |volume| volume.divergence = None);
                }
            }
            VolumeCommand::Place { service, node } => self.place_volumes(*service, *node, stamp)?,
            VolumeCommand::Discard { id } => self.discard_volume(*id, stamp)?,
            VolumeCommand::StartMigration { ids, to } => self.start_migration(ids, *to, stamp)?,
            VolumeCommand::StepMigration { started, step } => {
                self.step_migration(*started, step, stamp)?;
            }
        }
        Ok(if self.volumes == before { Applied::Unchanged } else { Applied::Done })
    }

    /// Forgets the volumes of a departed node that no service needs.
    pub(super) fn forget_spare_volumes(&mut self, node: NodeId) {
        let is_spare = |it: &&Volume| {
            it.replication.is_none()
                && it.users.is_empty()
                && (it.is_superseded || it.copy.is_shared || it.copy.is_empty)
        };
        let spare: Vec<_> =
            self.volumes.on_node(node).filter(is_spare).map(|it| it.copy.id).collect();
        spare.into_iter().for_each(|id| self.volumes.remove(id));
        self.volumes.answers.remove(&node);
        Arc::make_mut(&mut self.volumes.survey).retired.retain(|it| it.node != node);
    }

    /// A volume that exists and is not migrating.
    fn idle_volume(&self, id: VolumeId) -> Result<&Volume, Rejection> {
        let volume = self.volumes.get(id).ok_or_else(|| Rejection::not_found(Kind::Volume, id))?;
        match volume.migration {
            Some(_) => Err(refusal(volume, "it is being moved; try again when the move has ended")),
            None => Ok(volume),
        }
    }

    /// An idle volume whose data is available.
    pub(super) fn available_volume(&self, id: VolumeId) -> Result<&Volume, Rejection> {
        let volume = self.idle_volume(id)?;
        if !volume.is_usable() || self.volume_outage(volume).is_some() {
            return Err(refusal(volume, "it is not available; see `bramble volume ls`"));
        }
        Ok(volume)
    }

    fn use_volume(
        &mut self,
        id: VolumeId,
        replaces: Option<VolumeId>,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let chosen = self.available_volume(id)?.clone();
        let others = self.volumes.named(&chosen.copy.name).map(|other| other.copy.id);
        let others = others.filter(|other| *other != id && replaces.is_none_or(|it| it == *other));
        let others = others.map(|other| self.idle_volume(other).cloned());
        for other in others.collect::<Result<Vec<_>, _>>()? {
            let is_replaced = replaces.is_some() || other.hostname == chosen.hostname;
            let has_own_copy = |user: &VolumeUser| {
                self.service_by_name(&user.service).is_some_and(|service| {
                    let sources = self.volumes.sources(service, &service.spec.task, user.slot);
                    service.spec.has_copy_per_node()
                        && sources.iter().any(|it| it.name == other.copy.name && !it.is_per_slot)
                })
            };
            let mut users = other.users.clone();
            users.retain(|user| is_replaced || !has_own_copy(user));
            self.unbind(&other, |user| users.contains(user), stamp);
            users.retain(|user| !matches!(user.slot, Slot::Node(node) if node != chosen.node));
            self.volumes.change(id, stamp.version, |volume| volume.users.extend(users));
        }
        self.volumes.change(id, stamp.version, |volume| volume.is_superseded = false);
        Ok(())
    }

    /// Copies of the same name on other nodes lose their users, who would otherwise return to them.
    fn place_volumes(
        &mut self,
        service: ServiceId,
        node: NodeId,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let missing = || Rejection::not_found(Kind::Service, service);
        let service = self.service(service).ok_or_else(missing)?.clone();
        self.member(node).ok_or_else(|| self.missing_node_error(node))?;
        self.track_volumes(stamp);
        let user = VolumeUser { service: service.spec.name.clone(), slot: Slot::Replica(1) };
        let hostname = self.hostname(node);
        for source in self.volumes.sources(&service, &service.spec.task, user.slot) {
            let others = self.volumes.named(&source.name).filter(|other| other.node != node);
            for other in Vec::from_iter(others.filter(|other| !other.copy.is_shared).cloned()) {
                self.unbind(&other, |_| true, stamp);
            }
            self.volumes.bind(&source, &user, (node, &hostname), stamp.version);
        }
        Ok(())
    }

    fn discard_volume(&mut self, id: VolumeId, stamp: Stamp) -> Result<(), Rejection> {
        let volume = self.idle_volume(id)?.clone();
        let is_available =
            self.volume_outage(&volume).is_none() || self.failover_node(&volume).is_some();
        if is_available && !volume.copy.is_path() {
            return Err(refusal(&volume, "it is available; to delete it, use `bramble volume rm`"));
        }
        self.unbind(&volume, |_| true, stamp);
        Ok(())
    }

    /// Removes users from a volume. With none left it is superseded, or forgotten if it is gone.
    fn unbind(&mut self, volume: &Volume, leaves: impl Fn(&VolumeUser) -> bool, stamp: Stamp) {
        let is_gone = volume.state != VolumeState::Ready
            || volume.nodes().all(|node| self.member(node).is_none());
        if is_gone && volume.users.iter().all(&leaves) {
            return self.volumes.remove(volume.copy.id);
        }
        let divergence = volume.divergence.or_else(|| self.divergence_of(volume, stamp));
        self.volumes.change(volume.copy.id, stamp.version, |volume| {
            volume.users.retain(|user| !leaves(user));
            volume.is_superseded = volume.users.is_empty();
            volume.divergence = divergence.filter(|_| volume.is_superseded);
        });
    }

    /// Logs of earlier releases must replay to the same state, so this needs every member's support.
    fn divergence_of(&self, volume: &Volume, stamp: Stamp) -> Option<Divergence> {
        let status = &self.member(volume.node)?.status;
        let is_left_behind = status.state == NodeState::Down && !volume.users.is_empty();
        (is_left_behind && self.supports(Feature::Trash))
            .then_some(Divergence { offline_at: status.since, replaced_at: stamp.at })
    }

    /// A node's host name, or its ID if it was removed.
    pub fn hostname(&self, node: NodeId) -> String {
        self.node(node).map_or_else(|| node.to_string(), |it| it.description.hostname.clone())
    }
}

fn refusal(volume: &Volume, reason: impl Into<String>) -> Rejection {
    let field = format!("request for volume {} on {}", volume.copy.name, volume.hostname);
    Rejection::invalid(field, reason)
}
