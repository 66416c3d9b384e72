//! The reasons for this leader's recent decisions. Kept only in memory; the log has their effects.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::Timestamp;
use bramble_planner::{Reason, why::Decision};

/// Maximum stored decisions. The oldest is evicted first.
const MAX_DECISIONS: usize = 256;

/// The latest decisions. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Decisions(Arc<Mutex<VecDeque<Decision>>>);

impl Decisions {
    /// Records reasons. Skips one that repeats the latest for its subject. Of recurring decisions,
    /// such as for a task in a crash loop, only the last is kept.
    pub(crate) fn add(&self, at: Timestamp, reasons: Vec<Reason>) {
        let mut decisions = self.lock();
        for reason in reasons {
            let last = decisions.iter().rev().find(|it| it.reason.subject == reason.subject);
            if last.is_some_and(|last| last.reason == reason) {
                continue;
            }
            decisions.retain(|it| it.reason.text != reason.text);
            if decisions.len() == MAX_DECISIONS {
                decisions.pop_front();
            }
            decisions.push_back(Decision { at, reason });
        }
    }

    /// Returns the stored decisions, oldest first.
    pub(crate) fn all(&self) -> Vec<Decision> {
        self.lock().iter().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Decision>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use bramble_planner::Subject;

    use super::*;

    #[test]
    fn recent_decisions_are_kept_without_duplicates() {
        let decisions = Decisions::default();
        let reason = |text: &str| Reason { subject: Subject::Cluster, text: text.to_owned() };
        decisions.add(Timestamp::from_millis(1), vec![reason("a"), reason("a"), reason("b")]);
        decisions.add(Timestamp::from_millis(2), vec![reason("b"), reason("a")]);
        let texts = |decisions: &Decisions| -> Vec<String> {
            decisions.all().into_iter().map(|it| it.reason.text).collect()
        };
        assert_eq!(texts(&decisions), ["b", "a"]);
        for number in 0..MAX_DECISIONS {
            decisions.add(Timestamp::from_millis(3), vec![reason(&number.to_string())]);
        }
        assert_eq!(texts(&decisions).len(), MAX_DECISIONS);
        assert_eq!(texts(&decisions)[0], "0");
    }
}
