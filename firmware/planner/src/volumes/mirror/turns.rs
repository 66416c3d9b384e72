//! Orders the bulk work of a node's copies, so that one volume at a time does each kind.
//!
//! Waiting only delays a step, which is always safe. No step of a failover waits. Of a volume's two
//! nodes, only the secondary waits before a resync or a verification, so they cannot deadlock.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::{NodeId, ReplicationPhase, Volume, VolumeId};

use super::{Device, Link, Step};

/// How long a turn lasts if its resync or verification does not begin.
const START_LIMIT: Duration = Duration::from_secs(20);
/// How long a turn lasts if those that wait for it are stopped or have lost their redundancy.
const URGENT_LIMIT: Duration = Duration::from_secs(300);
/// Other turns and running conversions also last as long as reading the volume at this rate takes.
const SLOWEST_BYTES_PER_SECOND: u64 = 1 << 20;
/// How long work waits for other volumes to be mounted.
const OUTAGE_LIMIT: Duration = Duration::from_secs(60);
/// A waiting volume that has not asked for this long is passed over.
const REQUEST_LIFETIME: Duration = Duration::from_secs(5);

/// The kinds of bulk work, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Conversion,
    Resync,
    FirstSync,
    Verification,
}

/// The bulk work that a copy does, or is about to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    work: Work,
    is_running: bool,
    /// How long after its start the work stops holding up others.
    limit: Duration,
    /// Whether a volume is waiting to be mounted on one of this volume's nodes.
    is_near_outage: bool,
}

/// The demands of all copies on a node.
#[derive(Debug, Default)]
pub struct Turns(BTreeMap<VolumeId, Turn>);

#[derive(Debug, Clone, Copy)]
struct Turn {
    demand: Demand,
    first_asked: Duration,
    last_asked: Duration,
    started: Option<Duration>,
}

impl Work {
    const fn is_urgent(self) -> bool {
        matches!(self, Self::Conversion | Self::Resync)
    }

    fn yields_to(self, other: Self) -> bool {
        other == self || (other < self && !self.is_urgent())
    }
}

impl Demand {
    /// The demand of a copy with a `running` slow step and a planned `next` one. `volumes` are all
    /// those of the cluster.
    pub fn of<'a>(
        volume: &Volume,
        device: Option<Device>,
        running: Option<&Step>,
        next: Option<&Step>,
        volumes: impl Iterator<Item = &'a Volume>,
    ) -> Option<Self> {
        let replication = volume.replication.as_ref()?;
        let has_data = replication.peer_of(volume.node).is_some_and(|(_, copy)| copy.has_data);
        let sync = if has_data { Work::Resync } else { Work::FirstSync };
        let reading = Duration::from_secs(replication.size / SLOWEST_BYTES_PER_SECOND);
        let active = |work: Work| Self {
            work,
            is_running: true,
            limit: if work.is_urgent() { URGENT_LIMIT } else { URGENT_LIMIT + reading },
            is_near_outage: false,
        };
        let starting = |work: Work| Self { limit: START_LIMIT, ..active(work) };
        let of_step = |step: &Step| match step {
            Step::Import | Step::Create | Step::Export => Some(active(Work::Conversion)),
            Step::Preserve => Some(active(Work::Resync)),
            Step::Connect { discard: true, .. } => Some(starting(sync)),
            Step::Verify => Some(starting(Work::Verification)),
            _ => None,
        };
        if let Some(demand) = running.and_then(of_step) {
            // A conversion that waits for a retry has only the short limit.
            let extension = if demand.work == Work::Conversion { reading } else { Duration::ZERO };
            return Some(Self { limit: demand.limit + extension, ..demand });
        }
        if let Some(demand) = next.and_then(of_step) {
            let is_near_outage = volumes
                .filter_map(mounting_node)
                .any(|node| replication.copies.contains_key(&node));
            return Some(Self { is_running: false, is_near_outage, ..demand });
        }
        let device = device?;
        match device.link {
            Link::Resyncing => Some(active(sync)),
            Link::Connecting if !device.is_primary => Some(starting(sync)),
            _ => device.is_verifying.then(|| active(Work::Verification)),
        }
    }
}

impl Turns {
    /// Records a copy's demand, and returns whether its next step may run. `now` is monotonic.
    pub fn admit(&mut self, volume: VolumeId, demand: Option<Demand>, now: Duration) -> bool {
        let previous = self.0.remove(&volume);
        let Some(demand) = demand else { return true };
        // A retry continues its turn, so that work which keeps failing reaches its limit.
        let mut turn = match previous.filter(|turn| turn.demand.work == demand.work) {
            Some(previous) => Turn { demand, last_asked: now, ..previous },
            None => Turn { demand, first_asked: now, last_asked: now, started: None },
        };
        let awaits_mount = demand.is_near_outage
            && !demand.work.is_urgent()
            && now < turn.first_asked + OUTAGE_LIMIT;
        let must_wait = awaits_mount || self.0.values().any(|other| other.precedes(&turn, now));
        if turn.started.is_none() && (demand.is_running || !must_wait) {
            turn.started = Some(now);
        }
        self.0.insert(volume, turn);
        turn.started.is_some()
    }
}

impl Turn {
    fn precedes(&self, waiting: &Self, now: Duration) -> bool {
        if !waiting.demand.work.yields_to(self.demand.work) {
            return false;
        }
        let is_ahead =
            self.demand.work < waiting.demand.work || self.first_asked < waiting.first_asked;
        match self.started {
            Some(started) => now < started + self.demand.limit,
            None => is_ahead && now < self.last_asked + REQUEST_LIFETIME,
        }
    }
}

/// The node that is importing or taking over a volume, for which an application waits.
fn mounting_node(volume: &Volume) -> Option<NodeId> {
    let replication = volume.replication.as_ref()?;
    let is_mounting = !replication.is_mounted
        && matches!(replication.phase, ReplicationPhase::Importing | ReplicationPhase::Active);
    replication.nominee.or_else(|| is_mounting.then_some(volume.node))
}

#[cfg(test)]
mod tests;
