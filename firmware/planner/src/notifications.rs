//! Decides which notifications to send, by comparing the problems with the replicated ledger.
//!
//! # Invariants
//! - For each key, announcements and recoveries alternate. A problem that becomes critical is
//!   announced once more.
//! - The timers are the leader's own and use its monotonic clock. An election restarts them, which
//!   can postpone a message but never causes one.
//! - Only transitions are committed.

mod messages;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{
    ClusterState, OsRolloutState, Timestamp, limits,
    notifications::{Announced, Ledger, Message, NotificationCommand},
    settings::{NOTIFY_DELAY, NOTIFY_RESOLVE_DELAY},
};

pub use self::messages::{announcement, recovery};
use crate::problems::{Problem, ProblemKind, Reporter, Severity};

/// The time that a node gets to reboot for an OS update, if the quorum depends on it.
const REBOOT_GRACE: Duration = Duration::from_secs(600);
/// The consequences that the ledger records for one problem.
const CONSEQUENCES_MAX: usize = 64;

/// The leader's view at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    /// The replicated state.
    pub state: &'a ClusterState,
    /// Its problems, most urgent first.
    pub problems: &'a [Problem],
    /// The cluster's time.
    pub now: Timestamp,
    /// The monotonic time since the announcer was created.
    pub elapsed: Duration,
}

/// The timers of one term.
#[derive(Debug, Default)]
pub struct Announcer {
    /// When a key was first and last seen at all (`false`), and as critical (`true`).
    seen: BTreeMap<(String, bool), (Duration, Duration)>,
    /// Since when an announced problem has been absent.
    absent: BTreeMap<String, Duration>,
    /// The absent problems whose resolve delay is still running.
    recovering: BTreeSet<String>,
}

impl Announcer {
    /// The change to commit, if any. `is_settled` returns whether the absence of a key is a
    /// recovery.
    pub fn plan(
        &mut self,
        observed: Observation<'_>,
        is_settled: impl Fn(&str) -> bool,
    ) -> Option<NotificationCommand> {
        let Observation { state, now, .. } = observed;
        state.notifications().recipients().next()?;
        let before = &state.notifications().ledger;
        let mut ledger = before.clone();
        let mut messages = messages::summarize(self.resolve(observed, &mut ledger, is_settled));
        messages.extend(messages::summarize(self.announce(observed, &mut ledger)));

        let results = messages::results(state);
        // Updates that ended before the first channel was added are not announced.
        let is_first = before.revision == 0;
        ledger.results = results.iter().map(|result| result.key.clone()).collect();
        let is_changed = |result: &Message| !is_first && !before.results.contains(&result.key);
        messages.extend(results.into_iter().filter(is_changed));
        if messages.is_empty() && !is_first {
            return None;
        }
        ledger.revision += 1;
        for (index, message) in messages.iter_mut().enumerate() {
            message.id = format!("{}-{}-{index}", now.as_millis(), ledger.revision);
            message.at = now;
        }
        Some(NotificationCommand::Announce(ledger, messages))
    }

    /// Whether a timer is running.
    pub fn is_waiting(&self) -> bool {
        !self.seen.is_empty() || !self.recovering.is_empty()
    }

    fn resolve(
        &mut self,
        Observation { state, problems, elapsed, .. }: Observation<'_>,
        ledger: &mut Ledger,
        is_settled: impl Fn(&str) -> bool,
    ) -> Vec<Message> {
        let consequences = problems.iter().flat_map(|it| &it.consequences).map(|it| &it.key);
        let present: BTreeSet<_> = problems.iter().map(|it| &it.key).chain(consequences).collect();
        let absent = ledger.problems.keys().filter(|key| !present.contains(key));
        let since = |key| self.absent.get(key).copied().unwrap_or(elapsed);
        self.absent = absent.map(|key| (key.clone(), since(key))).collect();

        let delay = state.settings().duration(NOTIFY_RESOLVE_DELAY);
        let recent = self.absent.iter().filter(|(_, since)| elapsed < **since + delay);
        self.recovering = recent.map(|(key, _)| key.clone()).collect();
        let due = self.absent.keys().filter(|key| !self.recovering.contains(*key));
        due.filter(|key| is_settled(key))
            .filter_map(|key| Some(recovery(key, &ledger.problems.remove(key)?.title)))
            .collect()
    }

    fn announce(
        &mut self,
        Observation { state, problems, elapsed, .. }: Observation<'_>,
        ledger: &mut Ledger,
    ) -> Vec<Message> {
        let delay = state.settings().duration(NOTIFY_DELAY);
        let mut messages = Vec::new();
        for problem in problems.iter().filter(|problem| is_notable(state, problem)) {
            let (key, is_critical) = (&problem.key, problem.severity == Severity::Critical);
            let is_escalation = match ledger.problems.get(key) {
                Some(known) if known.is_critical || !is_critical => continue,
                known => known.is_some(),
            };
            let seen = self.seen.entry((key.clone(), is_escalation)).or_insert((elapsed, elapsed));
            seen.1 = elapsed;
            // The applications of a node that has returned get the resolve delay to come up.
            let mut recovering = self.recovering.iter().filter_map(|key| ledger.problems.get(key));
            let is_covered = recovering.any(|cause| cause.consequences.contains(key));
            let has_room = is_escalation || ledger.problems.len() < limits::ANNOUNCED_PROBLEMS;
            if elapsed >= seen.0 + delay && !is_covered && has_room {
                let message = announcement(problem);
                let consequences = problem.consequences.iter().take(CONSEQUENCES_MAX);
                let consequences = consequences.map(|it| it.key.clone()).collect();
                let title = message.title.clone();
                ledger.problems.insert(key.clone(), Announced { title, is_critical, consequences });
                messages.push(message);
            }
        }
        // A brief gap keeps the timer, so that a problem that flaps is announced too.
        let committed = &state.notifications().ledger.problems;
        self.seen.retain(|(key, is_escalation), (_, last)| {
            elapsed <= *last + delay / 4 && committed.contains_key(key) == *is_escalation
        });
        messages
    }
}

/// How long a node must be without a quorum to report that.
pub fn quorum_delay(state: &ClusterState) -> Duration {
    let delay = state.settings().duration(NOTIFY_DELAY);
    let updating = state.os_rollout().and_then(|rollout| rollout.current);
    if updating.is_some_and(|node| node.is_rebooting) { delay + REBOOT_GRACE } else { delay }
}

fn is_notable(state: &ClusterState, problem: &Problem) -> bool {
    let is_result = problem.kind == ProblemKind::OsUpdate
        && matches!(problem.reporter, Reporter::Leader)
        && state.os_rollout().is_some_and(|rollout| rollout.state == OsRolloutState::Stopped);
    !problem.is_planned && problem.severity != Severity::Info && !is_result
}

#[cfg(test)]
mod tests;
