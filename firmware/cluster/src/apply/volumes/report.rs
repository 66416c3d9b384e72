//! Reconciling the catalog with the volumes that a node finds on its disk.

use std::collections::BTreeMap;

use super::super::Stamp;
use crate::{
    ClusterState, MigrationPhase, NodeId, Rejection, TaskState, Volume, VolumeCopy, VolumeId,
    VolumeReport, VolumeState, limits,
};

impl ClusterState {
    pub(super) fn report_volumes(
        &mut self,
        report: &VolumeReport,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        self.member(report.node).ok_or_else(|| self.missing_node_error(report.node))?;
        let unknown = report.copies.iter().filter(|it| self.volumes.get(it.id).is_none()).count();
        if self.volumes.all().len() + unknown > limits::VOLUMES {
            return Err(Rejection::over_limit("volumes", limits::VOLUMES));
        }
        self.track_volumes(stamp);
        let known = self.volumes.on_node(report.node).filter(|it| it.version <= report.seen);
        let known = known.filter(|it| !self.has_image(report.node, it.copy.id));
        let (provisional, known): (Vec<_>, Vec<_>) =
            known.cloned().partition(|it| it.is_new() || it.state == VolumeState::Adopted);
        let found: BTreeMap<_, _> = report.copies.iter().map(|it| (&it.name, it)).collect();
        for volume in &known {
            match found
                .get(&volume.copy.name)
                .filter(|copy| copy.holds(&volume.copy) || (copy.is_path() && is_abandoned(volume)))
            {
                Some(copy) => self.confirm_copy(copy, report, stamp),
                None => self.mark_missing(volume, stamp),
            }
        }
        for copy in &report.copies {
            self.register_copy(copy, report, stamp);
            self.follow_disk(copy, stamp);
        }
        for volume in &provisional {
            self.resolve_provisional(volume, report, stamp);
        }
        if report.seen >= self.volumes.survey.version {
            self.volumes.answers.insert(report.node, self.volumes.survey.version);
        }
        Ok(())
    }

    /// Whether a volume's directory on a node does not reflect its data.
    fn has_image(&self, node: NodeId, id: VolumeId) -> bool {
        self.volumes.get(id).is_some_and(|it| it.replication.is_some())
            || self.volumes.survey.is_retiring(node, id)
    }

    fn confirm_copy(&mut self, copy: &VolumeCopy, report: &VolumeReport, stamp: Stamp) {
        let hostname = self.hostname(report.node);
        self.volumes.change(copy.id, stamp.version, |volume| {
            (volume.copy, volume.state) = (copy.clone(), VolumeState::Ready);
            (volume.node, volume.hostname) = (report.node, hostname);
            if copy.is_shared {
                volume.users.clear();
            }
        });
    }

    fn mark_missing(&mut self, volume: &Volume, stamp: Stamp) {
        // An unmounted network file system must not be mistaken for a new, empty directory.
        let is_mount_point = volume.copy.is_shared
            && volume.copy.is_path()
            && self.volumes.survey.names.contains(&volume.copy.name);
        if volume.users.is_empty() && volume.migration.is_none() && !is_mount_point {
            return self.volumes.remove(volume.copy.id);
        }
        self.volumes.change(volume.copy.id, stamp.version, |it| it.state = VolumeState::Missing);
    }

    /// Handles a copy that is unknown, or whose volume is recorded on another node.
    fn register_copy(&mut self, copy: &VolumeCopy, report: &VolumeReport, stamp: Stamp) {
        if self.has_image(report.node, copy.id) {
            return;
        }
        let Some(known) = self.volumes.get(copy.id) else {
            return self.volumes.put(Volume {
                copy: copy.clone(),
                version: stamp.version,
                node: report.node,
                hostname: self.hostname(report.node),
                last_epoch: copy.epoch,
                ..Volume::default()
            });
        };
        if known.node == report.node || known.version > report.seen || known.copy.name != copy.name
        {
            return;
        }
        if let Some(mut migration) = known.migration {
            if (migration.to, known.last_epoch) == (report.node, copy.epoch) {
                migration.phase = MigrationPhase::Copied;
                self.volumes.change(copy.id, stamp.version, |it| it.migration = Some(migration));
            }
        } else if copy.holds(&known.copy) && self.member(known.node).is_none() {
            // The same disk has rejoined under a new node id.
            self.confirm_copy(copy, report, stamp);
        }
    }

    /// Replaces a new or adopted volume by the one that the node has under its name.
    fn resolve_provisional(&mut self, volume: &Volume, report: &VolumeReport, stamp: Stamp) {
        let local = self.volumes.local(&volume.copy.name, report.node);
        if let Some(id) = local.filter(|it| it.state == VolumeState::Ready).map(|it| it.copy.id) {
            self.volumes.remove(volume.copy.id);
            self.volumes.change(id, stamp.version, |real| {
                real.users.extend(volume.users.iter().filter(|_| !real.copy.is_shared).cloned());
                real.is_superseded = false;
            });
        } else if !volume.is_new() {
            self.mark_missing(volume, stamp);
        } else if let Some(error) = report.failures.get(&volume.copy.id) {
            let unstarted = self.tasks_using(volume).filter(|task| task.started_at.is_none());
            for id in unstarted.map(|task| task.id).collect::<Vec<_>>() {
                self.change_task(id, stamp, |task| {
                    (task.status.state, task.status.since) = (TaskState::Rejected, stamp.at);
                    task.status.set_error(error);
                });
            }
            self.volumes.remove(volume.copy.id);
        }
    }
}

/// Whether no slot depends on the contents any more, so whatever is at the path now takes over.
fn is_abandoned(volume: &Volume) -> bool {
    volume.users.is_empty() && !volume.copy.is_shared
}
