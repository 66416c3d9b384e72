//! Reads as much of a repository's history as the planner needs to judge a default backup.

use bramble_cluster::ClusterState;
use bramble_planner::backup::{
    choice::{Contents, Member, Origin, choose},
    offsite::Backup,
    rollbacks::Rollbacks,
};
use bramble_recovery::decode_state;
use bramble_storage::backup::offsite::{Restic, SavedVolume};

use super::manifest::{Manifest, STATE_FILE};
use crate::ControlError;

/// A backup that a restore has opened without being told which.
pub(super) struct DefaultBackup<'a> {
    pub(super) restic: &'a Restic,
    /// The repository's backups, newest first.
    pub(super) all: &'a [Backup],
    pub(super) backup: &'a Backup,
    pub(super) manifest: &'a Manifest,
}

impl DefaultBackup<'_> {
    /// Fails unless it is the right source for the volumes with these names. No other backup takes
    /// its place, because that could also return other applications to older data.
    pub(super) async fn require_suitable(
        &self,
        state: &ClusterState,
        names: &[String],
    ) -> Result<(), ControlError> {
        let rollbacks = Rollbacks::of(state);
        let mut newest = contents(self.backup, self.manifest, names, &rollbacks);
        let earlier =
            self.predecessor(names, &rollbacks).await.filter(|_| !newest.is_rolled_back());
        if earlier.is_some() {
            let bytes = self.restic.read(&self.manifest.state, STATE_FILE).await?;
            let saved = decode_state(&bytes)?.into_view();
            for member in &mut newest.volumes {
                if let Some(volume) = member.id.and_then(|id| saved.volumes().get(id)) {
                    member.origin = Origin::of(&saved, &member.name, &volume.copy.labels);
                }
            }
        }
        let history = Vec::from_iter([newest].into_iter().chain(earlier));
        choose(&history).map(drop).map_err(ControlError::Conflict)
    }

    /// The last backup with a namesake of a volume that is saved for the first time.
    async fn predecessor(&self, names: &[String], rollbacks: &Rollbacks) -> Option<Contents> {
        let older = Vec::from_iter(self.all.iter().filter(|other| {
            other.cluster == self.backup.cluster && other.sequence < self.backup.sequence
        }));
        let mut new = Vec::new();
        for volume in &self.manifest.volumes {
            let id = volume.id.to_string();
            if names.contains(&volume.name) && older.iter().all(|other| !other.holds.contains(&id))
            {
                new.push(volume.name.clone());
            }
        }
        if new.is_empty() {
            return None;
        }
        for backup in older {
            let may_differ =
                backup.has_unknown_volumes() || !backup.holds.is_subset(&self.backup.holds);
            // A damaged backup must not prevent the restore of another.
            if may_differ && let Ok(manifest) = Manifest::read(self.restic, &backup.id).await {
                let found = contents(backup, &manifest, &new, rollbacks);
                if !found.volumes.is_empty() && !found.is_rolled_back() {
                    return Some(found);
                }
            }
        }
        None
    }
}

fn contents(
    backup: &Backup,
    manifest: &Manifest,
    names: &[String],
    rollbacks: &Rollbacks,
) -> Contents {
    let member = |volume: &SavedVolume| {
        let read_at = manifest.saved_at.get(&volume.id.to_string()).copied();
        let read_at = read_at.unwrap_or(backup.created_at);
        Member {
            name: volume.name.clone(),
            id: Some(volume.id),
            origin: Origin::Unknown,
            is_rolled_back: rollbacks.rejects(&volume.name, Some(volume.id), read_at),
        }
    };
    let volumes = manifest.volumes.iter().filter(|volume| names.contains(&volume.name));
    Contents { backup: format!("{:.8}", backup.id), volumes: volumes.map(member).collect() }
}
