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
const QUIET_AFTER: Duration = Duration::from_secs(10);

/// Identifies a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number(u64);

/// A connection's activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    /// It is waiting for a request.
    Waiting,
    /// It is handling a request.
    Responding,
    /// It is sending an open-ended stream, such as events or followed logs.
    Streaming,
}

/// A limit is reached and no connection can be evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Full;

#[derive(Debug)]
struct Entry {
    client: Client,
    doing: Activity,
    /// When the activity started, or when the stream last wrote data.
    since: Instant,
    end: CancellationToken,
}

/// The table of a listener's open connections.
#[derive(Debug)]
pub(super) struct ConnectionTable {
    limits: Limits,
    entries: BTreeMap<Number, Entry>,
    next: u64,
}

impl ConnectionTable {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, entries: BTreeMap::new(), next: 0 }
    }

    /// Registers a connection. The returned token is cancelled on eviction.
    pub(super) fn enter(
        &mut self,
        client: Client,
        now: Instant,
    ) -> Result<(Number, CancellationToken), Full> {
        let is_over = self.count(&client, |_| true) >= self.limits.per_client;
        if is_over || self.entries.len() >= self.limits.connections {
            let only = is_over.then_some(&client);
            self.evict(only, |entry| entry.doing == Activity::Waiting)?;
        }
        let number = Number(self.next);
        self.next += 1;
        let end = CancellationToken::new();
        let entry = Entry { client, doing: Activity::Waiting, since: now, end: end.clone() };
        self.entries.insert(number, entry);
        Ok((number, end))
    }

    /// Reassigns a connection to its authenticated client.
    pub(super) fn identify(&mut self, number: Number, client: Client) -> Result<(), Full> {
        let Some(entry) = self.entries.get(&number) else { return Err(Full) };
        if entry.client == client {
            return Ok(());
        }
        if self.count(&client, |_| true) >= self.limits.per_client {
            self.evict(Some(&client), |entry| entry.doing == Activity::Waiting)?;
        }
        if let Some(entry) = self.entries.get_mut(&number) {
            entry.client = client;
        }
        Ok(())
    }

    /// Records the start of a request.
    pub(super) fn begin(
        &mut self,
        number: Number,
        activity: Activity,
        now: Instant,
    ) -> Result<(), Full> {
        let Some(entry) = self.entries.get(&number) else { return Err(Full) };
        if activity == Activity::Streaming {
            let client = entry.client.clone();
            let is_stream = |entry: &Entry| entry.doing == Activity::Streaming;
            let is_over = self.count(&client, is_stream) >= self.limits.streams_per_client;
            let streams = self.entries.values().filter(|entry| is_stream(entry)).count();
            if is_over || streams >= self.limits.streams {
                self.evict(is_over.then_some(&client), |entry| {
                    is_stream(entry) && now.saturating_duration_since(entry.since) >= QUIET_AFTER
                })?;
            }
        }
        self.note(number, activity, now);
        Ok(())
    }

    /// Records a connection's activity.
    pub(super) fn note(&mut self, number: Number, activity: Activity, now: Instant) {
        if let Some(entry) = self.entries.get_mut(&number) {
            (entry.doing, entry.since) = (activity, now);
        }
    }

    /// Unregisters a closed connection.
    pub(super) fn leave(&mut self, number: Number) {
        self.entries.remove(&number);
    }

    fn count(&self, client: &Client, counts: impl Fn(&Entry) -> bool) -> usize {
        self.entries.values().filter(|entry| entry.client == *client && counts(entry)).count()
    }

    /// Evicts an eligible connection of `only`, or else of the client with the most.
    fn evict(
        &mut self,
        only: Option<&Client>,
        may_end: impl Fn(&Entry) -> bool,
    ) -> Result<(), Full> {
        let mut held: BTreeMap<&Client, usize> = BTreeMap::new();
        for entry in self.entries.values() {
            *held.entry(&entry.client).or_default() += 1;
        }
        let may_end =
            |entry: &Entry| only.is_none_or(|only| entry.client == *only) && may_end(entry);
        let candidates = self.entries.iter().filter(|(_, entry)| may_end(entry));
        let first = candidates.min_by_key(|(number, entry)| {
            (std::cmp::Reverse(held[&entry.client]), entry.since, **number)
        });
        let number = first.map(|(number, _)| *number).ok_or(Full)?;
        if let Some(entry) = self.entries.remove(&number) {
            entry.end.cancel();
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

    struct Test {
        register: ConnectionTable,
        start: Instant,
    }

    impl Test {
        fn new() -> Self {
            Self { register: ConnectionTable::new(LIMITS), start: Instant::now() }
        }

        fn at(&self, second: u64) -> Instant {
            self.start + Duration::from_secs(second)
        }

        fn enter(&mut self, process: i32, second: u64) -> (Number, CancellationToken) {
            let now = self.at(second);
            self.register.enter(Client::Process(process), now).expect("below the limit")
        }

        fn begin(&mut self, number: Number, activity: Activity, second: u64) -> Result<(), Full> {
            let now = self.at(second);
            self.register.begin(number, activity, now)
        }
    }

    #[test]
    fn a_client_over_its_limit_evicts_its_own_connections() {
        let mut test = Test::new();
        let (_, other) = test.enter(1, 0);
        let own: Vec<_> = (0..5).map(|second| test.enter(2, second)).collect();
        let ended: Vec<_> = own.iter().map(|(_, end)| end.is_cancelled()).collect();
        assert_eq!(ended, [true, false, false, false, false]);
        assert!(!other.is_cancelled());
    }

    #[test]
    fn the_client_with_most_connections_is_evicted_first() {
        let mut test = Test::new();
        let (_, oldest) = test.enter(1, 0);
        let greedy: Vec<_> = (1..5).map(|second| test.enter(2, second)).collect();
        test.enter(3, 5);
        test.enter(4, 6);
        assert!(greedy[0].1.is_cancelled() && !oldest.is_cancelled());
    }

    #[test]
    fn a_busy_connection_is_never_evicted() {
        let mut test = Test::new();
        for _ in 0..4 {
            let (number, _) = test.enter(1, 0);
            assert_eq!(test.begin(number, Activity::Responding, 0), Ok(()));
        }
        let now = test.at(100);
        assert_eq!(test.register.enter(Client::Process(1), now).err(), Some(Full));
        test.enter(2, 100);
    }

    #[test]
    fn a_new_stream_evicts_only_an_idle_stream() {
        let mut test = Test::new();
        let streams: Vec<_> = (0..3).map(|_| test.enter(1, 0)).collect();
        assert_eq!(test.begin(streams[0].0, Activity::Streaming, 0), Ok(()));
        assert_eq!(test.begin(streams[1].0, Activity::Streaming, 0), Ok(()));
        assert_eq!(test.begin(streams[2].0, Activity::Streaming, 9), Err(Full));
        let now = test.at(9);
        test.register.note(streams[0].0, Activity::Streaming, now);
        assert_eq!(test.begin(streams[2].0, Activity::Streaming, 10), Ok(()));
        assert!(streams[1].1.is_cancelled() && !streams[0].1.is_cancelled());
        let (number, _) = test.enter(2, 11);
        assert_eq!(test.begin(number, Activity::Streaming, 11), Ok(()));
        let (number, _) = test.enter(3, 12);
        assert_eq!(test.begin(number, Activity::Streaming, 12), Err(Full));
        assert_eq!(test.begin(number, Activity::Responding, 12), Ok(()));
    }

    #[test]
    fn client_limits_apply_across_addresses() {
        let mut test = Test::new();
        let credential = || Client::Credential(CredentialId::from_random(1));
        let all: Vec<_> = (0..5).map(|from| test.enter(from, 0)).collect();
        for (number, _) in &all {
            assert_eq!(test.register.identify(*number, credential()), Ok(()));
            assert_eq!(test.register.identify(*number, credential()), Ok(()));
        }
        let ended = all.iter().filter(|(_, end)| end.is_cancelled());
        assert_eq!(ended.count(), 1);
    }

    #[test]
    fn a_closed_connection_is_unregistered() {
        let mut test = Test::new();
        let (number, end) = test.enter(1, 0);
        test.register.leave(number);
        assert_eq!(test.begin(number, Activity::Responding, 1), Err(Full));
        assert!(!end.is_cancelled() && test.register.entries.is_empty());
    }
}
