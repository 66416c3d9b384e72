//! Chooses the backup targets of applications whose policy names none.
//!
//! A change of target costs a full backup, so free space and new disks affect only new choices.
//! Backups include secrets, so neither a share nor a directory that a service mounts is chosen.

use std::collections::BTreeMap;

use bramble_cluster::{
    BACKUP_TARGET_LABEL, BackupTarget, ClusterState, DiskSpec, Labels, Mount, Node, NodeState,
    Timestamp, Volume, is_within,
};

use super::{applications, needs_target};
use crate::backup::{
    policy::is_disk_or_share,
    space::{FreeSpace, is_similar},
};

/// The volume that holds the backups on a chosen node.
pub const TARGET_VOLUME: &str = "backups";
/// The directory that holds the backups on a chosen disk.
const TARGET_DIRECTORY: &str = "bramble-backups";
/// A target with less free space is the last resort.
const SCARCE_GIB: u64 = 3;
/// A disk loses its preference if a card has more than this many times its free space.
const DISK_ADVANTAGE: u64 = 4;

/// The possible targets, and the applications that are assigned to them.
pub(super) struct Targets<'a> {
    candidates: Vec<Candidate<'a>>,
    /// An index into `candidates`, by application.
    assigned: BTreeMap<&'a str, usize>,
    /// The size of the application to assign; 0 if it is unknown.
    needed_gib: u64,
}

struct Candidate<'a> {
    node: &'a Node,
    /// The name of an adopted disk; `None` for the node's own.
    disk: Option<&'a str>,
    is_card: bool,
    free_gib: Option<u64>,
    /// Whether it may get more applications.
    is_usable: bool,
    /// A time since which it has been unavailable.
    outage: Option<Timestamp>,
}

/// Whether only the leader's choice sends backups to a target, so that another can replace it.
pub fn is_automatic(state: &ClusterState, target: &str) -> bool {
    let Some(protection) = state.protection() else { return false };
    let names_it =
        |labels: &Labels| labels.get(BACKUP_TARGET_LABEL).is_some_and(|named| named == target);
    let own = protection.stacks.values().map(|policy| &policy.backup);
    !own.chain(&protection.default).any(|policy| policy.target.as_deref() == Some(target))
        && !state.services().values().any(|service| names_it(&service.spec.labels))
        && !state.volumes().all().values().any(|volume| names_it(&volume.copy.labels))
}

/// Whether the leader can choose targets at all, which takes a second node with a disk.
pub fn can_choose(state: &ClusterState) -> bool {
    state.task_nodes().filter(|node| !node.has_left && node.has_disk()).count() > 1
}

/// A disk or share that the administrator could name as a target.
pub fn suggestion(state: &ClusterState) -> Option<String> {
    let mut fit = state.disks().iter().filter(|(_, disk)| is_fit(disk) && !is_exposed(state, disk));
    fit.find_map(|(name, disk)| match &disk.node {
        Some((id, _)) => {
            Some(format!("{}/{name}:{TARGET_DIRECTORY}", state.member(*id)?.description.hostname))
        }
        None => Some(format!("{name}:{TARGET_DIRECTORY}")),
    })
}

/// The volumes of each application that a policy covers, and for which no target can be chosen.
pub(crate) fn unassigned(state: &ClusterState) -> BTreeMap<&str, Vec<&Volume>> {
    let mut targets = Targets::of(state);
    let mut all = applications(state);
    all.retain(|application, volumes| {
        needs_target(state, application)
            && targets.assign(application, volumes, |_| false).is_none()
    });
    all
}

impl<'a> Targets<'a> {
    pub(super) fn of(state: &'a ClusterState) -> Self {
        let nodes = state.task_nodes().filter(|node| !node.has_left && node.has_disk());
        let candidates = Vec::from_iter(nodes.flat_map(|node| candidates_on(state, node)));
        let stored = state.protection().into_iter().flat_map(|protection| &protection.targets);
        let assigned = stored.filter_map(|(application, target)| {
            Some((application.as_str(), position(&candidates, target)?))
        });
        let assigned = assigned.collect();
        Self { candidates, assigned, needed_gib: 0 }
    }

    /// Prefers the targets with space for this much data, or else the one that lacks the least.
    pub(super) fn with_space_for(self, bytes: u64) -> Self {
        Self { needed_gib: bytes >> 30, ..self }
    }

    /// A target on another node than the volumes. It changes only for a node with fewer of them, or
    /// once it has been unavailable so long that it `is_lost`. Later calls take it into account.
    pub(super) fn assign(
        &mut self,
        application: &'a str,
        volumes: &[&Volume],
        is_lost: impl FnOnce(Timestamp) -> bool,
    ) -> Option<String> {
        let kept = self.assigned.remove(application);
        let chosen = match (kept, self.best(volumes)) {
            (Some(kept), Some(best)) => {
                let current = &self.candidates[kept];
                let is_safer =
                    self.candidates[best].primaries(volumes) < current.primaries(volumes);
                if is_safer || current.outage.is_some_and(is_lost) { best } else { kept }
            }
            (kept, best) => kept.or(best)?,
        };
        self.assigned.insert(application, chosen);
        Some(self.candidates[chosen].target().to_string())
    }

