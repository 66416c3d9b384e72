//! The state machine of a migration. Every step checks its own precondition, so a late or
//! repeated command cannot commit an incomplete copy.

use std::collections::BTreeSet;

use super::{super::Stamp, refusal};
use crate::{
    ClusterState, Kind, Migration, MigrationPhase, MigrationStep, NodeId, Rejection, Slot, Version,
    Volume, VolumeId, VolumeState, limits,
};

impl ClusterState {
    pub(super) fn start_migration(
        &mut self,
        ids: &BTreeSet<VolumeId>,
        to: NodeId,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        self.member(to).ok_or_else(|| self.missing_node_error(to))?;
        for id in ids {
            let volume = self.available_volume(*id)?;
            if volume.replication.is_none()
                && self
                    .volumes
                    .survey
                    .retired
                    .iter()
                    .any(|it| it.volume == *id && [to, volume.node].contains(&it.node))
            {
                return Err(refusal(
                    volume,
                    "its former images are still being deleted; try again",
                ));
            }
            // The service may be deployed again, and would then start empty on the source.
            if let Some(user) = volume.users.first()
                && volume.users.iter().all(|user| matches!(user.slot, Slot::Node(_)))
            {
                return Err(refusal(
                    volume,
                    format!("it belongs to global service {}", user.service),
                ));
            }
            if self.volumes.local(&volume.copy.name, to).is_some() {
                let reason = format!("{} already has a volume of that name", self.hostname(to));
                return Err(refusal(volume, reason));
            }
        }
        let migration = Migration { started: stamp.version, to, phase: MigrationPhase::Stopping };
        for id in ids {
            self.volumes.change(*id, stamp.version, |volume| {
                volume.last_epoch = volume.last_epoch.saturating_add(1);
                match &mut volume.replication {
                    Some(replication) => replication.move_to = Some(to),
                    None => volume.migration = Some(migration),
                }
                volume.migration_error.clear();
            });
        }
        Ok(())
    }

    pub(super) fn step_migration(
        &mut self,
        started: Version,
        step: &MigrationStep,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let migrating = self.volumes.unsettled().filter_map(|it| Some((it.clone(), it.migration?)));
        let group: Vec<(Volume, Migration)> =
            migrating.filter(|(_, it)| it.started == started).collect();
        if group.is_empty() {
            return Err(Rejection::not_found(Kind::Volume, format!("migration {started}")));
        }
        for (volume, Migration { phase, to, .. }) in &group {
            let is_due = match step {
                MigrationStep::Copy => {
                    *phase == MigrationPhase::Stopping && self.tasks_using(volume).next().is_none()
                }
                MigrationStep::Commit => {
                    *phase == MigrationPhase::Copied && self.member(*to).is_some()
                }
                MigrationStep::Abort(_) => true,
            };
            if !is_due {
                return Err(refusal(volume, "its migration is not ready for this step"));
            }
        }
        for (volume, migration) in group {
            let hostname = self.hostname(migration.to);
            self.volumes.change(volume.copy.id, stamp.version, |volume| match step {
                MigrationStep::Copy => {
                    volume.migration =
                        Some(Migration { phase: MigrationPhase::Copying, ..migration });
                }
                MigrationStep::Commit => {
                    (volume.node, volume.hostname) = (migration.to, hostname);
                    (volume.copy.epoch, volume.migration) = (volume.last_epoch, None);
                    volume.state = VolumeState::Ready;
                    volume.users.retain(|user| matches!(user.slot, Slot::Replica(_)));
                }
                MigrationStep::Abort(reason) => {
                    volume.migration = None;
                    volume.migration_error = limits::truncated(reason).to_owned();
                }
            });
        }
        Ok(())
    }
}
