//! The problems that the upkeep of a backup repository finds.

use serde::{Deserialize, Serialize};

use super::{Problem, ProblemKind, Remedy, remedy::quoted};
use crate::backup::upkeep::Findings;

/// A fault of a volume's repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RepositoryFault {
    /// Some backups cannot be restored completely.
    Damaged,
    /// Its verification keeps failing.
    Unverified,
    /// Backups were given up for space.
    Thinned,
    /// Damage remains after a backup has tried to repair it.
    Irreparable,
}

impl RepositoryFault {
    /// All faults.
    pub const ALL: [Self; 4] = [Self::Damaged, Self::Unverified, Self::Thinned, Self::Irreparable];

    /// The text of the warning, if a repository in `location` has this fault.
    pub fn describe(self, findings: &Findings, location: &str) -> Option<String> {
        let backups = format!("backups of volume {} in {location}", findings.volume);
        let damage = findings
            .damage
            .as_ref()
            .filter(|damage| damage.needs_repair == (self == Self::Damaged));
        match self {
            Self::Damaged | Self::Irreparable => damage.map(|damage| {
                let files = match findings.file_count {
                    0 => "not known yet".to_owned(),
                    count => first_of(&findings.files, 5, count),
                };
                let affected = first_of(&damage.backups, 2, damage.backups.len());
                let advice = if damage.needs_repair {
                    "the next backup repairs what the volume still has"
                } else {
                    "the volume no longer has that data, so use other backups for those files"
                };
                format!(
                    "{backups} are damaged (files: {files}; backups: {affected}): {advice}; check \
                     the target's disk"
                )
            }),
            Self::Unverified => {
                let failure = findings.failure.as_ref().filter(|failure| failure.is_persistent());
                failure.map(|failure| format!("{backups} are not verified: {}", failure.error))
            }
            Self::Thinned => findings.thinned_at.map(|_| {
                format!(
                    "the oldest {backups} were deleted early to make space; free space on the \
                     target, or choose a larger one"
                )
            }),
        }
    }

    pub(super) const fn kind(self) -> ProblemKind {
        match self {
            Self::Damaged | Self::Irreparable => ProblemKind::BackupDamaged,
            Self::Unverified => ProblemKind::BackupUnverified,
            Self::Thinned => ProblemKind::BackupThinned,
        }
    }

    /// Completes the problem of a volume.
    pub(super) fn problem(self, base: Problem, volume: &str) -> Problem {
        let title = match self {
            Self::Damaged | Self::Irreparable => format!("Backups of {volume} are damaged"),
            Self::Unverified => format!("The backups of {volume} cannot be verified"),
            Self::Thinned => format!("Old backups of {volume} were given up for space"),
        };
        let remedy = |label: &str, command: &str| {
            Remedy::inspect(label, &format!("volume {command} {}", quoted(volume)))
        };
        let verify = remedy("Verify the backups", "verify-backups");
        let remedies = match self {
            Self::Damaged => vec![remedy("Repair with a new backup", "backup --now"), verify],
            Self::Irreparable => vec![remedy("Accept the loss", "verify-backups --accept")],
            Self::Unverified => vec![verify],
            Self::Thinned => vec![remedy("Show the backups", "backups")],
        };
        Problem { title, remedies, link: "#/storage?tab=backups".to_owned(), ..base }
    }
}

fn first_of(names: &[String], limit: usize, total: usize) -> String {
    let shown = &names[..limit.min(names.len())];
    match total.saturating_sub(shown.len()) {
        0 => shown.join(", "),
        rest => format!("{} and {rest} more", shown.join(", ")),
    }
}
