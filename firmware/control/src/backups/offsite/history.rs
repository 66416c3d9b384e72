//! Reads as much of a repository's history as the planner needs to judge a default backup.

use std::{collections::BTreeSet, slice};

use bramble_cluster::{ClusterState, VolumeId};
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
    /// Returns warnings that name the last backups of earlier data.
    pub(super) async fn require_suitable(
        &self,
        state: &ClusterState,
        names: &[String],
    ) -> Result<Vec<String>, ControlError> {
        let rollbacks = Rollbacks::of(state);
        let mut newest = self.contents(self.backup, self.manifest, names, &rollbacks);
        choose(slice::from_ref(&newest)).map_err(ControlError::Conflict)?;
        let predecessors = self.predecessors(names, &rollbacks).await;
        let mut warnings = Vec::new();
        if predecessors.is_empty() {
            return Ok(warnings);
        }
        // A damaged state must not prevent the restore of a volume.
        let saved = self.saved_state().await.ok();
        for member in &mut newest.volumes {
            member.origin = self.origin(member, saved.as_ref());
        }
        for earlier in predecessors {
            let choice = choose(&[newest.clone(), earlier]).map_err(ControlError::Conflict)?;
            warnings.extend(choice.warnings);
        }
        Ok(warnings)
    }

    async fn saved_state(&self) -> Result<ClusterState, ControlError> {
        let bytes = self.restic.read(&self.manifest.state, STATE_FILE).await?;
        Ok(decode_state(&bytes)?.into_view())
    }

    fn origin(&self, member: &Member, saved: Option<&ClusterState>) -> Origin {
        let entry = self.manifest.volumes.iter().find(|entry| Some(entry.identity()) == member.id);
        let recorded = saved.and_then(|state| {
            let volume = state.volumes().get(entry?.id)?;
            Some(Origin::of(state, &member.name, &volume.copy.labels))
        });
        let was_saved = self.older().iter().any(|older| self.is_held_by(older, &member.name));
        match recorded.unwrap_or(Origin::Unknown) {
            Origin::Unknown if was_saved => Origin::Filled,
            origin => origin,
        }
    }

    /// For each name, the last backup with a namesake from before the current volume was saved.
    async fn predecessors(&self, names: &[String], rollbacks: &Rollbacks) -> Vec<Contents> {
        let mut pending = BTreeSet::from_iter(names.iter().cloned());
        let mut seen = self.backup.holds.clone();
        let mut predecessors = Vec::new();
        for backup in self.older() {
            let mut absent = pending.clone();
            absent.retain(|name| !self.is_held_by(backup, name));
            let may_differ = backup.has_unknown_volumes() || !backup.holds.is_subset(&seen);
            if absent.is_empty() || !may_differ {
                continue;
            }
            // A damaged backup must not prevent the restore of another.
            let Ok(manifest) = Manifest::read(self.restic, &backup.id).await else { continue };
            if !self.contents(backup, &manifest, names, rollbacks).is_rolled_back() {
                seen.extend(manifest.identities());
            }
            for name in absent {
                let found = self.contents(backup, &manifest, slice::from_ref(&name), rollbacks);
                if !found.volumes.is_empty() && !found.is_rolled_back() {
                    pending.remove(&name);
                    predecessors.push(found);
                }
            }
        }
        predecessors
    }

    fn older(&self) -> Vec<&Backup> {
        Vec::from_iter(self.all.iter().filter(|other| {
            other.cluster == self.backup.cluster && other.sequence < self.backup.sequence
        }))
    }

    /// Whether another backup holds each of its volumes with this name.
    fn is_held_by(&self, other: &Backup, name: &str) -> bool {
        let mut volumes = self.manifest.volumes.iter().filter(|volume| volume.name == name);
        volumes.all(|volume| other.holds.contains(&volume.identity().to_string()))
    }

    fn contents(
        &self,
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
                id: Some(comparable_identity(volume, &self.manifest.volumes)),
                origin: Origin::Unknown,
                is_rolled_back: rollbacks.rejects(&volume.name, Some(volume.id), read_at),
            }
        };
        let volumes = manifest.volumes.iter().filter(|volume| names.contains(&volume.name));
        Contents { backup: format!("{:.8}", backup.id), volumes: volumes.map(member).collect() }
    }
}

/// Earlier releases record no series, so an entry without one matches any entry with its ID.
fn comparable_identity(volume: &SavedVolume, newest: &[SavedVolume]) -> VolumeId {
    let current = newest.iter().find(|current| {
        current.id == volume.id && (current.series.is_none() || volume.series.is_none())
    });
    current.unwrap_or(volume).identity()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_at_one_path_differ_only_if_both_have_a_series() {
        let id = |bits: u128| VolumeId::from_random(bits).to_string();
        let entry = serde_json::json!({
            "id": id(1), "name": "/srv/wedding", "snapshot": "a", "form": "directory",
        });
        let released: SavedVolume = serde_json::from_value(entry).unwrap();
        let lost = SavedVolume { series: Some(id(2)), ..released.clone() };
        let empty = SavedVolume { series: Some(id(3)), ..released.clone() };
        let is_same = |old: &SavedVolume, new: &SavedVolume| {
            comparable_identity(old, slice::from_ref(new)) == new.identity()
        };
        assert!(!is_same(&lost, &empty));
        assert!(is_same(&lost, &lost));
        assert!(is_same(&released, &lost));
        assert!(is_same(&lost, &released));

        let manifest = Manifest { volumes: vec![empty], ..Manifest::default() };
        assert_eq!(manifest.identities(), BTreeSet::from([id(3)]));
    }
}
