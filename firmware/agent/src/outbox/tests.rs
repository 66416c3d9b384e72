//! Tests of report retransmission and coalescing.

use bramble_cluster::TaskStatus;

use super::*;

fn report(id: u128, state: TaskState) -> TaskReport {
    TaskReport {
        id: TaskId::from_random(id),
        status: TaskStatus { state, ..TaskStatus::default() },
    }
}

fn sent(outbox: &Outbox, now: Instant) -> Option<(u64, Vec<TaskState>)> {
    let (sequence, reports) = outbox.collect(now)?;
    Some((sequence, reports.into_iter().map(|report| report.status.state).collect()))
}

#[test]
fn a_report_is_kept_until_acknowledged() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.put(report(1, TaskState::Running), now);
    assert_eq!(sent(&outbox, now), Some((1, vec![TaskState::Running])));
    assert_eq!(sent(&outbox, now), None, "the report is in flight");
    assert_eq!(sent(&outbox, now + RESEND_AFTER), Some((2, vec![TaskState::Running])));
    outbox.acknowledge(1);
    assert!(!outbox.is_empty(), "a stale acknowledgement is ignored");
    outbox.acknowledge(2);
    assert!(outbox.is_empty());
    assert_eq!(outbox.next_due(), None);
}

#[test]
fn a_new_session_resends_pending_reports() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.put(report(1, TaskState::Running), now);
    outbox.put(report(2, TaskState::Failed), now);
    assert_eq!(sent(&outbox, now).map(|(sequence, _)| sequence), Some(1));
    outbox.mark_all_unsent();
    assert_eq!(sent(&outbox, now), Some((1, vec![TaskState::Running, TaskState::Failed])));
}

#[test]
fn a_transient_state_is_not_reported() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.put(report(1, TaskState::Preparing), now);
    assert_eq!(sent(&outbox, now), None);
    assert_eq!(outbox.next_due(), Some(now + TRANSIENT_STATE_DELAY));
    outbox.put(report(1, TaskState::Running), now);
    assert_eq!(sent(&outbox, now), Some((1, vec![TaskState::Running])));
    outbox.put(report(2, TaskState::Preparing), now);
    assert_eq!(sent(&outbox, now + TRANSIENT_STATE_DELAY), Some((2, vec![TaskState::Preparing])));
}

#[test]
fn a_newer_report_replaces_one_in_flight() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.put(report(1, TaskState::Running), now);
    sent(&outbox, now);
    outbox.put(report(1, TaskState::Failed), now);
    outbox.acknowledge(1);
    assert_eq!(sent(&outbox, now), Some((2, vec![TaskState::Failed])));
    outbox.put(report(1, TaskState::Running), now);
    outbox.acknowledge(2);
    assert!(outbox.is_empty(), "states only advance");
}

#[test]
fn deleted_tasks_are_not_reported() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.put(report(1, TaskState::Running), now);
    outbox.put(report(2, TaskState::Running), now);
    outbox.retain(|id| id == TaskId::from_random(2));
    assert_eq!(outbox.collect(now).map(|(_, reports)| reports.len()), Some(1));
}

#[test]
fn batches_respect_the_report_limit() {
    let outbox = Outbox::default();
    let now = Instant::now();
    let count = limits::REPORTS + 7;
    for id in 0..count {
        outbox.put(report(id as u128, TaskState::Running), now);
    }
    let sizes: Vec<usize> =
        std::iter::from_fn(|| outbox.collect(now)).map(|(_, reports)| reports.len()).collect();
    assert_eq!(sizes, [limits::REPORTS, 7]);
}

#[tokio::test]
async fn queueing_a_report_wakes_the_session() {
    let outbox = Outbox::default();
    outbox.put(report(1, TaskState::Running), Instant::now());
    tokio::time::timeout(Duration::from_secs(1), outbox.changed())
        .await
        .expect("the waiter is woken");
}
