//! Pending status reports: the latest of each task, kept until it is committed.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bramble_cluster::{TaskId, TaskReport, TaskState, limits};
use tokio::sync::Notify;

/// A state that lasts less than this is not reported, which saves a log entry.
const TRANSIENT_STATE_DELAY: Duration = Duration::from_millis(150);

/// An unacknowledged report is resent in the same session after this long.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// The reports that the leader has not acknowledged. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outbox(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    pending: Mutex<PendingReports>,
    changed: Notify,
}

/// At most one pending report per task: a newer one replaces the older.
#[derive(Debug, Default)]
struct PendingReports {
    reports: BTreeMap<TaskId, Report>,
    sequence: u64,
}

#[derive(Debug)]
struct Report {
    report: TaskReport,
    due: Instant,
    sent: Option<Transmission>,
}

#[derive(Debug, Clone, Copy)]
struct Transmission {
    sequence: u64,
    at: Instant,
}

impl Outbox {
    /// Queues a report, unless the task's pending one is at least as recent.
    pub(crate) fn put(&self, report: TaskReport, now: Instant) {
        self.pending().put(report, now);
        self.0.changed.notify_one();
    }

    /// Drops the reports of tasks that the cluster has deleted.
    pub(crate) fn retain(&self, is_known: impl Fn(TaskId) -> bool) {
        self.pending().reports.retain(|id, _| is_known(*id));
    }

    /// The next batch and its sequence number; `None` if nothing is due.
    pub(crate) fn collect(&self, now: Instant) -> Option<(u64, Vec<TaskReport>)> {
        self.pending().collect(now)
    }

    /// Marks a batch as committed.
    pub(crate) fn acknowledge(&self, sequence: u64) {
        self.pending().acknowledge(sequence);
    }

    /// Marks all pending reports as unsent, for a new session.
    pub(crate) fn mark_all_unsent(&self) {
        let mut pending = self.pending();
        pending.sequence = 0;
        for report in pending.reports.values_mut() {
            report.sent = None;
        }
        drop(pending);
        self.0.changed.notify_one();
    }

    /// When [`Self::collect`] will next return a batch, unless more reports are queued.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.pending().next_due()
    }

    /// Whether every report has been acknowledged.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending().reports.is_empty()
    }

    /// Waits until a report is queued. Cancel-safe; supports one waiter.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    fn pending(&self) -> MutexGuard<'_, PendingReports> {
        self.0.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingReports {
    fn put(&mut self, report: TaskReport, now: Instant) {
        let is_transient =
            matches!(report.status.state, TaskState::Preparing | TaskState::Starting);
        let due = if is_transient { now + TRANSIENT_STATE_DELAY } else { now };
        match self.reports.get_mut(&report.id) {
            Some(pending) if pending.report.status == report.status => {}
            Some(pending) if pending.report.status.state > report.status.state => {}
            Some(pending) => *pending = Report { report, due, sent: None },
            None => {
                self.reports.insert(report.id, Report { report, due, sent: None });
            }
        }
    }

    fn collect(&mut self, now: Instant) -> Option<(u64, Vec<TaskReport>)> {
        let sequence = self.sequence + 1;
        let mut due = Vec::new();
        for report in self.reports.values_mut() {
            if report.send_at() <= now && due.len() < limits::REPORTS {
                report.sent = Some(Transmission { sequence, at: now });
                due.push(report.report.clone());
            }
        }
        if due.is_empty() {
            return None;
        }
        self.sequence = sequence;
        Some((sequence, due))
    }

    fn acknowledge(&mut self, sequence: u64) {
        self.reports.retain(|_, report| report.sent.is_none_or(|sent| sent.sequence != sequence));
    }

    fn next_due(&self) -> Option<Instant> {
        self.reports.values().map(Report::send_at).min()
    }
}

impl Report {
    fn send_at(&self) -> Instant {
        self.sent.map_or(self.due, |sent| sent.at + RESEND_AFTER)
    }
}

#[cfg(test)]
mod tests;
