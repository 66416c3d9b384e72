//! How long the log's flushes take. Elections and the slow-disk warning depend on it.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::consensus::timing::ELECTION;

/// A flush that takes at least this long is slow.
const SLOW_FLUSH: Duration = Duration::from_millis(500);
/// The disk is slow after this many slow flushes without a recovery between them.
const SLOW_FLUSHES: u32 = 3;
/// The disk is also slow while a single flush has lasted this long.
const STALL: Duration = Duration::from_secs(5);
/// The disk has recovered if its last flush was fast and none was slow for this long.
///
/// Time alone is not enough. Warnings are replicated, so clearing one causes a flush, which would
/// raise it again and keep an idle cluster writing.
const RECOVERY: Duration = Duration::from_secs(20);

/// The flush history of one log. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Latency(Arc<Mutex<History>>);

#[derive(Debug, Default)]
struct History {
    flushing_since: Option<Instant>,
    slow_flushes: u32,
    last_slow: Option<Instant>,
    was_last_fast: bool,
    voting_since: Option<Instant>,
    voting_until: Option<Instant>,
}

impl Latency {
    pub(super) fn start_flush(&self, now: Instant) {
        self.history().flushing_since = Some(now);
    }

    pub(super) fn end_flush(&self, now: Instant) {
        let mut history = self.history();
        let Some(started) = history.flushing_since.take() else { return };
        if history.has_recovered(started) {
            history.slow_flushes = 0;
        }
        history.was_last_fast = now - started < SLOW_FLUSH;
        if !history.was_last_fast {
            history.slow_flushes = history.slow_flushes.saturating_add(1);
            history.last_slow = Some(now);
        }
    }

    /// Whether the disk deserves a health warning.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        let history = self.history();
        history.flushing_since.is_some_and(|since| now - since >= STALL)
            || (history.slow_flushes >= SLOW_FLUSHES && !history.has_recovered(now))
    }

    pub(super) fn start_vote(&self, now: Instant) {
        self.history().voting_since = Some(now);
    }

    pub(super) fn end_vote(&self, now: Instant) {
        let mut history = self.history();
        let elapsed = history.voting_since.take().map(|since| now - since);
        history.voting_until = elapsed.map(|elapsed| now + elapsed.min(ELECTION.0));
    }

    /// Whether a vote is being flushed, or was flushed too recently to have had an effect.
    ///
    /// openraft's election timer runs during that flush, so on a slow disk every election would
    /// be replaced by the next. A node therefore neither requests nor grants pre-votes meanwhile.
    /// The extension is no longer than the flush, so it does not delay elections on fast disks.
    pub(crate) fn is_voting(&self, now: Instant) -> bool {
        let history = self.history();
        history.voting_since.is_some() || history.voting_until.is_some_and(|until| now < until)
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl History {
    fn has_recovered(&self, now: Instant) -> bool {
        self.was_last_fast && self.last_slow.is_none_or(|at| now - at >= RECOVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Duration = Duration::from_millis(5);

    fn flush(latency: &Latency, now: &mut Instant, duration: Duration) {
        latency.start_flush(*now);
        *now += duration;
        latency.end_flush(*now);
    }

    #[test]
    fn the_warning_needs_repeated_slow_flushes_and_ends_only_after_a_fast_one() {
        let (latency, mut now) = (Latency::default(), Instant::now());
        for _ in 0..SLOW_FLUSHES {
            assert!(!latency.is_slow(now));
            flush(&latency, &mut now, FAST);
            flush(&latency, &mut now, SLOW_FLUSH);
        }
        assert!(latency.is_slow(now));
        assert!(latency.is_slow(now + 100 * RECOVERY), "an idle disk proves nothing");
        flush(&latency, &mut now, FAST);
        assert!(latency.is_slow(now));
        now += RECOVERY;
        assert!(!latency.is_slow(now));
        flush(&latency, &mut now, SLOW_FLUSH);
        assert!(!latency.is_slow(now), "the count has restarted");
    }

    #[test]
    fn a_flush_that_does_not_end_is_reported() {
        let (latency, now) = (Latency::default(), Instant::now());
        latency.start_flush(now);
        assert!(!latency.is_slow(now + SLOW_FLUSH));
        assert!(latency.is_slow(now + STALL));
    }

    #[test]
    fn a_vote_delays_the_next_election_according_to_its_flush() {
        for (flush, extension) in [(FAST, FAST), (STALL, ELECTION.0)] {
            let (latency, now) = (Latency::default(), Instant::now());
            assert!(!latency.is_voting(now));
            latency.start_vote(now);
            assert!(latency.is_voting(now + flush));
            latency.end_vote(now + flush);
            assert!(latency.is_voting(now + flush + extension / 2));
            assert!(!latency.is_voting(now + flush + extension));
        }
    }
}
