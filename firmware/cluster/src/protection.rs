//! Policies that replicate and back up whole applications.
//!
//! They are stored apart from stack revisions, so they survive edits, rollbacks and removals, and
//! the leader applies them to volumes that appear later.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::{
    BACKUP_FORMAT_LABEL, BACKUP_KEEP_LABEL, BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupRule,
    ClusterState, Labels, NodeId, Rejection, Service, ServiceSpec, TIME_ZONE_LABEL, Volume,
};

/// The labels that make up a backup schedule.
const SCHEDULE_LABELS: [&str; 4] =
    [BACKUP_LABEL, BACKUP_TARGET_LABEL, BACKUP_KEEP_LABEL, TIME_ZONE_LABEL];

/// All policies of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    /// The backups of applications that have no schedule of their own.
    pub default: Option<BackupPolicy>,
    /// The protected stacks, by name. A stack need not exist.
    pub stacks: BTreeMap<String, StackPolicy>,
    /// The targets that the leader chose, by [`ServiceSpec::application`].
    pub targets: BTreeMap<String, String>,
    /// The bind mounts that are being copied into volumes, or failed to be, by path.
    pub imports: BTreeMap<String, PathImport>,
    /// The volumes whose backups pause their application too long to run every hour.
    pub long_pauses: BTreeSet<crate::VolumeId>,
    /// The keys that encrypt and open backups.
    pub keys: crate::BackupKeys,
}

/// Scheduled backups, as the labels `bramble.backup*` describe them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// The cron schedule.
    pub schedule: String,
    /// Its time zone; `None` for the cluster's.
    pub time_zone: Option<String>,
    /// The target; `None` lets the leader choose another node.
    pub target: Option<String>,
    /// How many backups to keep; `None` for the default.
    pub keep: Option<u32>,
    /// The format; `None` for repositories, once all members support them.
    pub format: Option<crate::BackupFormat>,
    /// Whether hourly backups replace `schedule` where they are cheap.
    pub is_automatic: bool,
    /// Whether repositories have [`crate::Retention::TIERED`] in place of the default count.
    pub is_tiered: bool,
}

/// The protection of one stack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackPolicy {
    /// Whether its data is replicated where the nodes allow it.
    pub replicates: bool,
    /// Its backups.
    pub backup: BackupPolicy,
    /// The volumes and paths that stay on their node, without a copy or a backup.
    pub excluded: BTreeSet<String>,
    /// The volumes and paths that are not kept at all: a task finds whatever its node has.
    pub caches: BTreeSet<String>,
    /// The node that should get the second copies.
    pub second: Option<NodeId>,
}

/// The copy of a bind mount's files into a replicated volume. Services switch to the volume in the
/// entry that completes it, and the original is never changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathImport {
    /// The node that has the files.
    pub node: NodeId,
    /// Whether the path is a single file.
    pub is_file: bool,
    /// Why it failed; empty while it is running.
    pub error: String,
}

/// A change to the policies. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProtectionCommand {
    /// Sets or removes the backups of all applications.
    SetDefault(Option<BackupPolicy>),
    /// Sets a stack's policy, and retries what failed under its previous one.
    Protect {
        /// The stack's name.
        stack: String,
        /// The policy.
        policy: Box<StackPolicy>,
        /// The read-only bind mounts to import. The leader finds the writable ones itself.
        inputs: BTreeMap<String, PathImport>,
    },
    /// Removes a stack's policy, and converts the volumes that it replicated back to plain ones.
    Unprotect(String),
    /// Leader: an application gets this backup target, or no longer needs one.
    SetTarget(String, Option<String>),
    /// Leader: starts an import.
    StartImport(String, PathImport),
    /// Leader: an import cannot continue, for this reason.
    AbortImport(String, String),
    /// Leader: converts a volume to a replicated one of a size that suits its files.
    Replicate(crate::VolumeId),
    /// Leader: switches the services that still bind an imported path to its volume.
    Redirect,
    /// Adds a volume to [`Protection::long_pauses`], or removes it.
    SetLongPauses(crate::VolumeId, bool),
    /// Sets the key of new backups, or ends their encryption.
    Encrypt(Option<crate::BackupKey>),
    /// Adds a key for reading backups.
    Unlock(crate::BackupKey),
}

impl BackupPolicy {
    /// Its labels, with `chosen` in place of a missing target; none if there is no target.
    pub fn labels(&self, chosen: Option<&String>) -> Labels {
        let Some(target) = self.target.as_ref().or(chosen) else { return Labels::new() };
        let values = [
            Some(self.schedule.clone()),
            Some(target.clone()),
            self.keep.map(|keep| keep.to_string()),
            self.time_zone.clone(),
        ];
        let pairs = SCHEDULE_LABELS.into_iter().zip(values);
        pairs.filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }

