//! The timeouts that depend on each other. `docs/design/consensus.md` explains them.
//!
//! Failure detection depends only on the network and takes less than a second. Everything that
//! waits for a flush has a much longer timeout, which applies only while the peers respond.

use std::time::Duration;

/// The interval between a leader's heartbeats.
pub const HEARTBEAT: Duration = Duration::from_millis(125);
/// The range of the election timeout. It starts when the leader's lease, which lasts as long as
/// the upper bound, has expired.
pub const ELECTION: (Duration, Duration) = (Duration::from_millis(300), Duration::from_millis(450));
/// The timeout of requests that need no flush: heartbeats and pre-votes.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(600);
/// A quorum that has not responded for this long is reported as lost.
pub(super) const QUORUM_TIMEOUT: Duration = Duration::from_millis(700);

/// The longest flush that the timeouts below allow for.
const SLOWEST_FLUSH: Duration = Duration::from_secs(2);
/// The timeout of requests that the peer answers after a flush: votes and entries.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write waits for a leader while a majority of the managers is reachable.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write in the leader's log waits to be committed while a majority is reachable.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

const _: () = {
    let (lease, flush) = (ELECTION.1.as_millis(), SLOWEST_FLUSH.as_millis());
    assert!(3 * HEARTBEAT.as_millis() < lease, "a lease outlasts two lost heartbeats");
    assert!(lease < QUORUM_TIMEOUT.as_millis(), "a leader rejects writes before it reports a loss");
    assert!(
        QUORUM_TIMEOUT.as_millis() < lease + ELECTION.0.as_millis(),
        "a leader reports the loss before its followers start an election"
    );
    // The flush in progress, a new segment and its directory, and the request's own flush.
    assert!(4 * flush < FLUSH_TIMEOUT.as_millis());
    // Three flushes, and one more for a split vote.
    assert!(lease + 2 * ELECTION.1.as_millis() + 4 * flush < LEADER_TIMEOUT.as_millis());
    // A write may wait for the request before it.
    assert!(FLUSH_TIMEOUT.as_millis() + flush < COMMIT_TIMEOUT.as_millis());
};
