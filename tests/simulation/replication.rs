//! A service with three replicated volumes of unequal size, under faults.
//!
//! The state machine, the leader's planning, the assignments and each node's decisions are the
//! product's. DRBD, the disks, the writer and Raft are models. Raft is a single state that is
//! sometimes unreachable, and that commits proposals late, out of order or never.

mod daemon;
mod device;
mod faults;
mod history;
mod site;

use std::{collections::BTreeMap, fmt};

use self::site::Site;
use crate::Violation;

/// A rule of the protocol that the simulator breaks, to show that the checks notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weakening {
    /// A copy that is not in sync may claim.
    StaleClaim,
    /// A copy claims without disconnecting from the old primary.
    NoFence,
    /// The primary continues alone before its `Drop` has committed.
    EarlyDrop,
    /// The primary waits for the other copy only once it has seen the `Add` commit.
    LateWaiting,
    /// A restarted primary mounts under its old claim.
    ResumeAfterRestart,
    /// A step is applied in any epoch.
    UncheckedEpoch,
}

/// How often each fault, committed step and outcome occurred.
pub type Counts = BTreeMap<String, u64>;

/// A run that broke an invariant.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The world's seed.
    pub seed: u64,
    /// The invariant violation.
    pub violation: Violation,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, violation } = self;
        writeln!(formatter, "{} was violated: {}", violation.invariant, violation.text)?;
        write!(formatter, "replay this test with BRAMBLE_REPLICATION_SEEDS={seed}..{}", seed + 1)
    }
}

/// The periods of faults in one world. The volume must recover after each.
const ROUNDS: usize = 4;

/// Simulates one world for each seed, until one fails.
pub fn simulate(
    seeds: impl Iterator<Item = u64>,
    weakening: Option<Weakening>,
    is_traced: bool,
) -> Result<Counts, Failure> {
    let mut counts = Counts::new();
    for seed in seeds {
        let mut site = Site::new(seed, weakening, is_traced);
        site.counts = counts;
        let result = site.recover().and_then(|()| {
            (0..ROUNDS).try_for_each(|_| {
                site.inject_faults()?;
                site.recover()
            })
        });
        result.map_err(|violation| Failure { seed, violation })?;
        counts = site.counts;
    }
    Ok(counts)
}
