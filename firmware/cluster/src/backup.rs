//! Backup schedules and targets, set by labels on a volume or on the service that uses it.
//!
//! The labels are not part of the task spec, so changing them restarts nothing.

mod format;
mod medium;
mod name;
mod retention;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::format::{BACKUP_FORMAT_LABEL, BackupFormat};
pub use self::medium::Medium;
pub use self::name::{BackupKind, BackupName};
pub use self::retention::{Retention, Tiers};
use crate::{Labels, Rejection, Schedule, Timestamp};

/// The label with the cron schedule, such as `0 3 * * *`, in the zone of `bramble.time-zone`.
pub const BACKUP_LABEL: &str = "bramble.backup";
/// The label with the target: `/mnt/usb/backups`, `usb:directory`, `pi-2/backups:`.
pub const BACKUP_TARGET_LABEL: &str = "bramble.backup.to";
/// The label with the backups to keep: a count, or tiers such as `24h,7d,4w,12m`.
pub const BACKUP_KEEP_LABEL: &str = "bramble.backup.keep";
/// The label with a command that runs in the container and writes the backup to stdout.
pub const BACKUP_COMMAND_LABEL: &str = "bramble.backup.command";
/// The label with a command that runs in the container and restores a dump from stdin.
pub const BACKUP_RESTORE_LABEL: &str = "bramble.backup.restore";
/// The label that lists the mounts to leave out: volume names, bind sources or container paths.
pub const BACKUP_EXCLUDE_LABEL: &str = "bramble.backup.exclude";
/// The label that lists the mounts that a dump stands for, in the same syntax.
pub const BACKUP_DUMPS_LABEL: &str = "bramble.backup.dumps";
/// The label that limits how long a dump command may write nothing.
pub const BACKUP_TIMEOUT_LABEL: &str = "bramble.backup.timeout";
/// The label that a restore sets on a new volume: the backups and volumes that it descends from.
pub const RESTORED_FROM_LABEL: &str = "bramble.restored-from";

/// The default number of backups to keep.
const KEEP_DEFAULT: Retention = Retention::Last(7);
/// The maximum number of backups to keep.
const KEEP_MAX: usize = 1_000;

/// The parsed backup labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupRule {
    /// The schedule.
    pub schedule: Schedule,
    /// The target.
    pub target: BackupTarget,
    /// The backups to keep.
    pub keep: Retention,
}

/// The destination of backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupTarget {
    /// A directory of the node that has the volume.
    Directory(String),
    /// Another volume: a disk, a network share, or a volume on another node.
    Volume {
        /// The node's name or id; `None` is the one that has the volume.
        node: Option<String>,
        /// Its name.
        name: String,
        /// The directory in it; empty is the volume itself.
        directory: String,
    },
}

/// The outcome of a series of backups. A volume's node stores its own. That of the off-site backups
/// is replicated, so fields are only appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHistory {
    /// When the node first saw a schedule for the volume.
    pub scheduled_since: Timestamp,
    /// When the last attempt ended.
    pub attempted_at: Option<Timestamp>,
    /// That attempt's target.
    pub target: String,
    /// Why it failed, if it did.
    pub error: Option<String>,
    /// The number of consecutive failures.
    pub failures: u32,
    /// When the last successful backup ended.
    pub succeeded_at: Option<Timestamp>,
    /// Where that backup is.
    pub file: String,
    /// Its size.
    pub bytes: u64,
}

impl BackupRule {
    /// Parses the labels. Returns `None` if they schedule no backups.
    ///
    /// # Errors
    /// If a label is invalid.
    pub fn of(labels: &Labels) -> Result<Option<Self>, Rejection> {
        BackupFormat::of(labels)?;
        let Some(schedule) = Schedule::by(labels, BACKUP_LABEL)? else { return Ok(None) };
        let Some(target) = labels.get(BACKUP_TARGET_LABEL) else {
            let reason = format!(
                "a schedule requires the label {BACKUP_TARGET_LABEL}, such as pi-2/backups:"
            );
            return Err(Rejection::invalid(BACKUP_LABEL, reason));
        };
        let target = BackupTarget::parse(target).ok_or_else(|| {
            let reason =
                format!("`{target}` is not a backup target: expected /DIR or [NODE/]VOLUME:[DIR]");
            Rejection::invalid(BACKUP_TARGET_LABEL, reason)
        })?;
        let keep = labels.get(BACKUP_KEEP_LABEL).map_or(Ok(KEEP_DEFAULT), |text| {
            let keep = text.parse::<Retention>().ok().filter(|keep| keep.count() <= KEEP_MAX);
            let reason = || {
                format!("`{text}` is not a number from 1 to {KEEP_MAX}, or tiers such as 24h,7d,4w")
            };
            keep.ok_or_else(|| Rejection::invalid(BACKUP_KEEP_LABEL, reason()))
        })?;
        Ok(Some(Self { schedule, target, keep }))
    }
}

