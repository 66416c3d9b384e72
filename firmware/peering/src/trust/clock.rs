//! The clock for certificate validation, on boards without a real-time clock.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bramble_cluster::{NodeId, Timestamp, limits};
use rustls::{pki_types::UnixTime, time_provider::TimeProvider};
use serde::{Deserialize, Serialize};

use crate::trust::private_file::{self, StoreError};

const FILE: &str = "clock";

/// Times more than this after the firmware's build time are rejected.
const FIRMWARE_LIFE: Duration = Duration::from_secs(20 * 365 * 86_400);

/// Smaller corrections are not logged, because every connection reports the time.
const TOLERANCE: Duration = Duration::from_secs(60);

/// How often [`Clock::stepped`] reads the clocks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The later of the system time and the time that members report. A board without a battery-backed
/// clock is behind after a power cut.
///
/// A faulty time server can mislead one node. Each member therefore reports only its own clock, its
/// latest report replaces the previous one even if earlier, and a time is accepted only once half
/// of the members have reached it. Only such a time is persisted.
#[derive(Debug, Clone)]
pub struct Clock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    latest_plausible: Timestamp,
    reports: Mutex<ClockReports>,
}

#[derive(Debug)]
struct ClockReports {
    /// The time saved by a previous run, used until a member reports one.
    saved: ClockReading,
    members: BTreeMap<NodeId, ClockReading>,
    /// The first and the latest cluster time that a leader reported to this process.
    cluster: Option<(Timestamp, ClockReading)>,
}

/// A clock reading: `time` at the monotonic instant `read_at`.
#[derive(Debug, Clone, Copy)]
struct ClockReading {
    time: Timestamp,
    read_at: Instant,
}

impl ClockReading {
    fn new(time: Timestamp) -> Self {
        Self { time, read_at: Instant::now() }
    }

    fn now(&self) -> Timestamp {
        self.time + self.read_at.elapsed()
    }
}

#[derive(Serialize, Deserialize)]
enum Stored {
    V1 { at: Timestamp },
}

impl Clock {
    /// Loads the time saved in `directory`, with the build time `built_at` as a lower bound.
    pub fn load(directory: &Path, built_at: Timestamp) -> Result<Self, StoreError> {
        let path = directory.join(FILE);
        let latest_plausible = built_at + FIRMWARE_LIFE;
        let saved = private_file::read_cached(&path)?;
        let saved = saved.map_or(built_at, |Stored::V1 { at }| at);
        let time = if saved > latest_plausible { built_at } else { saved.max(built_at) };
        let reports = Mutex::new(ClockReports {
            saved: ClockReading::new(time),
            members: BTreeMap::new(),
            cluster: None,
        });
        Ok(Self(Arc::new(Inner { path, latest_plausible, reports })))
    }

    /// The best estimate of the current time.
    pub fn now(&self) -> Timestamp {
        system_time().max(self.reports().now())
    }

    /// The local time to report to peers. Includes the saved time until a member reports one.
    pub fn own(&self) -> Timestamp {
        let reports = self.reports();
        let saved = reports.members.is_empty().then(|| reports.saved.now());
        system_time().max(saved.unwrap_or_default())
    }

    /// The other members' clocks, extrapolated from the last connection to each.
    pub fn members(&self) -> BTreeMap<NodeId, Timestamp> {
        self.reports().members.iter().map(|(node, reading)| (*node, reading.now())).collect()
    }

    /// Whether this firmware could be running at that time.
    pub fn is_plausible(&self, time: Timestamp) -> bool {
        time <= self.0.latest_plausible
    }

    /// Records the cluster time that the leader reports.
    pub fn follow(&self, time: Timestamp) {
        let cluster = &mut self.reports().cluster;
        *cluster = Some((cluster.map_or(time, |(first, _)| first), ClockReading::new(time)));
    }

    /// The cluster time, once a leader has reported it.
    pub fn cluster_time(&self) -> Option<Timestamp> {
        self.reports().cluster.map(|(_, latest)| latest.now())
    }

    /// The time by which client credentials expire. The cluster clock dates them.
    pub fn credential_time(&self) -> Timestamp {
        self.cluster_time().unwrap_or_else(|| self.now())
    }

    /// The first cluster time that a leader reported.
    pub fn first_cluster_time(&self) -> Option<Timestamp> {
        self.reports().cluster.map(|(first, _)| first)
    }

