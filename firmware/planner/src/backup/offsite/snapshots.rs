//! The backups in a list of restic snapshots, and their retention.
//!
//! A backup is the snapshot of a manifest. Its tags name all snapshots that the manifest uses and
//! the volumes that it holds, so one listing is enough to decide. A snapshot's host is the ID of the
//! cluster that wrote it.

use std::collections::BTreeSet;

use bramble_cluster::{OffsiteSettings, Timestamp};

const MANIFEST_TAG: &str = "bramble-manifest";
const DAY_MILLIS: u64 = 86_400_000;

/// A restic snapshot.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// Its ID.
    pub id: String,
    /// Its host.
    pub host: String,
    /// Its tags.
    pub tags: Vec<String>,
}

/// A backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backup {
    /// The ID of its manifest's snapshot.
    pub id: String,
    /// The cluster that made it.
    pub cluster: String,
    /// Orders a cluster's backups, independently of its clock.
    pub sequence: u64,
    /// When it started.
    pub created_at: Timestamp,
    /// The number of volumes.
    pub volumes: u64,
    /// Their IDs or, for bind mounts, their series. Earlier releases have IDs only in the manifest.
    pub holds: BTreeSet<String>,
    /// The IDs of its snapshots. Older releases of restic abbreviate them.
    pub uses: BTreeSet<String>,
    /// Whether one of them is missing.
    pub is_damaged: bool,
}

impl Backup {
    /// The tags of its manifest's snapshot.
    pub fn tags(&self) -> Vec<String> {
        let facts = [
            MANIFEST_TAG.to_owned(),
            format!("sequence={}", self.sequence),
            format!("created={}", self.created_at.as_millis()),
            format!("volumes={}", self.volumes),
        ];
        let uses = self.uses.iter().map(|id| format!("uses={id}"));
        let holds = self.holds.iter().map(|id| format!("holds={id}"));
        facts.into_iter().chain(uses).chain(holds).collect()
    }

    /// Whether its tags do not say which volumes it holds.
    pub fn has_unknown_volumes(&self) -> bool {
        self.volumes > 0 && self.holds.is_empty()
    }

    fn parse(snapshot: &Snapshot, all: &[Snapshot]) -> Option<Self> {
        snapshot.tags.iter().find(|tag| *tag == MANIFEST_TAG)?;
        let values =
            |key: &'static str| snapshot.tags.iter().filter_map(move |tag| tag.strip_prefix(key));
        let number = |key| values(key).next()?.parse::<u64>().ok();
        Some(Self {
            id: snapshot.id.clone(),
            cluster: snapshot.host.clone(),
            sequence: number("sequence=")?,
            created_at: Timestamp::from_millis(number("created=")?),
            volumes: number("volumes=")?,
            holds: values("holds=").map(str::to_owned).collect(),
            uses: values("uses=").map(str::to_owned).collect(),
            is_damaged: !values("uses=").all(|id| all.iter().any(|it| it.id.starts_with(id))),
        })
    }

    /// Weeks start on Monday, in UTC.
    const fn week(&self) -> u64 {
        (self.created_at.as_millis() / DAY_MILLIS + 3) / 7
    }
}

/// The backups among the snapshots, newest first.
pub fn backups(snapshots: &[Snapshot]) -> Vec<Backup> {
    let mut all: Vec<_> = snapshots.iter().filter_map(|it| Backup::parse(it, snapshots)).collect();
    all.sort_by_key(|it| std::cmp::Reverse((it.sequence, it.created_at)));
    all
}

/// The backup with an ID prefix, or else the newest. It never guesses between clusters, because the
/// newest backup may be that of an empty replacement.
pub fn select<'a>(all: &'a [Backup], id: &str, cluster: &str) -> Result<&'a Backup, String> {
    let matching: Vec<_> = all.iter().filter(|it| it.id.starts_with(id)).collect();
    let reason = match matching[..] {
        [only] => return Ok(only),
        [] if id.is_empty() => return Err("the repository has no finished backup".to_owned()),
        [] => format!("no such backup: {id}"),
        [newest, ..] if id.is_empty() => {
            let is_own = newest.cluster == cluster && newest.volumes > 0;
            if is_own || all.iter().all(|it| it.cluster == newest.cluster) {
                return Ok(newest);
            }
            "the repository has backups of several clusters".to_owned()
        }
        _ => format!("several backups start with {id}"),
    };
    Err(format!("{reason}; choose one from `bramble offsite ls` with --backup"))
}

/// The snapshots to delete once `new` is written: first manifests, then data, so that an
/// interruption leaves no manifest without its data. `before` must be listed before `new` started,
/// so that a deposed leader cannot delete its successor's work. Other hosts are left alone.
///
/// The last backup of a volume stays whole, because a restore also needs its state and images.
pub fn expired(before: &[Snapshot], new: &Backup, settings: &OffsiteSettings) -> [Vec<String>; 2] {
    if settings.append_only {
        return [Vec::new(), Vec::new()];
    }
    let older = backups(before);
    let (mut kept, mut count, mut weeks) = (vec![new], 1, BTreeSet::from([new.week()]));
    let mut manifests = Vec::new();
    for backup in older.iter().filter(|it| it.cluster == new.cluster) {
        let is_weekly = !backup.is_damaged
            && weeks.len() < settings.keep_weekly as usize
            && weeks.insert(backup.week());
        let is_last = backup.has_unknown_volumes()
            || backup.holds.iter().any(|volume| {
                kept.iter().all(|newer| newer.is_damaged || !newer.holds.contains(volume))
            });
        if count < settings.keep || is_weekly || is_last {
            count += u32::from(!backup.is_damaged);
            kept.push(backup);
        } else {
            manifests.push(backup.id.clone());
        }
    }
    let is_unused = |snapshot: &&Snapshot| {
        snapshot.host == new.cluster
            && !snapshot.tags.iter().any(|tag| tag == MANIFEST_TAG)
            && !kept.iter().flat_map(|it| &it.uses).any(|id| snapshot.id.starts_with(id))
    };
    [manifests, before.iter().filter(is_unused).map(|it| it.id.clone()).collect()]
}
