//! Per-client connection accounting and eviction.
//!
//! The longest-idle connection of the client with the most connections is evicted first, so no
//! client can starve the others.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

use super::{Client, Limits};

/// A stream that has written within this time is never evicted.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// Identifies a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionId(u64);

/// A connection's activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    /// Waiting for a request.
    Idle,
    /// Handling a request.
    Responding,
    /// Sending an open-ended stream, such as events or followed logs.
    Streaming,
}

/// A limit is reached and no connection can be evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LimitReached;

#[derive(Debug)]
struct Entry {
    client: Client,
    activity: Activity,
    /// When the activity started, or when the stream last wrote data.
    since: Instant,
    cancel_token: CancellationToken,
}

/// The table of a listener's open connections.
#[derive(Debug)]
pub(super) struct ConnectionTable {
    limits: Limits,
    entries: BTreeMap<ConnectionId, Entry>,
    next: u64,
}

impl ConnectionTable {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, entries: BTreeMap::new(), next: 0 }
    }

    /// Registers a connection. The returned token is cancelled on eviction.
    pub(super) fn register(
        &mut self,
        client: Client,
        now: Instant,
    ) -> Result<(ConnectionId, CancellationToken), LimitReached> {
        let is_at_limit = self.count(&client, |_| true) >= self.limits.per_client;
        if is_at_limit || self.entries.len() >= self.limits.connections {
            let only_client = is_at_limit.then_some(&client);
            self.evict(only_client, |entry| entry.activity == Activity::Idle)?;
        }
        let id = ConnectionId(self.next);
        self.next += 1;
        let cancel_token = CancellationToken::new();
        let entry = Entry {
            client,
            activity: Activity::Idle,
            since: now,
            cancel_token: cancel_token.clone(),
        };
        self.entries.insert(id, entry);
        Ok((id, cancel_token))
    }

    /// Reassigns a connection to its authenticated client.
    pub(super) fn identify(
        &mut self,
        id: ConnectionId,
        client: Client,
    ) -> Result<(), LimitReached> {
        let Some(entry) = self.entries.get(&id) else { return Err(LimitReached) };
        if entry.client == client {
            return Ok(());
        }
        if self.count(&client, |_| true) >= self.limits.per_client {
            self.evict(Some(&client), |entry| entry.activity == Activity::Idle)?;
        }
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.client = client;
        }
        Ok(())
    }

    /// Records the start of a request.
    pub(super) fn begin_request(
        &mut self,
        id: ConnectionId,
        activity: Activity,
        now: Instant,
    ) -> Result<(), LimitReached> {
        let Some(entry) = self.entries.get(&id) else { return Err(LimitReached) };
        if activity == Activity::Streaming {
            let client = entry.client.clone();
            let is_stream = |entry: &Entry| entry.activity == Activity::Streaming;
            let is_at_limit = self.count(&client, is_stream) >= self.limits.streams_per_client;
            let streams = self.entries.values().filter(|entry| is_stream(entry)).count();
            if is_at_limit || streams >= self.limits.streams {
                self.evict(is_at_limit.then_some(&client), |entry| {
                    is_stream(entry) && now.saturating_duration_since(entry.since) >= IDLE_AFTER
                })?;
            }
        }
        self.record_activity(id, activity, now);
        Ok(())
    }

    /// Records a connection's activity.
    pub(super) fn record_activity(&mut self, id: ConnectionId, activity: Activity, now: Instant) {
        if let Some(entry) = self.entries.get_mut(&id) {
            (entry.activity, entry.since) = (activity, now);
        }
    }

    /// Unregisters a closed connection.
    pub(super) fn unregister(&mut self, id: ConnectionId) {
        self.entries.remove(&id);
    }

    fn count(&self, client: &Client, predicate: impl Fn(&Entry) -> bool) -> usize {
        self.entries.values().filter(|entry| entry.client == *client && predicate(entry)).count()
    }

    /// Evicts an eligible connection of `only_client`, or else of the client with the most.
    fn evict(
        &mut self,
        only_client: Option<&Client>,
        is_evictable: impl Fn(&Entry) -> bool,
    ) -> Result<(), LimitReached> {
        let mut counts_by_client: BTreeMap<&Client, usize> = BTreeMap::new();
        for entry in self.entries.values() {
            *counts_by_client.entry(&entry.client).or_default() += 1;
        }
        let is_evictable = |entry: &Entry| {
            only_client.is_none_or(|only_client| entry.client == *only_client)
                && is_evictable(entry)
        };
        let candidates = self.entries.iter().filter(|(_, entry)| is_evictable(entry));
        let first = candidates.min_by_key(|(id, entry)| {
            (std::cmp::Reverse(counts_by_client[&entry.client]), entry.since, **id)
        });
        let id = first.map(|(id, _)| *id).ok_or(LimitReached)?;
        if let Some(entry) = self.entries.remove(&id) {
            entry.cancel_token.cancel();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::CredentialId;

    use super::*;

    const LIMITS: Limits =
        Limits { connections: 6, per_client: 4, streams: 3, streams_per_client: 2 };

    struct Fixture {
        table: ConnectionTable,
        start: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            Self { table: ConnectionTable::new(LIMITS), start: Instant::now() }
        }

        fn at(&self, second: u64) -> Instant {
            self.start + Duration::from_secs(second)
        }

        fn register(&mut self, process: i32, second: u64) -> (ConnectionId, CancellationToken) {
            let now = self.at(second);
            self.table.register(Client::Process(process), now).expect("below the limit")
        }

        fn begin_request(
            &mut self,
            id: ConnectionId,
            activity: Activity,
            second: u64,
        ) -> Result<(), LimitReached> {
            let now = self.at(second);
            self.table.begin_request(id, activity, now)
        }
    }

    #[test]
    fn a_client_over_its_limit_evicts_its_own_connections() {
        let mut test = Fixture::new();
        let (_, other) = test.register(1, 0);
        let own: Vec<_> = (0..5).map(|second| test.register(2, second)).collect();
        let result: Vec<_> =
            own.iter().map(|(_, cancel_token)| cancel_token.is_cancelled()).collect();
        assert_eq!(result, [true, false, false, false, false]);
        assert!(!other.is_cancelled());
    }

    #[test]
    fn the_client_with_most_connections_is_evicted_first() {
        let mut test = Fixture::new();
        let (_, oldest) = test.register(1, 0);
        let greedy: Vec<_> = (1..5).map(|second| test.register(2, second)).collect();
        test.register(3, 5);
        test.register(4, 6);
        assert!(greedy[0].1.is_cancelled() && !oldest.is_cancelled());
    }

    #[test]
    fn a_busy_connection_is_never_evicted() {
        let mut test = Fixture::new();
        for _ in 0..4 {
            let (id, _) = test.register(1, 0);
            assert_eq!(test.begin_request(id, Activity::Responding, 0), Ok(()));
        }
        let now = test.at(100);
        assert_eq!(test.table.register(Client::Process(1), now).err(), Some(LimitReached));
        test.register(2, 100);
    }

    #[test]
    fn a_new_stream_evicts_only_an_idle_stream() {
        let mut test = Fixture::new();
        let streams: Vec<_> = (0..3).map(|_| test.register(1, 0)).collect();
        assert_eq!(test.begin_request(streams[0].0, Activity::Streaming, 0), Ok(()));
        assert_eq!(test.begin_request(streams[1].0, Activity::Streaming, 0), Ok(()));
        assert_eq!(test.begin_request(streams[2].0, Activity::Streaming, 9), Err(LimitReached));
        let now = test.at(9);
        test.table.record_activity(streams[0].0, Activity::Streaming, now);
        assert_eq!(test.begin_request(streams[2].0, Activity::Streaming, 10), Ok(()));
        assert!(streams[1].1.is_cancelled() && !streams[0].1.is_cancelled());
        let (id, _) = test.register(2, 11);
        assert_eq!(test.begin_request(id, Activity::Streaming, 11), Ok(()));
        let (id, _) = test.register(3, 12);
        assert_eq!(test.begin_request(id, Activity::Streaming, 12), Err(LimitReached));
        assert_eq!(test.begin_request(id, Activity::Responding, 12), Ok(()));
    }

    #[test]
    fn client_limits_apply_across_addresses() {
        let mut test = Fixture::new();
        let credential = || Client::Credential(CredentialId::from_random(1));
        let all: Vec<_> = (0..5).map(|from| test.register(from, 0)).collect();
        for (id, _) in &all {
            assert_eq!(test.table.identify(*id, credential()), Ok(()));
            assert_eq!(test.table.identify(*id, credential()), Ok(()));
        }
        let result = all.iter().filter(|(_, cancel_token)| cancel_token.is_cancelled());
        assert_eq!(result.count(), 1);
    }

    #[test]
    fn a_closed_connection_is_unregistered() {
        let mut test = Fixture::new();
        let (id, cancel_token) = test.register(1, 0);
        test.table.unregister(id);
        assert_eq!(test.begin_request(id, Activity::Responding, 1), Err(LimitReached));
        assert!(!cancel_token.is_cancelled() && test.table.entries.is_empty());
    }
}
