//! The backups that the cluster has reported, and the steps in which they were taken.

use std::ops::RangeInclusive;

use jiff::Timestamp;

use super::{
    model::{BOTH, Volume},
    stack::{Stack, Storage, TARGET, VOLUMES},
    world::{World, text},
};
use crate::target_directory::TargetDirectory;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// One volume, on the target node.
    Stored,
    /// One volume, in a file outside the cluster.
    Downloaded,
    Stack,
    Offsite,
}

#[derive(Debug, Clone)]
pub(super) struct Backup {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) volumes: Vec<Volume>,
    /// The IDs that those volumes had.
    pub(super) ids: Vec<String>,
    pub(super) steps: RangeInclusive<usize>,
    pub(super) stack: Stack,
    /// Whether it has the data of a version that was rolled back.
    pub(super) is_rolled_back: bool,
    /// Whether the schedule could expire it before a restore has read it.
    pub(super) is_expiring: bool,
}

impl Backup {
    pub(super) fn is_on_target(&self) -> bool {
        matches!(self.kind, Kind::Stored | Kind::Stack)
    }

    pub(super) fn is_dump(&self) -> bool {
        self.name.contains(".dump")
    }
}

impl World {
    /// Records a backup that a command of the current step has taken.
    pub(super) fn record_backup(&mut self, kind: Kind, name: &str, volumes: &[Volume]) {
        let ids = volumes.iter().map(|&volume| self.volume(volume).unwrap().id).collect();
        let (name, steps) = (name.to_owned(), self.step_number()..=self.step_number());
        let volumes = volumes.to_vec();
        self.backups.push(Backup {
            kind,
            name,
            volumes,
            ids,
            steps,
            stack: self.stack,
            is_rolled_back: false,
            is_expiring: false,
        });
    }

    /// Records the stored backups that the schedule took. Checks that all have the expected format,
    /// and that only retention has removed any.
    pub(super) fn review_stored_backups(&mut self) {
        let list = self.get("/bramble/backups/files");
        let files = list["Backups"].as_array().unwrap();
        for file in files {
            let name = text(&file["File"]);
            let volume = BOTH.into_iter().find(|&volume| name.starts_with(VOLUMES[volume]));
            let is_new = self.backups.iter().all(|backup| backup.name != name);
            let Some(volume) = volume.filter(|_| is_new) else { continue };
            let created: Timestamp = text(&file["CreatedAt"]).parse().unwrap();
            let first = self.step_starts.iter().rposition(|start| *start <= created).unwrap_or(0);
            self.backups.push(Backup {
                kind: Kind::Stored,
                name,
                volumes: vec![volume],
                ids: vec![text(&file["VolumeID"])],
                steps: first..=self.step_number(),
                stack: self.stack,
                is_rolled_back: false,
                is_expiring: false,
            });
        }
        if self.layout.storage == Storage::Expiring {
            self.review_expiry(files);
        }
        let target = TargetDirectory::on(self.lab(), TARGET);
        for backup in self.backups.iter().filter(|backup| backup.kind == Kind::Stored) {
            let is_listed = files.iter().any(|file| file["File"] == backup.name);
            assert!(is_listed, "the backup {} is gone: {list}", backup.name);
            target.assert_format(&backup.name, self.layout.storage.format());
        }
        for file in files {
            let mut backups = self.backups.iter_mut();
            let Some(backup) = backups.find(|backup| file["File"] == backup.name) else { continue };
            backup.is_rolled_back = file["IsRolledBack"] == true;
            let may_be = self.rolled_back.iter().any(|step| backup.steps.contains(step));
            assert!(may_be || !backup.is_rolled_back, "a good backup is rejected: {backup:?}");
        }
    }

    pub(super) fn newest_backup(&self, filter: impl Fn(&Backup) -> bool) -> Option<Backup> {
        let matching = self.backups.iter().filter(|backup| filter(backup));
        matching.max_by_key(|backup| backup.steps.start()).cloned()
    }

    pub(super) fn any_backup(&mut self, filter: impl Fn(&Backup) -> bool) -> Option<Backup> {
        let lasting = self.backups.iter().filter(|backup| !backup.is_expiring);
        let matching = Vec::from_iter(lasting.filter(|backup| filter(backup)));
        (!matching.is_empty()).then(|| self.random.pick(&matching).clone())
    }
}
