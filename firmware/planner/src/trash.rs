//! Decisions about the trash: which operation an entry belongs to, whether it is complete, how it is
//! restored and when it expires.

use std::time::Duration;

use bramble_cluster::{
    BackupKind, BackupName, ClusterState, Digest, Labels, NodeId, Timestamp, VolumeId,
    operation::{Operation, Restore, RestoreSource},
};
use serde::{Deserialize, Serialize};

use crate::operation::{RestorePlanner, VolumeToRestore};

const DAY: Duration = Duration::from_secs(86_400);
const KEPT_DAYS: u32 = 7;
/// How long a node tries to reach the disk of an expired item.
const ABANDONED_DAYS: u32 = 90;
const ID_LENGTH: usize = 12;

/// The age of an item. Days are counted one by one, so a step of the clock or a week without power
/// costs it at most one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Age {
    days: u32,
    counted_at: Timestamp,
}

/// The files of a whole volume in a node's trash.
#[derive(Debug, Clone)]
pub struct TrashedVolume {
    /// The volume's name, or the path of a bind mount.
    pub name: String,
    /// The labels that it had.
    pub labels: Labels,
    /// The node with the files.
    pub node: NodeId,
    /// The item's key on that node.
    pub key: String,
}

impl Age {
    /// The age of a new item.
    pub const fn new(now: Timestamp) -> Self {
        Self { days: 0, counted_at: now }
    }

    /// The age to store, if it has changed.
    pub fn advanced(self, now: Timestamp) -> Option<Self> {
        if now + DAY < self.counted_at {
            return Some(Self { counted_at: now, ..self });
        }
        (now.since(self.counted_at) >= DAY).then_some(Self { days: self.days + 1, counted_at: now })
    }

    /// Whether the item is deleted.
    pub const fn has_expired(self) -> bool {
        self.days >= KEPT_DAYS
    }

    /// Whether the item is forgotten although its files cannot be reached.
    pub const fn is_abandoned(self) -> bool {
        self.days >= ABANDONED_DAYS
    }

    /// When the item expires if its node keeps running.
    pub fn expires_at(self) -> Timestamp {
        self.counted_at + DAY * KEPT_DAYS.saturating_sub(self.days)
    }
}

/// The ID of an operation's entry. It is the end of the operation's ID, because the operations of
/// one request begin alike.
pub fn entry_id(operation: &str) -> &str {
    &operation[operation.floor_char_boundary(operation.len().saturating_sub(ID_LENGTH))..]
}

/// The operation that has created an entry, if the cluster still has it.
pub fn operation_of<'a>(state: &'a ClusterState, entry: &str) -> Option<&'a Operation> {
    state.operations().rfind(|operation| entry_of(operation) == entry)
}

/// The IDs of the entries whose definitions need an image. Some may have been deleted, which only
/// their nodes know.
pub fn entries_needing(state: &ClusterState, image: Digest) -> Vec<String> {
    let operations = state.operations().filter(|operation| {
        operation.displaced.as_ref().is_some_and(|displaced| displaced.images.contains(&image))
    });
    operations.map(entry_of).collect()
}

fn entry_of(operation: &Operation) -> String {
    let id = operation.update().map_or(operation.id, |update| update.checkpoint);
    entry_id(&id.to_string()).to_owned()
}

/// The names of the volumes whose files an operation puts in the trash.
pub fn displaced_volumes(operation: &Operation) -> impl Iterator<Item = &String> {
    let parts = operation.parts().iter().filter(|part| {
        part.existing.is_some() && part.source != RestoreSource::Parent && part.is_copied()
    });
    parts.map(|part| &part.name)
}

/// Whether a backup is worth comparing with the files that left a volume at `displaced_at`.
pub fn may_hold(backup: &BackupName, volume: &str, displaced_at: Timestamp) -> bool {
    backup.kind == BackupKind::Files
        && backup.stem == BackupName::stem_of(volume)
        && backup.taken_at <= displaced_at
}

/// Plans the return of an entry's volumes. `state` includes the deployment of `work`.
///
/// # Errors
/// With the reason and its remedy.
pub fn plan_restore(
    state: &ClusterState,
    entry: &str,
    volumes: &[TrashedVolume],
    work: Restore,
) -> Result<Operation, String> {
    let mut requested = Vec::from_iter(volumes.iter().map(|volume| VolumeToRestore {
        name: volume.name.clone(),
        saved: owner_of(state, entry, volume),
        labels: volume.labels.clone(),
        source: RestoreSource::Trash { key: volume.key.clone(), holder: volume.node },
        ..VolumeToRestore::default()
    }));
    // The cluster must also record the new directories of the bind mounts inside these volumes.
    let nested = operation_of(state, entry).into_iter().flat_map(Operation::parts).filter(|part| {
        part.source == RestoreSource::Parent
            && part.existing.is_some_and(|id| state.volumes().get(id).is_some())
            && volumes.iter().any(|volume| part.overlaps(&volume.name))
    });
    requested.extend(nested.map(|part| VolumeToRestore {
        name: part.name.clone(),
        saved: part.existing,
        source: RestoreSource::Parent,
        ..VolumeToRestore::default()
    }));
    let work = Restore { may_stop: true, ..work };
    let operation = RestorePlanner::new(state, None).plan(&requested, work)?;
    for part in operation.parts() {
        if let RestoreSource::Trash { holder, .. } = part.source
            && holder != part.node
        {
            let name = &part.name;
            let host = state.hostname(holder);
            return Err(format!(
                "the previous data of volume {name} has stayed on {host}: run `bramble volume move \
                 {name} {host}` first; nothing was changed"
            ));
        }
    }
    Ok(operation)
}

/// The volume that trashed files belong to. If it was removed, the restored one continues its backups.
fn owner_of(state: &ClusterState, entry: &str, volume: &TrashedVolume) -> Option<VolumeId> {
    if let Some(local) = state.volumes().local(&volume.name, volume.node) {
        return Some(local.copy.id);
    }
    let parts = operation_of(state, entry)?.parts();
    parts.iter().find(|part| part.name == volume.name)?.existing
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp::from_millis(1_800_000_000_000);
    const HOUR: Duration = Duration::from_secs(3_600);

    /// The hours of running time until an item expires, if the clock is set at one of them.
    fn lifetime(step: Option<(u32, Timestamp)>) -> u32 {
        let mut now = START;
        let mut age = Age::new(now);
        let expiry = (1..1_000).find(|hour| {
            now = step.filter(|(at, _)| at == hour).map_or(now + HOUR, |(_, time)| time);
            age = age.advanced(now).unwrap_or(age);
            age.has_expired()
        });
        expiry.unwrap()
    }

    #[test]
    fn an_item_stays_for_a_week() {
        assert_eq!(lifetime(None), 7 * 24);
        assert_eq!(Age::new(START).expires_at(), START + 7 * DAY);
    }

    proptest::proptest! {
        #[test]
        fn a_step_of_the_clock_costs_at_most_a_day(hour in 1..168_u32, time in 0..1_u64 << 42) {
            let hours = lifetime(Some((hour, Timestamp::from_millis(time))));
            assert!((6 * 24..=10 * 24).contains(&hours), "{hours}");
        }
    }
}
