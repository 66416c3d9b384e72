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
const MAX_PENDING: usize = 256;
/// Maximum concurrent handshakes per source.
const MAX_PENDING_PER_SOURCE: usize = 16;
/// Failures allowed before a source is throttled.
const MAX_FAILURES: u32 = 20;
/// Time for one failure to expire.
const FAILURE_EXPIRY: Duration = Duration::from_millis(500);
/// Maximum tracked sources. Beyond this, the one with the fewest failures is evicted.
const MAX_SOURCES: usize = 1_024;

/// Counts handshakes and failures per source. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct HandshakeLimit(Arc<Mutex<SourceTable>>);

#[derive(Debug, Default)]
struct SourceTable {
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
    Untrusted,
}

/// A permit for one handshake, released on drop.
#[derive(Debug)]
pub(crate) struct HandshakePermit {
    limit: HandshakeLimit,
    source: IpAddr,
    number: u64,
    cancellation: CancellationToken,
}

impl HandshakeLimit {
    /// Grants a handshake permit, or returns `None` if the source is throttled.
    pub(crate) fn permit(
        &self,
        source: IpAddr,
        origin: Origin,
        now: Instant,
    ) -> Option<HandshakePermit> {
        let mut table = self.lock();
        let entry = table.source(source, now);
        let must_wait = entry.failures_expire_at > now + FAILURE_EXPIRY * (MAX_FAILURES - 1);
        if must_wait && origin == Origin::Untrusted {
            return None;
        }
        if entry.pending.len() >= MAX_PENDING_PER_SOURCE {
            entry.evict_oldest();
        } else if table.pending() >= MAX_PENDING {
            let largest = table.sources.values_mut().max_by_key(|entry| entry.pending.len());
            largest.map(Source::evict_oldest);
        }
        table.last += 1;
        let (number, cancellation) = (table.last, CancellationToken::new());
        table.source(source, now).pending.push_back((number, cancellation.clone()));
        Some(HandshakePermit { limit: self.clone(), source, number, cancellation })
    }

    fn lock(&self) -> MutexGuard<'_, SourceTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HandshakePermit {
    /// Resolves when the permit is evicted. Never resolves after the permit is released.
    pub(crate) fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.cancellation.clone().cancelled_owned()
    }

    /// Records a failed handshake or authentication.
    pub(crate) fn record_failure(&self, now: Instant) {
        let mut table = self.limit.lock();
        let entry = table.source(self.source, now);
        let latest = now + FAILURE_EXPIRY * MAX_FAILURES;
        entry.failures_expire_at = (entry.failures_expire_at.max(now) + FAILURE_EXPIRY).min(latest);
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let mut table = self.limit.lock();
        if let Some(entry) = table.sources.get_mut(&self.source) {
            entry.pending.retain(|(number, _)| *number != self.number);
        }
    }
}

impl Source {
    fn evict_oldest(&mut self) {
        if let Some((_, cancellation)) = self.pending.pop_front() {
            cancellation.cancel();
        }
    }
}

impl SourceTable {
    fn pending(&self) -> usize {
        self.sources.values().map(|entry| entry.pending.len()).sum()
    }

    fn source(&mut self, source: IpAddr, now: Instant) -> &mut Source {
        if self.sources.len() >= MAX_SOURCES && !self.sources.contains_key(&source) {
            self.sources
                .retain(|_, entry| !entry.pending.is_empty() || entry.failures_expire_at > now);
            let idle = self.sources.iter().filter(|(_, entry)| entry.pending.is_empty());
            let evicted = idle.min_by_key(|(_, entry)| entry.failures_expire_at).map(|(ip, _)| *ip);
            if let Some(evicted) = evicted.filter(|_| self.sources.len() >= MAX_SOURCES) {
                self.sources.remove(&evicted);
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

    fn untrusted_permit(
        limit: &HandshakeLimit,
        number: u32,
        now: Instant,
    ) -> Option<HandshakePermit> {
        limit.permit(source(number), Origin::Untrusted, now)
    }

    fn is_evicted(permit: &HandshakePermit) -> bool {
        permit.cancellation.is_cancelled()
    }

    #[test]
    fn repeated_failures_throttle_only_their_source() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        let mut attempts = 0;
        while let Some(permit) = untrusted_permit(&limit, 1, now) {
            permit.record_failure(now);
            attempts += 1;
            assert!(attempts <= MAX_FAILURES, "the source is never throttled");
        }
        assert_eq!(attempts, MAX_FAILURES);
        assert!(untrusted_permit(&limit, 2, now).is_some());
        assert!(untrusted_permit(&limit, 1, now + FAILURE_EXPIRY).is_some());
        let permit =
            untrusted_permit(&limit, 1, now + FAILURE_EXPIRY).expect("one failure has expired");
        permit.record_failure(now + FAILURE_EXPIRY);
        assert!(untrusted_permit(&limit, 1, now + FAILURE_EXPIRY).is_none());
        assert!(untrusted_permit(&limit, 1, now + FAILURE_EXPIRY * 2 * MAX_FAILURES).is_some());
    }

    #[test]
    fn a_member_is_not_throttled_for_a_container_at_its_address() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        while let Some(permit) = untrusted_permit(&limit, 1, now) {
            permit.record_failure(now);
        }
        let container: Vec<_> = (0..MAX_PENDING_PER_SOURCE)
            .map(|_| {
                limit
                    .permit(source(1), Origin::Member, now)
                    .expect("a member's address is not throttled")
            })
            .collect();
        let node = limit.permit(source(1), Origin::Member, now).unwrap();
        assert!(is_evicted(&container[0]) && !is_evicted(&container[1]) && !is_evicted(&node));
    }

    #[test]
    fn many_untrusted_sources_cannot_lock_out_a_node() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        let untrusted: Vec<_> = (0..1_000)
            .filter_map(|number| untrusted_permit(&limit, 1 + number % 45, now))
            .collect();
        assert_eq!(limit.lock().pending(), MAX_PENDING);
        let node = untrusted_permit(&limit, 99, now).expect("a new source always gets a permit");
        let more: Vec<_> = (0..1_000)
            .filter_map(|number| untrusted_permit(&limit, 1 + number % 45, now))
            .collect();
        assert!(!is_evicted(&node), "sources with more permits are evicted first");
        assert_eq!(limit.lock().pending(), MAX_PENDING);
        drop((node, untrusted, more));
        assert_eq!(limit.lock().pending(), 0, "all permits are released");
    }

    #[test]
    fn the_source_table_is_bounded() {
        let (limit, now) = (HandshakeLimit::default(), Instant::now());
        for number in 0..5_000 {
            untrusted_permit(&limit, number, now)
                .expect("the peer is accepted")
                .record_failure(now);
        }
        assert!(limit.lock().sources.len() <= MAX_SOURCES);
    }
}
