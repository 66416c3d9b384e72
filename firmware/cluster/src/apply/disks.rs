//! Commands about disks and shares.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, DiskCommand, DiskSpec, Outcome, Rejection, Volume, VolumeCopy,
    VolumeState, is_within, limits,
};

impl ClusterState {
    pub(super) fn apply_disk(&mut self, command: &DiskCommand, stamp: Stamp) -> Outcome {
        match command {
            // The bind mounts on it stay in the catalog, so that their services wait for it.
            DiskCommand::Remove(name) => {
                self.require_unused_disk(name)?;
                Arc::make_mut(&mut self.disks).remove(name);
            }
            DiskCommand::Set { name, disk, force } => {
                self.check_disk(name, disk, *force)?;
                // The disk takes the place of empty directories. Services wait for any other data
                // until the disk has it.
                let is_spare = |it: &Volume| {
                    let has_data =
                        *force || self.disks.contains_key(name) || it.state == VolumeState::Missing;
                    is_within(&it.copy.name, &disk.path) && (it.users.is_empty() || !has_data)
                };
                let covered = self.volumes.all().values().filter(|volume| is_spare(volume));
                for id in Vec::from_iter(covered.map(|volume| volume.copy.id)) {
                    self.volumes.remove(id);
                }
                let disk = DiskSpec { version: stamp.version, ..DiskSpec::clone(disk) };
                Arc::make_mut(&mut self.disks).insert(name.clone(), disk);
            }
        }
        Ok(Applied::Done)
    }

    /// A directory on a disk keeps its users when the disk is found on another node.
    pub(super) fn follow_disk(&mut self, copy: &VolumeCopy, stamp: Stamp) {
        let is_on_disk = self.disk_at(&copy.name).is_some_and(|(_, disk)| !disk.is_share());
        if !is_on_disk || self.volumes.get(copy.id).is_none() {
            return;
        }
        let is_same =
            |it: &&Volume| it.copy.id != copy.id && it.copy.fingerprint == copy.fingerprint;
        for former in Vec::from_iter(self.volumes.named(&copy.name).filter(is_same).cloned()) {
            self.volumes.remove(former.copy.id);
            self.volumes.change(copy.id, stamp.version, |volume| volume.users.extend(former.users));
        }
    }

    /// Whether [`DiskCommand::Set`] would be accepted.
    ///
    /// # Errors
    /// If the disk is invalid, collides with another one, or would hide data.
    pub fn check_disk(&self, name: &str, disk: &DiskSpec, force: bool) -> Result<(), Rejection> {
        disk.validate(name)?;
        let (path, old) = (&disk.path, self.disks.get(name));
        let refuse = |reason: String| Err(Rejection::invalid("disk", reason));
        if old.is_none() && self.disks.len() >= limits::DISKS {
            return Err(Rejection::over_limit("disks and shares", limits::DISKS));
        }
        for (other, known) in self.disks.iter().filter(|(other, _)| *other != name) {
            if known.overlaps(path) {
                return refuse(format!("{path} overlaps {}, the path of {other}", known.path));
            }
            if !disk.is_share() && known.source == disk.source {
                return refuse(format!("this file system is already adopted as {other}"));
            }
        }
        if old.is_some_and(|old| old.path != *path) {
            self.require_unused_disk(name)?;
        }
        let imports = self.protection().into_iter().flat_map(|it| it.imports.keys());
        let imports = imports.filter_map(|path| self.running_import(path));
        let mut converted = self.volumes.path_volumes().map(|(root, _)| root).chain(imports);
        if let Some(root) = converted.find(|root| disk.overlaps(root)) {
            return refuse(format!(
                "`stack protect` has moved {root} into a volume: use another path"
            ));
        }
        let all = self.volumes.all().values();
        let covered = Vec::from_iter(all.filter(|volume| is_within(&volume.copy.name, path)));
        if let Some(busy) =
            covered.iter().find(|it| self.operation_on_volume(&it.copy.name).is_some())
        {
            return refuse(format!("{} is being restored", busy.copy.name));
        }
        if force || old.is_some_and(|old| (&old.source, &old.path) == (&disk.source, path)) {
            return Ok(());
        }
        if old.is_some() {
            return refuse(format!("{name} is another disk or share: use --force to replace it"));
        }
        let mut hidden = covered.iter().filter(|it| it.state != VolumeState::Missing);
        match hidden.find(|it| !it.copy.is_empty && !it.is_new()) {
            Some(it) => refuse(format!(
                "{} has files in {}, which would be hidden: copy them first, and use --force",
                it.hostname, it.copy.name
            )),
            None => Ok(()),
        }
    }

    fn require_unused_disk(&self, name: &str) -> Result<(), Rejection> {
        match self.users_of_disk(name).next() {
            Some(user) => {
                Err(Rejection::invalid("disk", format!("service {} uses {name}", user.spec.name)))
            }
            None => Ok(()),
        }
    }
}