impl BackupTarget {
    /// The same target on another node or, with `None`, as its own node sees it.
    #[must_use]
    pub fn on_node(&self, node: Option<&str>) -> Self {
        match self.clone() {
            Self::Volume { name, directory, .. } => {
                Self::Volume { node: node.map(str::to_owned), name, directory }
            }
            directory => directory,
        }
    }

    /// The location of a backup in this target.
    pub fn join(&self, backup: &BackupName) -> String {
        let target = self.to_string();
        format!("{target}{}{backup}", if target.ends_with([':', '/']) { "" } else { "/" })
    }

    /// Parses `/DIRECTORY` or `[NODE/]VOLUME:[DIRECTORY]`.
    pub fn parse(text: &str) -> Option<Self> {
        let is_inside = |directory: &str| !directory.split('/').any(|part| part == "..");
        if text.starts_with('/') {
            return is_inside(text).then(|| Self::Directory(text.to_owned()));
        }
        let (volume, directory) = text.split_once(':')?;
        let (node, name) = match volume.split_once('/') {
            Some((node, name)) => (Some(node), name),
            None => (None, volume),
        };
        let is_named = !name.is_empty() && !name.contains('/') && node != Some("");
        (is_named && is_inside(directory)).then(|| Self::Volume {
            node: node.map(str::to_owned),
            name: name.to_owned(),
            directory: directory.trim_matches('/').to_owned(),
        })
    }
}

impl fmt::Display for BackupTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => formatter.write_str(path),
            Self::Volume { node: Some(node), name, directory } => {
                write!(formatter, "{node}/{name}:{directory}")
            }
            Self::Volume { node: None, name, directory } => write!(formatter, "{name}:{directory}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(labels: &[(&str, &str)]) -> Result<Option<BackupRule>, Rejection> {
        let all = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        BackupRule::of(&all.collect())
    }

    #[test]
    fn labels_set_schedule_target_and_retention() {
        assert_eq!(rule(&[]), Ok(None));
        let daily = (BACKUP_LABEL, "@daily");
        for target in ["/mnt/usb", "usb:", "nas:home/db", "pi-2/backups:"] {
            let rule = rule(&[daily, (BACKUP_TARGET_LABEL, target)]).unwrap().unwrap();
            assert_eq!((rule.target.to_string().as_str(), rule.keep), (target, KEEP_DEFAULT));
        }
        let with_limit = rule(&[daily, (BACKUP_TARGET_LABEL, "/b"), (BACKUP_KEEP_LABEL, "30")]);
        assert_eq!(with_limit.unwrap().unwrap().keep, Retention::Last(30));
    }

    #[test]
    fn errors_name_the_invalid_label() {
        let (daily, to) = ((BACKUP_LABEL, "@daily"), (BACKUP_TARGET_LABEL, "/b"));
        for (labels, named) in [
            (&[daily][..], BACKUP_TARGET_LABEL),
            (&[(BACKUP_LABEL, "soon"), to], BACKUP_LABEL),
            (&[daily, (BACKUP_TARGET_LABEL, "usb")], BACKUP_TARGET_LABEL),
            (&[daily, (BACKUP_TARGET_LABEL, "/a/../b")], BACKUP_TARGET_LABEL),
            (&[daily, (BACKUP_TARGET_LABEL, "/a:/b")], ""),
            (&[daily, to, (BACKUP_FORMAT_LABEL, "zip")], "expected archive or repository"),
            (&[daily, to, (BACKUP_KEEP_LABEL, "0")], BACKUP_KEEP_LABEL),
        ] {
            match rule(labels) {
                Err(error) => assert!(error.to_string().contains(named), "{labels:?}: {error}"),
                Ok(_) => assert_eq!(named, "", "{labels:?}"),
            }
        }
    }
}
