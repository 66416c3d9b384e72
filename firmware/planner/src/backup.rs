//! Backup decisions: which volumes to back up, when, which files to delete and which to restore.

mod capture;
pub mod choice;
pub mod encryption;
pub mod offsite;
pub mod omissions;
mod order;
pub mod pauses;
pub mod policy;
pub mod protection;
mod retention;
pub mod rollbacks;
mod rules;
mod schedule;
mod selection;
pub mod space;
pub mod upkeep;

pub use capture::{Group, groups, is_readable, label_warnings, redirects_errors, stack_group};
pub use order::{next_sequence, snapshot_sequence_min};
pub use retention::{Listing, Shrinkage, StackRecord};
pub use rules::{
    GROUP_KEY, LOCKED_KEY, SERVICE_KEY, ServiceRules, effective_labels, permit_formats,
    scheduled_stacks, service_rules, stack_keep, stack_targets, targets,
};
pub use schedule::{STARTING_KEY, awaits_start, is_due, is_overdue, record_attempt};
pub use selection::{Candidate, Lineage, latest, latest_of};

pub use crate::data::treatment::{Method, dumped_names, method};

#[cfg(test)]
mod tests;
