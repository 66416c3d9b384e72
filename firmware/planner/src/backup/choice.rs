//! Chooses the backup for a restore that names none. A named backup is never judged.

#[cfg(test)]
mod tests;

use bramble_cluster::{BackupName, ClusterState, Labels, RESTORED_FROM_LABEL, VolumeId};

use super::{
    rollbacks::Rollbacks,
    selection::{Candidate, Lineage},
};

/// Why there is no default backup while a repository cannot be listed.
pub const UNREADABLE_REFUSAL: &str = "the newest backup may be in a repository that cannot be read: \
    check its disk and permissions, or name another backup with --backup; nothing was changed";

/// One backup of a volume, a stack or a cluster.
#[derive(Debug, Clone)]
pub struct Contents {
    /// The value of `--backup` that selects it.
    pub backup: String,
    /// The volumes that the restore would take from it.
    pub volumes: Vec<Member>,
}

/// A volume in a backup.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its name or path.
    pub name: String,
    /// Its identity.
    pub id: Option<VolumeId>,
    /// Where its data came from.
    pub origin: Origin,
    /// Whether the data belongs to a revision that was rolled back.
    pub is_rolled_back: bool,
}

/// How a volume's data relates to that of earlier volumes with its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// It continues that data.
    Inherited,
    /// It started empty, but has probably been filled.
    Filled,
    /// It may still be empty.
    Unknown,
}

/// The backup to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// Its index.
    pub index: usize,
    /// The other backups that the administrator may have meant.
    pub warnings: Vec<String>,
}

impl Contents {
    /// Whether any of its data was rolled back.
    pub fn is_rolled_back(&self) -> bool {
        self.volumes.iter().any(|volume| volume.is_rolled_back)
    }
}

impl Origin {
    /// The origin of a volume that was saved with these labels.
    pub fn of(state: &ClusterState, name: &str, labels: &Labels) -> Self {
        // An adopted disk that moves and a bind mount that is rolled back start a new series.
        let is_inherited = labels.contains_key(RESTORED_FROM_LABEL)
            || state.disk_at(name).is_some()
            || Rollbacks::of(state).last(name, None).is_some();
        if is_inherited { Self::Inherited } else { Self::Unknown }
    }
}

/// Chooses the newest backup that was not rolled back.
///
/// # Errors
/// If there is none, or if it is the first since a volume was created again. That one is automatic
/// and probably empty, so the administrator must choose.
pub fn choose(newest_first: &[Contents]) -> Result<Choice, String> {
    let newest = &newest_first.first().ok_or("no backup was found")?.backup;
    let rejection = format!("backup {newest} has the data of a version that was rolled back");
    let mut usable = newest_first.iter().enumerate().filter(|(_, found)| !found.is_rolled_back());
    let Some((index, chosen)) = usable.next() else {
        return Err(format!(
            "{rejection}: name an earlier one with --backup, or restore it anyway with --backup \
             {newest}; nothing was changed"
        ));
    };
    let mut warnings = Vec::new();
    if index > 0 {
        warnings.push(format!("{rejection}, so it is restored only with --backup"));
    }
    for (distance, (_, older)) in usable.enumerate() {
        let Some(new) = older.volumes.iter().find_map(|old| replacement(old, chosen)) else {
            continue;
        };
        let volume = &new.name;
        let earlier = &older.backup;
        if distance == 0 && new.origin == Origin::Unknown {
            return Err(format!(
                "{volume} was created again before its newest backup, which may be empty: restore \
                 the earlier data with --backup {earlier}, or the new data with --backup {}; \
                 nothing was changed",
                chosen.backup
            ));
        }
        warnings.push(format!(
            "{volume} was created again: the last backup of its earlier data is {earlier}"
        ));
        break;
    }
    Ok(Choice { index, warnings })
}