    /// Spreads applications over the finalists by free space, or evenly if that of one is unknown.
    fn best(&self, volumes: &[&Volume]) -> Option<usize> {
        let mut finalists = self.finalists(volumes);
        let load = |index: &usize| self.assigned.values().filter(|other| *other == index).count();
        let share =
            |index: &usize| Some(self.candidates[*index].free_gib? / (load(index) as u64 + 1));
        if let Some(shares) = finalists.iter().map(share).collect::<Option<Vec<u64>>>() {
            let largest = shares.into_iter().max()?;
            finalists.retain(|index| share(index).is_some_and(|own| is_similar(own, largest)));
        }
        let hostname = |index: usize| &self.candidates[index].node.description.hostname;
        finalists.into_iter().min_by_key(|index| (load(index), hostname(*index)))
    }

    /// The candidates that suit the volumes best, and equally well.
    fn finalists(&self, volumes: &[&Volume]) -> Vec<usize> {
        let eligible = self.candidates.iter().enumerate().filter(|(_, candidate)| {
            candidate.is_usable && candidate.primaries(volumes) < volumes.len()
        });
        let cards = eligible.clone().filter(|(_, candidate)| candidate.is_card);
        let largest_card = cards.filter_map(|(_, card)| card.free_gib).max().unwrap_or(0);
        let rank = |candidate: &Candidate<'_>| {
            let is_below = |limit: u64| candidate.free_gib.is_some_and(|free| free < limit);
            let is_preferred = !candidate.is_card && !is_below(largest_card / DISK_ADVANTAGE);
            let node = candidate.node.id;
            let copies = volumes.iter().filter(|volume| volume.nodes().any(|other| other == node));
            let lacking = candidate.free_gib.map_or(0, |free| self.needed_gib.saturating_sub(free));
            (
                candidate.primaries(volumes),
                lacking,
                is_below(SCARCE_GIB),
                !is_preferred,
                copies.count(),
            )
        };
        let first = eligible.clone().map(|(_, candidate)| rank(candidate)).min();
        let finalists = eligible.filter(|(_, candidate)| Some(rank(candidate)) == first);
        finalists.map(|(index, _)| index).collect()
    }
}

impl Candidate<'_> {
    fn target(&self) -> BackupTarget {
        BackupTarget::Volume {
            node: Some(self.node.description.hostname.clone()),
            name: self.disk.unwrap_or(TARGET_VOLUME).to_owned(),
            directory: self.disk.map_or("", |_| TARGET_DIRECTORY).to_owned(),
        }
    }

    fn primaries(&self, volumes: &[&Volume]) -> usize {
        volumes.iter().filter(|volume| volume.node == self.node.id).count()
    }
}

fn candidates_on<'a>(state: &'a ClusterState, node: &'a Node) -> Vec<Candidate<'a>> {
    let space = FreeSpace::of(node);
    let is_usable = node.status.state == NodeState::Ready && !node.is_full() && !node.is_retiring();
    let outage = (node.status.state == NodeState::Down).then_some(node.status.since);
    let mut own =
        Candidate { node, disk: None, is_card: true, free_gib: space.data, is_usable, outage };
    // The owner may have created the volume on a disk or share, which the node does not measure.
    if state.volumes().local(TARGET_VOLUME, node.id).is_some()
        && is_disk_or_share(state, &own.target())
    {
        own.is_card = false;
        own.free_gib = None;
    }
    let mut all = vec![own];
    for (name, disk) in state.disks() {
        if !is_fit(disk) || disk.is_share() || !disk.belongs_on(node.id, &node.description.hostname)
        {
            continue;
        }
        let is_mounted = node.has_mounted(name, disk);
        // A volume with the disk's name would receive the backups instead.
        let is_hidden = state.volumes().local(name, node.id).is_some();
        // The node's last change is no earlier than the unmount, if it followed the disk's.
        let is_missing = !is_mounted && node.version > disk.version;
        all.push(Candidate {
            node,
            disk: Some(name.as_str()),
            is_card: false,
            free_gib: space.disks.get(name).copied(),
            is_usable: is_usable && is_mounted && !is_hidden && !is_exposed(state, disk),
            outage: outage.or_else(|| is_missing.then_some(node.updated_at)),
        });
    }
    all
}

/// NTFS is never written, and FAT cannot hold a file of 4 GiB.
fn is_fit(disk: &DiskSpec) -> bool {
    !disk.is_read_only && !matches!(disk.file_system.as_str(), "ntfs" | "vfat")
}

/// Whether a service could read the backups on a disk, and would include them in its own.
fn is_exposed(state: &ClusterState, disk: &DiskSpec) -> bool {
    let directory = format!("{}/{TARGET_DIRECTORY}", disk.path);
    let mounts = state.services().values().flat_map(|service| &service.spec.task.container.mounts);
    mounts.filter_map(Mount::host_path).any(|path| is_within(&directory, &path))
}

/// Finds a stored target, also after its node was renamed or its disk has moved to another node.
fn position(candidates: &[Candidate<'_>], target: &str) -> Option<usize> {
    let BackupTarget::Volume { node: Some(host), name, directory } = BackupTarget::parse(target)?
    else {
        return None;
    };
    let disk = (directory == TARGET_DIRECTORY).then_some(name.as_str());
    let matching = candidates.iter().enumerate().filter(|(_, candidate)| {
        candidate.disk == disk && (disk.is_some() || candidate.node.has_name(&host))
    });
    let closest = matching.min_by_key(|(_, candidate)| {
        (candidate.node.description.hostname != host, candidate.outage.is_some())
    });
    closest.map(|(index, _)| index)
}
