//! Commands about replicated volumes. Each is applied to a clone, so a rejection changes nothing.

mod step;

use std::sync::Arc;

use super::{super::Stamp, refusal};
use crate::{
    ClusterState, Kind, NodeId, NodeState, Rejection, Replica, Replication, ReplicationCommand,
    ReplicationPhase, RetiredCopy, Version, Volume, VolumeId,
    rejection::check_version,
    volume::replication::options::{MANAGED_SIZE, checked_size},
};

/// A recovered cluster skips every epoch that its lost entries could have used.
const RECOVERY_EPOCHS: u64 = 1 << 32;

impl ClusterState {
    pub(in crate::apply) fn apply_replication(
        &mut self,
        command: &ReplicationCommand,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let changed = match command {
            ReplicationCommand::Enable { id, version, size } => {
                let volume = self.idle_volume(*id)?;
                check_version(Kind::Volume, id, *version, volume.version)?;
                self.enabled(volume.clone(), checked_size(*size)?, stamp)?
            }
            ReplicationCommand::Disable { id } => self.disabled(*id)?,
            ReplicationCommand::Promote { id, node } => self.promoted(*id, *node)?,
            ReplicationCommand::Step { id, epoch, step } => {
                let (volume, replication) = self.replicated_volume(*id)?;
                if *epoch != replication.epoch {
                    let (planned, current) = (Version(*epoch), Version(replication.epoch));
                    return Err(Rejection::Stale {
                        kind: Kind::Volume,
                        id: id.to_string(),
                        planned,
                        current,
                    });
                }
                step::take(self, volume.clone(), replication, step, stamp)
                    .map_err(|reason| refusal(&volume, reason))?
            }
            ReplicationCommand::RequireConsent => {
                self.require_consent(stamp);
                return Ok(());
            }
            ReplicationCommand::Deleted(copy) => {
                Arc::make_mut(&mut self.volumes.survey).retired.remove(copy);
                return Ok(());
            }
        };
        let id = changed.copy.id;
        let source = self.volumes.get(id).and_then(|it| it.replication.as_ref()?.source.clone());
        self.store_replicated(changed, stamp);
        source.inspect(|path| self.settle_import(path, id, stamp));
        Ok(())
    }

    /// Starts a conversion for a policy.
    pub(in crate::apply) fn replicate_managed(
        &mut self,
        id: VolumeId,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let volume = self.idle_volume(id)?;
        let source = volume.awaited_path().filter(|path| self.running_import(path) == Some(path));
        if volume.replication.is_some() || (source.is_none() && !self.awaits_replication(volume)) {
            return Err(refusal(volume, "no policy requests its conversion"));
        }
        let mut changed = self.enabled(volume.clone(), MANAGED_SIZE, stamp)?;
        if let Some(replication) = &mut changed.replication {
            (replication.is_managed, replication.needs_size) = (true, true);
            replication.source = source.map(str::to_owned);
        }
        self.store_replicated(changed, stamp);
        Ok(())
    }

    /// Orders the deletion of the images of a volume that is being removed.
    pub(super) fn retire_volume(&mut self, id: VolumeId) -> Result<(), Rejection> {
        let volume = self.idle_volume(id)?;
        if volume.replication.is_some()
            && !volume.is_superseded
            && let Some(task) = self.tasks_using(volume).next()
        {
            return Err(refusal(volume, format!("it is in use by service {}", task.service_name)));
        }
        self.retire_copies(id, None);
        Ok(())
    }

    /// Stores a changed volume under its next epoch.
    fn store_replicated(&mut self, mut changed: Volume, stamp: Stamp) {
        if let Some(replication) = &mut changed.replication {
            replication.epoch = replication.epoch.saturating_add(1);
        }
        self.retire_copies(changed.copy.id, changed.replication.as_ref());
        self.volumes.change(changed.copy.id, stamp.version, |volume| *volume = changed);
    }

    /// Orders the deletion of the images that `next` no longer lists.
    fn retire_copies(&mut self, volume: VolumeId, next: Option<&Replication>) {
        let Some(before) = self.volumes.get(volume).and_then(|it| it.replication.clone()) else {
            return;
        };
        for (node, copy) in before.copies {
            if self.member(node).is_some() && next.is_none_or(|it| !it.copies.contains_key(&node)) {
                let retired =
                    RetiredCopy { node, volume, placed: copy.placed, minor: before.minor };
                Arc::make_mut(&mut self.volumes.survey).retired.insert(retired);
            }
        }
    }

