//! The last hour of this node's readings and of its services' CPU and memory, in memory only.
//!
//! Samples are indexed by a tick of the monotonic clock, and series are aligned at their newest
//! sample. A clock that is set late, or that differs between nodes, therefore has no effect.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bramble_cluster::{SensorReadings, ServiceId, to_f64};
use serde::{Deserialize, Serialize};

/// The time between two ticks.
pub const INTERVAL: Duration = Duration::from_secs(10);
/// The length of a series.
pub const SAMPLES: usize = 360;
/// The most services with a history. Those that ran least recently are dropped first.
const SERVICES: usize = 256;

/// The resource usage of one service's tasks on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServiceSample {
    /// Thousandths of one core.
    pub cpu_permille: u32,
    /// The working set.
    pub memory_kibibytes: u32,
}

/// Series of [`SAMPLES`] values by name, oldest first. `None` means that nothing was measured.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageReport {
    /// The time between two values. The last one is at most this old.
    pub interval_seconds: u64,
    /// The series.
    pub series: BTreeMap<String, Vec<Option<f64>>>,
    /// The hostnames of the nodes whose share is not included.
    pub missing: Vec<String>,
}

impl UsageReport {
    /// Adds another node's share. Returns false, and adds nothing, if its interval differs.
    pub fn merge(&mut self, other: &Self) -> bool {
        if other.interval_seconds != self.interval_seconds {
            return false;
        }
        for (name, sums) in &mut self.series {
            let Some(values) = other.series.get(name) else { continue };
            for (sum, value) in sums.iter_mut().rev().zip(values.iter().rev()) {
                if let Some(value) = value {
                    *sum = Some(sum.unwrap_or(0.0) + value);
                }
            }
        }
        true
    }
}

/// The samples of this node.
#[derive(Debug, Default)]
pub struct UsageHistory(Mutex<Rings>);

#[derive(Debug, Default)]
struct Rings {
    tick: u32,
    node: Ring<SensorReadings>,
    services: BTreeMap<ServiceId, Ring<ServiceSample>>,
}

/// Samples with their ticks, oldest first.
type Ring<T> = VecDeque<(u32, T)>;
/// The name of a series, and its value in a sample.
type Column<T> = (&'static str, fn(&T) -> Option<f64>);

const NODE_COLUMNS: [Column<SensorReadings>; 4] = [
    ("cpu_percent", |it| Some(f64::from(it.cpu_permille) / 10.0)),
    ("memory_used_bytes", |it| Some(to_f64(it.memory_used_bytes))),
    ("disk_used_bytes", |it| Some(to_f64(it.disk_used_bytes))),
    ("temperature_celsius", |it| Some(f64::from(it.temperature_millicelsius?) / 1_000.0)),
];
const SERVICE_COLUMNS: [Column<ServiceSample>; 2] = [
    ("cpu_percent", |it| Some(f64::from(it.cpu_permille) / 10.0)),
    ("memory_used_bytes", |it| Some(f64::from(it.memory_kibibytes) * 1_024.0)),
];

impl UsageHistory {
    /// Records the samples of a tick. Ticks start at 1; one that is not newer than the last is ignored.
    pub fn record(
        &self,
        tick: u32,
        readings: SensorReadings,
        services: BTreeMap<ServiceId, ServiceSample>,
    ) {
        let mut rings = self.lock();
        if tick <= rings.tick {
            return;
        }
        rings.tick = tick;
        rings.node.push_back((tick, readings));
        expire(&mut rings.node, tick);
        for (service, sample) in services {
            rings.services.entry(service).or_default().push_back((tick, sample));
        }
        rings.services.retain(|_, ring| {
            expire(ring, tick);
            !ring.is_empty()
        });
        while rings.services.len() > SERVICES {
            let ticks = rings.services.iter().map(|(id, ring)| (ring.back().map(|it| it.0), *id));
            let Some((_, stalest)) = ticks.min() else { break };
            rings.services.remove(&stalest);
        }
    }

    /// This node's readings.
    pub fn of_node(&self) -> UsageReport {
        let rings = self.lock();
        report(&rings.node, rings.tick, &NODE_COLUMNS)
    }

    /// This node's share of a service.
    pub fn of_service(&self, service: ServiceId) -> UsageReport {
        let (rings, empty) = (self.lock(), Ring::new());
        report(rings.services.get(&service).unwrap_or(&empty), rings.tick, &SERVICE_COLUMNS)
    }

    fn lock(&self) -> MutexGuard<'_, Rings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The position of a tick in a series that ends at `newest`; `None` if it is too old.
fn position(tick: u32, newest: u32) -> Option<usize> {
    (SAMPLES - 1).checked_sub(usize::try_from(newest - tick).ok()?)
}

fn expire<T>(ring: &mut Ring<T>, newest: u32) {
    while ring.front().is_some_and(|(tick, _)| position(*tick, newest).is_none()) {
        ring.pop_front();
    }
}

fn report<T>(ring: &Ring<T>, newest: u32, columns: &[Column<T>]) -> UsageReport {
    let mut series = BTreeMap::new();
    for (name, read) in columns {
        let mut values = vec![None; SAMPLES];
        for (tick, sample) in ring {
            if let Some(index) = position(*tick, newest) {
                values[index] = read(sample);
            }
        }
        series.insert((*name).to_owned(), values);
    }
    UsageReport { interval_seconds: INTERVAL.as_secs(), series, missing: Vec::new() }
}
