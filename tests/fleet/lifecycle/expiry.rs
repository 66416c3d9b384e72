//! Follows retention: a backup may disappear only once [`KEEP`] newer ones are listed.

use bramble_cluster::BackupName;
use jiff::Timestamp;
use serde_json::Value;

use super::{
    catalog::Kind,
    stack::KEEP,
    world::{World, text},
};

/// How many backups the schedule may add between the choice of a backup and its restore.
const MARGIN: usize = 2;

#[derive(PartialEq, Eq)]
enum Standing {
    Safe,
    Expiring,
    Expired,
}

impl Standing {
    fn of(name: &str, is_listed: bool, newer: usize) -> Self {
        if !is_listed {
            assert!(newer >= KEEP, "the backup {name} is gone, but only {newer} are newer");
            return Self::Expired;
        }
        if newer + MARGIN < KEEP { Self::Safe } else { Self::Expiring }
    }

    fn of_volume_backup(name: &str, files: &[Value]) -> Self {
        let own = BackupName::parse(name).unwrap();
        let listed = files.iter().filter_map(|file| BackupName::parse(&text(&file["File"])));
        let newer =
            listed.filter(|other| other.volume == own.volume && other.sequence > own.sequence);
        Self::of(name, files.iter().any(|file| file["File"] == name), newer.count())
    }

    fn of_stack_backup(name: &str, step_start: Timestamp, listed: &[Value]) -> Self {
        let own = listed.iter().find(|backup| backup["Name"] == name);
        let newer = listed.iter().filter(|other| match own {
            Some(own) => other["Sequence"].as_u64() > own["Sequence"].as_u64(),
            None => {
                let created: Timestamp = text(&other["CreatedAt"]).parse().unwrap();
                created.as_second() >= step_start.as_second()
            }
        });
        Self::of(name, own.is_some(), newer.count())
    }
}

impl World {
    /// Forgets the expired backups, and marks the next ones. `files` are the listed volume backups.
    pub(super) fn review_expiry(&mut self, files: &[Value]) {
        let shop_backups = self.stack_backups("shop");
        let gallery_backups = self.stack_backups("gallery");
        let starts = &self.step_starts;
        self.backups.retain_mut(|backup| {
            let start = starts[*backup.steps.start()];
            let standing = match backup.kind {
                Kind::Stored => Standing::of_volume_backup(&backup.name, files),
                Kind::Stack => Standing::of_stack_backup(&backup.name, start, &shop_backups),
                Kind::Downloaded | Kind::Offsite => Standing::Safe,
            };
            backup.is_expiring = standing == Standing::Expiring;
            standing != Standing::Expired
        });
        if let Some(gallery) = &mut self.gallery {
            gallery.backup.take_if(|backup| {
                let start = starts[backup.step];
                Standing::of_stack_backup(&backup.name, start, &gallery_backups) != Standing::Safe
            });
        }
    }

    /// The stack's backups that have all their files.
    pub(super) fn stack_backups(&self, stack: &str) -> Vec<Value> {
        let list = self.get(&format!("/bramble/stack-backups?stack={stack}"));
        list["Backups"].as_array().unwrap().clone()
    }
}
