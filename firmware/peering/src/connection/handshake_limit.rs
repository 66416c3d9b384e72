//! Limits concurrent handshakes and the failure rate of each source address.
//!
//! A handshake costs milliseconds of CPU time, and guessing a secret must be expensive. Each source
//! gets a few concurrent handshakes and is throttled after repeated failures.
//!
//! The limits cannot be used to lock out other peers. At capacity, a new handshake evicts the
//! oldest one of the source that has the most; a legitimate handshake finishes long before that. A
//! member's confirmed address is never throttled, because a container may share it.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Maximum concurrent handshakes across all sources.
const PENDING: usize = 256;
/// Maximum concurrent handshakes per source.
const PENDING_OF_SOURCE: usize = 16;
/// Failures allowed before a source is throttled.
const FAILURES: u32 = 20;
/// Time for one failure to expire.
const FAILURE_EXPIRY: Duration = Duration::from_millis(500);
/// Maximum tracked sources. Beyond this, the one with the fewest failures is evicted.
const SOURCES: usize = 1_024;

/// Counts handshakes and failures per source. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct HandshakeLimit(Arc<Mutex<Book>>);

#[derive(Debug, Default)]
struct Book {
    /// Sequence number of the latest permit.
    last: u64,
    sources: BTreeMap<IpAddr, Source>,
}

#[derive(Debug)]
struct Source {
    /// Pending handshakes with their cancellation tokens, oldest first.
    pending: VecDeque<(u64, CancellationToken)>,
    /// When all of the source's failures will have expired.
    failures_expire_at: Instant,
}

/// The kind of address that a handshake comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A member's confirmed address.
    Member,
    /// Any other address.
    Anywhere,
}

/// A permit for one handshake, released on drop.
#[derive(Debug)]
pub(crate) struct HandshakePermit {
    limit: HandshakeLimit,
    source: IpAddr,
    number: u64,
    end: CancellationToken,
}

impl HandshakeLimit {
    /// Grants a handshake permit, or returns `None` if the source is throttled.
    pub(crate) fn permit(
        &self,
        source: IpAddr,
        origin: Origin,
        now: Instant,
    ) -> Option<HandshakePermit> {
        let mut book = self.lock();
        let entry = book.source(source, now);
        let must_wait = entry.failures_expire_at > now + FAILURE_EXPIRY * (FAILURES - 1);
        if must_wait && origin == Origin::Anywhere {
            return None;
        }
        if entry.pending.len() >= PENDING_OF_SOURCE {
            entry.end_oldest();
        } else if book.pending() >= PENDING {
            let largest = book.sources.values_mut().max_by_key(|entry| entry.pending.len());
            largest.map(Source::end_oldest);
        }
        book.last += 1;
        let (number, end) = (book.last, CancellationToken::new());
        book.source(source, now).pending.push_back((number, end.clone()));
        Some(HandshakePermit { limit: self.clone(), source, number, end })
    }

    fn lock(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HandshakePermit {
    /// Resolves when the permit is evicted. Never resolves after the permit is released.
    pub(crate) fn lost(&self) -> WaitForCancellationFutureOwned {
        self.end.clone().cancelled_owned()
    }

    /// Records a failed handshake or authentication.
    pub(crate) fn failed(&self, now: Instant) {
        let mut book = self.limit.lock();
        let entry = book.source(self.source, now);
        let most = now + FAILURE_EXPIRY * FAILURES;
        entry.failures_expire_at = (entry.failures_expire_at.max(now) + FAILURE_EXPIRY).min(most);
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let mut book = self.limit.lock();
        if let Some(entry) = book.sources.get_mut(&self.source) {
            entry.pending.retain(|(number, _)| *number != self.number);
        }
    }
}

impl Source {
    fn end_oldest(&mut self) {
        if let Some((_, end)) = self.pending.pop_front() {
            end.cancel();
        }
    }
}

impl Book {
    fn pending(&self) -> usize {
        self.sources.values().map(|entry| entry.pending.len()).sum()
    }

    fn source(&mut self, source: IpAddr, now: Instant) -> &mut Source {
        if self.sources.len() >= SOURCES && !self.sources.contains_key(&source) {
            self.sources
                .retain(|_, entry| !entry.pending.is_empty() || entry.failures_expire_at > now);
            let idle = self.sources.iter().filter(|(_, entry)| entry.pending.is_empty());
            let mildest = idle.min_by_key(|(_, entry)| entry.failures_expire_at).map(|(ip, _)| *ip);
            if let Some(mildest) = mildest.filter(|_| self.sources.len() >= SOURCES) {
                self.sources.remove(&mildest);
            }
        }
        self.sources
            .entry(source)
            .or_insert(Source { pending: VecDeque::new(), failures_expire_at: now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(number: u32) -> IpAddr {
        IpAddr::from(number.to_be_bytes())
    }

    fn anybody(limit: &HandshakeLimit, number: u32, now: Instant) -> Option<HandshakePermit> {
        limit.permit(source(number), Origin::Anywhere, now)
    }

    fn has_lost(permit: &HandshakePermit) -> bool {
        permit.end.is_cancelled()
    }

    #[test]
    fn repeated_failures_throttle_only_their_source() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        let mut attempts = 0;
        while let Some(permit) = anybody(&limit, 1, now) {
            permit.failed(now);
            attempts += 1;
            assert!(attempts <= FAILURES, "the source is never throttled");
        }
        assert_eq!(attempts, FAILURES);
        assert!(anybody(&limit, 2, now).is_some());
        assert!(anybody(&limit, 1, now + FAILURE_EXPIRY).is_some());
        let permit = anybody(&limit, 1, now + FAILURE_EXPIRY).expect("one failure has expired");
        permit.failed(now + FAILURE_EXPIRY);
        assert!(anybody(&limit, 1, now + FAILURE_EXPIRY).is_none());
        assert!(anybody(&limit, 1, now + FAILURE_EXPIRY * 2 * FAILURES).is_some());
    }

    #[test]
    fn a_member_is_not_throttled_for_a_container_at_its_address() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        while let Some(permit) = anybody(&limit, 1, now) {
            permit.failed(now);
        }
        let container: Vec<_> = (0..PENDING_OF_SOURCE)
            .map(|_| {
                limit
                    .permit(source(1), Origin::Member, now)
                    .expect("a member's address is not throttled")
            })
            .collect();
        let node = limit.permit(source(1), Origin::Member, now).expect("the same");
        assert!(has_lost(&container[0]) && !has_lost(&container[1]) && !has_lost(&node));
    }

    #[test]
    fn many_untrusted_sources_cannot_lock_out_a_node() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        let strangers: Vec<_> =
            (0..1_000).filter_map(|number| anybody(&limit, 1 + number % 45, now)).collect();
        assert_eq!(limit.lock().pending(), PENDING);
        let node = anybody(&limit, 99, now).expect("a new source always gets a permit");
        let more: Vec<_> =
            (0..1_000).filter_map(|number| anybody(&limit, 1 + number % 45, now)).collect();
        assert!(!has_lost(&node), "sources with more permits are evicted first");
        assert_eq!(limit.lock().pending(), PENDING);
        drop((node, strangers, more));
        assert_eq!(limit.lock().pending(), 0, "all permits are released");
    }

    #[test]
    fn the_source_table_is_bounded() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        for number in 0..5_000 {
            anybody(&limit, number, now).expect("welcome").failed(now);
        }
        assert!(limit.lock().sources.len() <= SOURCES);
    }
}