    /// Completes once this clock or the cluster's has stepped forward since the call.
    pub(crate) fn stepped(&self) -> impl Future<Output = ()> {
        let read = move || [self.now(), self.cluster_time().unwrap_or_default()];
        let before = read().map(ClockReading::new);
        async move {
            while read()
                .iter()
                .zip(&before)
                .all(|(now, reading)| now.since(reading.now()) < TOLERANCE)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Records a member's clock reading.
    pub(crate) fn learn(&self, member: NodeId, reported: Timestamp) {
        if !self.is_plausible(reported) {
            return;
        }
        let before = self.now();
        let mut reports = self.reports();
        if reports.members.len() >= limits::NODES && !reports.members.contains_key(&member) {
            reports.members.pop_first();
        }
        reports.members.insert(member, ClockReading::new(reported));
        drop(reports);
        let now = self.now();
        if now > before + TOLERANCE {
            tracing::info!(behind = ?now.since(before), "the clock was behind the cluster's");
        }
    }

    /// Saves the time for the next start, if members have confirmed it.
    pub fn save(&self) -> Result<(), StoreError> {
        let Some(at) = self.reports().confirmed_time() else { return Ok(()) };
        private_file::save(&self.0.path, &Stored::V1 { at: at.min(self.now()) })
    }

    fn reports(&self) -> MutexGuard<'_, ClockReports> {
        self.0.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClockReports {
    fn now(&self) -> Timestamp {
        self.confirmed_time().unwrap_or_else(|| self.saved.now())
    }

    /// The latest time that half of the members have reached.
    fn confirmed_time(&self) -> Option<Timestamp> {
        let mut times: Vec<_> = self.members.values().map(ClockReading::now).collect();
        times.sort_unstable();
        times.get(times.len().saturating_sub(1) / 2).copied()
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(self.now()))
    }
}

/// Converts a timestamp for rustls.
pub(crate) fn unix_time(at: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(at.as_millis()))
}

fn system_time() -> Timestamp {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::default() + elapsed
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn time_never_precedes_the_build_time() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let built_at = system_time() + HOUR;
        assert!(Clock::load(directory.path(), built_at)?.now() >= built_at);
        Ok(())
    }

    const PEER: NodeId = NodeId::from_random(1);

    /// A clock whose build time accepts every time used in these tests.
    fn clock(directory: &Path) -> anyhow::Result<Clock> {
        Ok(Clock::load(directory, Timestamp::default() + HOUR * 24 * 365 * 50)?)
    }

    #[test]
    fn time_learnt_from_a_peer_survives_a_restart() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let reported = system_time() + HOUR;
        let node_clock = clock(directory.path())?;
        node_clock.learn(PEER, reported);
        assert!(node_clock.now() >= reported);
        assert!(node_clock.own() < reported, "peers receive the local time, not their own reports");
        node_clock.save()?;
        assert!(clock(directory.path())?.now() >= reported);
        Ok(())
    }

    #[test]
    fn a_wrong_time_lasts_only_until_corrected() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let (true_time, wrong) = (system_time(), system_time() + HOUR * 24 * 365 * 9);
        let node_clock = clock(directory.path())?;
        node_clock.learn(PEER, wrong);
        node_clock.save()?;
        node_clock.learn(PEER, true_time);
        assert!(node_clock.now().since(true_time) < HOUR);
        // A saved time is corrected too.
        let restarted = clock(directory.path())?;
        assert!(restarted.now() >= wrong);
        restarted.learn(PEER, true_time);
        assert!(restarted.now().since(true_time) < HOUR);
        Ok(())
    }

    #[test]
    fn a_minority_cannot_move_the_clock() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let (true_time, wrong) = (system_time(), system_time() + HOUR * 24 * 365 * 9);
        let node_clock = clock(directory.path())?;
        for (member, reported) in (1..).zip([true_time, wrong, true_time]) {
            node_clock.learn(NodeId::from_random(member), reported);
        }
        assert!(node_clock.now().since(true_time) < HOUR);
        Ok(())
    }

    #[test]
    fn past_and_implausible_times_are_ignored() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let built_at = system_time();
        let clock = Clock::load(directory.path(), built_at)?;
        clock.learn(PEER, Timestamp::from_millis(1));
        clock.learn(PEER, built_at + FIRMWARE_LIFE + HOUR);
        assert!(clock.now().since(built_at) < HOUR);
        Ok(())
    }
}