/// [`choose`] for the volume `name`, whose newest usable file is at `latest`. `stored` is sorted
/// oldest first. Returns `None` if there is nothing to judge.
pub fn choose_file(
    stored: &[Candidate],
    name: &str,
    latest: Option<usize>,
    lineage: &Lineage,
) -> Result<Option<Choice>, String> {
    let contents = |file: &Candidate, origin: Origin| Contents {
        backup: file.name.to_string(),
        volumes: vec![Member {
            name: name.to_owned(),
            id: file.name.volume,
            origin,
            is_rolled_back: file.is_rolled_back,
        }],
    };
    let named = stored.iter().filter(|file| file.name.is_named(name));
    let own = latest.map(|index| &stored[index]);
    let skipped = named.clone().rfind(|file| {
        file.is_rolled_back && own.is_none_or(|own| own.name.taken_at < file.name.taken_at)
    });
    let mut history = Vec::from_iter(skipped.map(|file| contents(file, Origin::Unknown)));
    if let Some(own) = own {
        let predecessor = named.clone().rfind(|file| {
            file.is_orphaned
                && !file.is_rolled_back
                && file.name.volume != own.name.volume
                && file.name.taken_at <= own.name.taken_at
        });
        let has_less = predecessor.is_some_and(|earlier| may_have_less(own, earlier));
        let origin = if *lineage != Lineage::default() {
            Origin::Inherited
        } else if has_less && is_first(stored, own) {
            Origin::Unknown
        } else {
            Origin::Filled
        };
        history.push(contents(own, origin));
        history.extend(predecessor.map(|file| contents(file, Origin::Unknown)));
    }
    if history.is_empty() {
        return Ok(None);
    }
    let Choice { warnings, .. } = choose(&history)?;
    if let Some(own) = own.filter(|own| own.is_damaged) {
        let intact = stored.iter().rfind(|file| {
            file.name.volume == own.name.volume && !file.is_damaged && !file.is_rolled_back
        });
        let intact = intact.map(|file| file.name.to_string());
        return Err(damage_refusal(&own.name.to_string(), intact.as_deref()));
    }
    Ok(latest.map(|index| Choice { index, warnings }))
}

/// Checks that no `unreadable` repository may hide the default backup of `volume`. `found` is the
/// volume of the latest backup that is listed.
pub fn require_readable(
    unreadable: &[VolumeId],
    volume: Option<VolumeId>,
    found: Option<VolumeId>,
    lineage: &Lineage,
) -> Result<(), String> {
    let may_hide =
        |id: &VolumeId| Some(*id) == volume || (found != volume && lineage.mentions(*id));
    if unreadable.iter().any(may_hide) { Err(UNREADABLE_REFUSAL.to_owned()) } else { Ok(()) }
}

/// Why a damaged backup is not the default. Nor is an `intact` older one, which lacks later changes.
pub fn damage_refusal(damaged: &str, intact: Option<&str>) -> String {
    let advice = match intact {
        Some(intact) => format!("restore the newest intact one with --backup {intact}"),
        None => "no intact one was found".to_owned(),
    };
    format!(
        "backup {damaged} is damaged, so only single files can be restored from it: {advice}; \
         nothing was changed"
    )
}

/// A warning if the shared volume `name` has a newer backup than `used`, which a stack restores.
/// `current` is the volume that the restore replaces.
pub fn newer_shared_backup(
    stored: &[Candidate],
    name: &str,
    used: &BackupName,
    current: Option<VolumeId>,
) -> Option<String> {
    let series = [used.volume, current.or(used.volume)];
    let newer = stored.iter().filter(|file| {
        series.contains(&file.name.volume)
            && file.name.is_named(name)
            && !file.is_rolled_back
            && !file.is_damaged
            && file.name.taken_at > used.taken_at
    });
    let file = &newer.max_by_key(|file| file.name.taken_at)?.name;
    Some(format!(
        "{name} is shared with another application and has a newer backup: restore that with \
         `bramble volume restore {name} --backup {file} --stop`"
    ))
}

/// The volume in `newer` that has taken the name of `old` without its data.
fn replacement<'a>(old: &Member, newer: &'a Contents) -> Option<&'a Member> {
    let mut namesakes = newer.volumes.iter().filter(|new| new.name == old.name);
    let is_replaced =
        namesakes.clone().all(|new| new.id != old.id && new.origin != Origin::Inherited);
    namesakes.next().filter(|_| is_replaced)
}

/// Whether their sizes leave open that a backup has less data than an earlier one.
const fn may_have_less(own: &Candidate, earlier: &Candidate) -> bool {
    match (own.is_snapshot, earlier.is_snapshot) {
        (false, false) => own.bytes < earlier.bytes,
        // Empty files and the rows in a preallocated database add nothing to a snapshot's size.
        (true, true) => own.bytes <= earlier.bytes,
        // An archive is compressed and has headers, so the sizes cannot be compared.
        _ => true,
    }
}

/// Whether a file is from its volume's first backup, which may have stored a dump before it.
fn is_first(stored: &[Candidate], file: &Candidate) -> bool {
    let others = Vec::from_iter(
        stored
            .iter()
            .filter(|other| other.name.volume == file.name.volume && other.name != file.name),
    );
    match others[..] {
        [] => file.name.sequence == 1,
        [dump] => file.name.sequence == 2 && dump.name.kind != file.name.kind,
        _ => false,
    }
}