    /// # Errors
    /// If its labels would be invalid.
    pub fn validate(&self) -> Result<(), Rejection> {
        BackupRule::of(&self.labels(Some(&"node/volume:".to_owned()))).map(drop)
    }
}

impl StackPolicy {
    /// Whether a volume or path is excluded or a cache.
    pub fn leaves_out(&self, name: &str) -> bool {
        self.excluded.contains(name) || self.caches.contains(name)
    }
}

impl ServiceSpec {
    /// The name of its stack, or its own.
    pub fn application(&self) -> &str {
        self.stack().unwrap_or(&self.name)
    }
}

impl ClusterState {
    /// The policies, if any was ever set.
    pub fn protection(&self) -> Option<&Protection> {
        self.protection.as_deref()
    }

    /// The policy of a service's stack.
    pub fn policy_of(&self, service: &ServiceSpec) -> Option<&StackPolicy> {
        self.protection()?.stacks.get(service.stack()?)
    }

    /// The policy that backs up a service without a schedule of its own.
    pub fn backup_policy(&self, service: &ServiceSpec) -> Option<&BackupPolicy> {
        let own = self.policy_of(service).map(|policy| &policy.backup);
        own.or_else(|| self.protection()?.default.as_ref())
    }

    /// A service of the same application with a schedule in its labels.
    pub fn scheduled_member<'a>(&'a self, service: &'a Service) -> Option<&'a Service> {
        let members = service.spec.stack().into_iter().flat_map(|stack| self.services_of(stack));
        let members = members.map(|member| &**member).chain([service]);
        let scheduled = members.filter(|member| member.spec.labels.contains_key(BACKUP_LABEL));
        scheduled.min_by_key(|member| (member.id != service.id, &member.spec.name))
    }

    /// A service's labels, with the backups that a policy adds. An application with a schedule in its
    /// labels follows that one throughout, so that it is saved at one moment.
    pub fn backup_labels<'a>(&'a self, service: &'a Service) -> Cow<'a, Labels> {
        let (spec, mut labels) = (&service.spec, Cow::Borrowed(&service.spec.labels));
        let Some(policy) = self.backup_policy(spec) else { return labels };
        let added = match self.scheduled_member(service) {
            Some(member) if member.id == service.id => Labels::new(),
            Some(member) => member.spec.labels.clone(),
            None => {
                policy.labels(self.protection().and_then(|it| it.targets.get(spec.application())))
            }
        };
        if let Some(format) = added.get(BACKUP_FORMAT_LABEL) {
            labels.to_mut().entry(BACKUP_FORMAT_LABEL.to_owned()).or_insert_with(|| format.clone());
        }
        for (key, value) in added.into_iter().filter(|(key, _)| SCHEDULE_LABELS.contains(&&**key)) {
            labels.to_mut().insert(key, value);
        }
        labels
    }

    /// Whether a policy is about to convert or import a volume, so that no task may start on it.
    pub fn awaits_replication(&self, volume: &Volume) -> bool {
        if self.protection().is_none_or(|protection| protection.stacks.is_empty()) {
            return false;
        }
        let (name, users) = (&volume.copy.name, self.services_using(volume));
        let policies = || users.iter().filter_map(|user| self.policy_of(&user.spec));
        let is_desired = policies().any(|policy| policy.replicates)
            && !policies().any(|policy| policy.leaves_out(name))
            && volume.replication.is_none()
            && volume.is_usable()
            && self.volume_outage(volume).is_none();
        is_desired && self.protection_obstacle(volume).is_none()
    }

    /// Why a policy leaves a plain volume or bind mount on one node.
    pub fn protection_obstacle(&self, volume: &Volume) -> Option<String> {
        let users = self.services_using(volume);
        let is_shared_by_replicas = |user: &&&Service| {
            let bound = volume.users.iter().filter(|bound| bound.service == user.spec.name);
            let mut sources =
                bound.flat_map(|bound| self.volumes.sources(user, &user.spec.task, bound.slot));
            user.spec.has_copy_per_node()
                && sources.any(|source| source.name == volume.copy.name && !source.is_per_slot)
        };
        if let Some(user) = users.iter().find(is_shared_by_replicas) {
            return Some(format!("{} keeps a separate copy on each of its nodes", user.spec.name));
        }
        if let Some(reason) = self.why_no_replication(Some(volume.node)) {
            return Some(reason);
        }
        if !volume.replication_error.is_empty() {
            return Some(volume.replication_error.clone());
        }
        if self.operation_on_volume(&volume.copy.name).is_some() {
            return Some("it is being restored".to_owned());
        }
        match volume.copy.is_path() {
            true => self.import_obstacle(&self.import_root(&volume.copy.name), volume.node),
            false => self.conversion_obstacle(volume),
        }
    }
}
