//! Backup decisions: which volumes to back up, when, which files to delete and which to restore.

pub mod offsite;
mod retention;
mod rules;
mod schedule;
mod selection;

pub use retention::{expired, next_sequence};
pub use rules::{SERVICE_KEY, ServiceRules, effective_labels, service_rules, targets};
pub use schedule::{is_due, is_overdue, record_attempt};
pub use selection::{Candidate, Lineage, latest, latest_of};

#[cfg(test)]
mod tests;