    fn replicated_volume(&self, id: VolumeId) -> Result<(Volume, Replication), Rejection> {
        let volume = self.idle_volume(id)?;
        let replication =
            volume.replication.clone().ok_or_else(|| refusal(volume, "it is not replicated"))?;
        Ok((volume.clone(), replication))
    }

    fn enabled(&self, volume: Volume, size: u64, stamp: Stamp) -> Result<Volume, Rejection> {
        let replication = match &volume.replication {
            Some(it) if size < it.size => {
                return Err(refusal(
                    &volume,
                    format!("it cannot shrink from {} MiB", it.size >> 20),
                ));
            }
            Some(it)
                if it.phase == ReplicationPhase::Active
                    || (size == it.size && !it.is_imported()) =>
            {
                Replication { size, ..it.clone() }
            }
            Some(_) => return Err(refusal(&volume, "it is being converted; try again afterwards")),
            None => {
                self.available_volume(volume.copy.id)?;
                if let Some(reason) = self.conversion_obstacle(&volume) {
                    return Err(refusal(&volume, reason));
                }
                Replication {
                    // Above the epochs of an earlier conversion, whose steps may still be in flight.
                    epoch: stamp.version.0.saturating_mul(crate::limits::COMMANDS as u64),
                    size,
                    minor: self.free_minor().unwrap_or_default(),
                    copies: [(volume.node, self.new_replica(volume.node, stamp))].into(),
                    ..Replication::default()
                }
            }
        };
        Ok(Volume { replication: Some(replication), replication_error: String::new(), ..volume })
    }

    fn disabled(&self, id: VolumeId) -> Result<Volume, Rejection> {
        let (volume, mut replication) = self.replicated_volume(id)?;
        for user in &volume.users {
            let Some(service) = self.service_by_name(&user.service) else { continue };
            let sources = self.volumes.sources(service, &service.spec.task, user.slot);
            if sources
                .iter()
                .any(|it| it.name == volume.copy.name && it.mount.replicated_size().is_some())
            {
                let reason = format!(
                    "service {} requests `replicas: 2`: remove that option first",
                    user.service
                );
                return Err(refusal(&volume, reason));
            }
        }
        if replication.phase == ReplicationPhase::Active {
            self.available_volume(id)?;
            replication.phase = ReplicationPhase::StoppingForExport;
        }
        let replication = Some(replication).filter(Replication::is_imported);
        Ok(Volume { replication, replication_error: String::new(), ..volume })
    }

    /// Only records the consent. The other copy stays in sync until this one has claimed.
    fn promoted(&self, id: VolumeId, node: NodeId) -> Result<Volume, Rejection> {
        let (volume, mut replication) = self.replicated_volume(id)?;
        let host = self.hostname(node);
        let reason = if self.volume_outage(&volume).is_none()
            || self.failover_node(&volume).is_some_and(|other| other != node)
        {
            "a current copy is available; to change its node, use `bramble volume move`".to_owned()
        } else if !replication.copies.get(&node).is_some_and(|copy| copy.has_data) {
            format!("{host} has no complete copy of it")
        } else if self.member(node).is_none_or(|it| it.status.state == NodeState::Down) {
            format!("{host} is down")
        } else if node != volume.node && self.volumes.local(&volume.copy.name, node).is_some() {
            format!("{host} has another volume of that name")
        } else {
            // The node reports the failure again if it persists, which ends the nomination.
            if let Some(copy) = replication.copies.get_mut(&node).filter(|it| !it.is_in_sync) {
                copy.failure = None;
            }
            (replication.nominee, replication.forced) = (Some(node), Some(node));
            return Ok(Volume { replication: Some(replication), ..volume });
        };
        Err(refusal(&volume, reason))
    }

    fn require_consent(&mut self, stamp: Stamp) {
        let volumes = self.volumes.clone();
        for (volume, before) in volumes.replicated().filter(|(_, it)| it.is_imported()) {
            let epoch = before.epoch.saturating_add(RECOVERY_EPOCHS);
            let replication = Replication {
                epoch,
                claimed: epoch,
                needs_consent: true,
                is_mounted: false,
                nominee: None,
                forced: None,
                handover: None,
                move_to: None,
                fallback: None,
                ..before.clone()
            };
            self.store_replicated(
                Volume { replication: Some(replication), ..volume.clone() },
                stamp,
            );
        }
    }

    fn new_replica(&self, node: NodeId, stamp: Stamp) -> Replica {
        Replica { placed: stamp.version, hostname: self.hostname(node), ..Replica::default() }
    }
}
