//! The schedule, format and retention that a policy has in effect.
//!
//! They follow from the cluster state alone, so all nodes and every status agree on them. Hourly
//! backups and tiers apply only to repositories, because each archive is a full copy.

use bramble_cluster::{
    BACKUP_FORMAT_LABEL, BACKUP_KEEP_LABEL, BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupFormat,
    BackupPolicy, BackupTarget, ClusterState, Feature, Labels, Retention, Service, Volume,
    VolumeState, is_within,
};

use super::capture::{Group, groups, has_data};
use crate::data::of_volume;

/// The entry of a rule that explains the schedule of its policy.
pub const REASON_KEY: &str = "schedule-reason";
/// The entry that is present if a policy chooses the schedule.
pub const AUTOMATIC_KEY: &str = "automatic-schedule";
/// The entry that is present if a rule may write repositories: all members support them, and its
/// policy or a label may request one.
pub(super) const REPOSITORIES_KEY: &str = "repositories";
/// The schedule of a new policy, unless hourly backups are cheap.
pub const NIGHTLY: &str = "0 3 * * *";
const HOURLY: &str = "@hourly";

/// Completes the labels that policies give to services.
#[derive(Debug)]
pub(crate) struct Policies<'a> {
    state: &'a ClusterState,
    groups: Vec<Group<'a>>,
}

impl<'a> Policies<'a> {
    pub(crate) fn of(state: &'a ClusterState) -> Self {
        let volumes = state.volumes().all().values().map(|volume| &**volume);
        let saved = volumes.filter(|volume| {
            state.protection().is_some()
                && has_data(state, volume)
                && !volume.copy.labels.contains_key(BACKUP_LABEL)
                && of_volume(state, volume).any(|data| data.is_backed_up())
        });
        Self { state, groups: groups(state, saved) }
    }

    /// Applications that share a volume get the same result, so that they are saved at one moment.
    pub(crate) fn complete(&self, service: &Service, labels: &mut Labels) {
        let state = self.state;
        let Some(policy) = state.backup_policy(&service.spec) else { return };
        if state.scheduled_member(service).is_some() || !labels.contains_key(BACKUP_LABEL) {
            return;
        }
        let mut volumes = Vec::new();
        for group in &self.groups {
            if group.contains(service) {
                volumes.extend(group.volumes.iter().copied());
            }
        }
        apply(state, policy, &volumes, labels);
    }
}

/// The labels of a policy for an application about which nothing is known yet.
pub fn default_labels(state: &ClusterState, policy: &BackupPolicy) -> Labels {
    let mut labels = policy.labels(Some(&"node/volume:".to_owned()));
    apply(state, policy, &[], &mut labels);
    labels
}

/// The format of a backup to `target`, from a volume's effective labels. A policy decides only for
/// its own target, and a label for all.
pub fn format_for(labels: &Labels, target: &BackupTarget) -> BackupFormat {
    if !labels.contains_key(REPOSITORIES_KEY) {
        return BackupFormat::Archive;
    }
    match BackupFormat::of(labels) {
        Ok(Some(format)) => format,
        Ok(None) if target_of(labels).as_ref() == Some(target) => BackupFormat::Repository,
        _ => BackupFormat::Archive,
    }
}

/// Lets the format label of a rule take effect, if all members support repositories.
pub(crate) fn permit_format_label(state: &ClusterState, rule: &mut Labels) {
    if rule.contains_key(BACKUP_FORMAT_LABEL) && state.supports(Feature::Repositories) {
        rule.insert(REPOSITORIES_KEY.to_owned(), true.to_string());
    }
}

fn apply(state: &ClusterState, policy: &BackupPolicy, volumes: &[&Volume], labels: &mut Labels) {
    let is_supported = state.supports(Feature::Repositories);
    let writes_repositories = is_supported && policy.format != Some(BackupFormat::Archive);
    let is_incremental =
        writes_repositories && !volumes.iter().any(|volume| requests_archives(state, volume));
    let own_targets = volumes.iter().filter_map(|volume| target_of(&volume.copy.labels));
    let mut targets = own_targets.chain(target_of(labels));
    let has_long_pauses = state.protection().is_some_and(|protection| {
        volumes.iter().any(|volume| protection.long_pauses.contains(&volume.copy.id))
    });
    let reason = if !policy.is_automatic {
        "its policy sets this schedule"
    } else if !is_supported {
        "a node runs a release without incremental backups"
    } else if !is_incremental {
        "each archive is a full copy"
    } else if !targets.all(|target| is_disk_or_share(state, &target)) {
        "the target may be an SD card"
    } else if has_long_pauses {
        "backups pause it for more than 2 s"
    } else {
        labels.insert(BACKUP_LABEL.to_owned(), HOURLY.to_owned());
        "the target is a disk or share"
    };
    labels.insert(REASON_KEY.to_owned(), reason.to_owned());
    if policy.is_automatic {
        labels.insert(AUTOMATIC_KEY.to_owned(), true.to_string());
    }
    if writes_repositories {
        labels.insert(REPOSITORIES_KEY.to_owned(), true.to_string());
    }
    // The archives of another volume must not cost this one its history.
    let format = BackupFormat::of(labels).ok().flatten().or(policy.format);
    if is_supported && policy.is_tiered && format != Some(BackupFormat::Archive) {
        labels.entry(BACKUP_KEEP_LABEL.to_owned()).or_insert_with(|| Retention::TIERED.to_string());
    }
}

fn target_of(labels: &Labels) -> Option<BackupTarget> {
    BackupTarget::parse(labels.get(BACKUP_TARGET_LABEL)?)
}

fn requests_archives(state: &ClusterState, volume: &Volume) -> bool {
    let is_archive = |labels: &Labels| BackupFormat::of(labels) == Ok(Some(BackupFormat::Archive));
    if volume.copy.labels.contains_key(BACKUP_FORMAT_LABEL) {
        return is_archive(&volume.copy.labels);
    }
    of_volume(state, volume).any(|data| is_archive(&data.service.spec.labels))
}

/// An unknown medium counts as a card, which hourly backups would wear out.
pub(crate) fn is_disk_or_share(state: &ClusterState, target: &BackupTarget) -> bool {
    match target {
        BackupTarget::Directory(path) => state.disk_at(path).is_some() || is_on_share(state, path),
        BackupTarget::Volume { node, name, .. } => {
            let is_holder = |holder: &bramble_cluster::Node| {
                node.as_ref()
                    .is_some_and(|text| holder.has_name(text) || holder.id.to_string() == *text)
            };
            let volumes =
                Vec::from_iter(state.volumes().named(name).filter(|volume| {
                    node.is_none() || state.node(volume.node).is_some_and(is_holder)
                }));
            // A volume hides a disk of the same name.
            match volumes.is_empty() {
                true => state.disks().contains_key(name),
                false => volumes.iter().all(|volume| has_mount_options(volume)),
            }
        }
    }
}

fn has_mount_options(volume: &Volume) -> bool {
    volume.copy.is_mount
        || matches!(&volume.state, VolumeState::New { options } if options.contains_key("device"))
}

/// Nodes report the medium of a directory only if a service mounts it, or a directory above it.
fn is_on_share(state: &ClusterState, path: &str) -> bool {
    let copies = state.volumes().all().values().map(|volume| &volume.copy);
    let binds = Vec::from_iter(copies.filter(|copy| copy.is_path() && is_within(path, &copy.name)));
    !binds.is_empty() && binds.iter().all(|copy| copy.is_shared)
}
