//! Deterministic simulation of a cluster's decision logic, much faster than real time: `cargo
//! simulate --seed S --hours H`.
//!
//! A world consists of nodes, their consensus and operators. The decisions are the product's
//! ([`bramble_cluster::ClusterState::apply`], [`bramble_planner::plan_cluster`],
//! [`bramble_planner::plan_node`]); containers, time, network and power are simulated. The seed
//! determines everything.
//!
//! Each round has two phases. The first injects faults: messages are delayed, duplicated and lost,
//! nodes lose power or connectivity, daemons and containers crash, leaders are deposed and SD cards
//! are replaced, while operators change services and drain nodes. The second heals all faults, and
//! the cluster must converge. The invariants are in `simulation/invariants/`, one per file; the
//! first violation ends the run.
//!
//! Time jumps from event to event. Heartbeats are not events: their effect is derived from
//! connectivity over time.

pub mod replication;

mod behaviour;
mod chaos;
mod consensus;
mod disk;
mod invariants;
mod leadership;
mod node;
mod operator;
mod random;
mod sessions;
mod storage;
mod world;

use std::{collections::BTreeSet, fmt, sync::Arc};

use bramble_cluster::{ClusterState, Entry, Timestamp};

pub use self::{invariants::Violation, random::Random, storage::MIGRATION_FAULTS};
use self::{
    invariants::{
        CheckResult, converged_plan_is_empty, drained_node_becomes_empty, healed_cluster_converges,
        replicas_agree,
    },
    node::Replica,
    world::{Event, World},
};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

/// How long the state must be unchanged to count as converged. It exceeds the longest restart
/// backoff.
const STABLE_FOR: u64 = 70_000;

/// The timeout for a healed world to converge.
const CONVERGENCE_TIMEOUT: u64 = 20 * MINUTE;

/// Simulation options.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether to print every event.
    pub is_traced: bool,
    /// Whether heartbeat responses can overtake a changed assignment. This shows why the product
    /// forbids it.
    pub responses_overtake: bool,
    /// Whether the nodes track volumes, and users deploy, move and restore stateful services.
    pub tracks_volumes: bool,
    /// Whether the checker ignores that a user abandoned a volume. This shows that it can fail.
    pub ignores_consent: bool,
    /// Whether users also pass a volume from service to service. Needs `tracks_volumes`.
    pub renames_services: bool,
    /// Whether nodes start a task as soon as its volumes are ready. This shows why they must not.
    pub skips_handover: bool,
}

/// The statistics of a successful run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Summary {
    /// The simulated time in milliseconds.
    pub simulated: u64,
    /// The number of processed events.
    pub events: u64,
    /// The number of log entries.
    pub entries: u64,
    /// The number of invariant checks.
    pub checks: u64,
    /// The number of times that the cluster converged.
    pub convergences: u64,
    /// One bit for each of the [`MIGRATION_FAULTS`] that was injected.
    pub migration_faults: u32,
    /// Containers that started without a quorum.
    pub cold_starts: u64,
}

impl Summary {
    /// Adds another run's statistics.
    pub const fn add(&mut self, other: &Self) {
        self.simulated += other.simulated;
        self.events += other.events;
        self.entries += other.entries;
        self.checks += other.checks;
        self.convergences += other.convergences;
        self.cold_starts += other.cold_starts;
        self.migration_faults |= other.migration_faults;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { simulated, events, entries, checks, convergences, .. } = self;
        let hours = *simulated / HOUR;
        write!(
            formatter,
            "{hours} cluster-hours: {events} events, {entries} entries, {checks} checks, \
             converged {convergences} times"
        )
    }
}

/// A run that broke an invariant.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The world's seed.
    pub seed: u64,
    /// The requested duration in simulated hours.
    pub hours: u64,
    /// The run's options.
    pub options: Options,
    /// The simulated time of the violation, in milliseconds.
    pub at: u64,
    /// An invariant violation.
    pub violation: Violation,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, hours, options, at, violation } = self;
        let overtake = if options.responses_overtake { " --overtake" } else { "" };
        let volumes = if options.tracks_volumes { " --volumes" } else { "" };
        let seconds = *at / 1_000;
        writeln!(
            formatter,
            "{} was violated after {seconds} s: {}",
            violation.invariant, violation.text
        )?;
        write!(
            formatter,
            "replay: cargo simulate --seed {seed} --hours {hours}{overtake}{volumes} --trace"
        )
    }
}

impl std::error::Error for Failure {}

/// Runs one world for `hours` of simulated time.
pub fn simulate(seed: u64, hours: u64, options: Options) -> Result<Summary, Failure> {
    let mut world = World::new(seed, options);
    let started_at = world.now;
    let mut summary = Summary::default();
    let result = bootstrap(&mut world).and_then(|()| {
        while world.now < started_at + hours * HOUR {
            let chaos = world.random.between(3, 15) * MINUTE;
            inject_faults(&mut world, chaos)?;
            heal_and_converge(&mut world)?;
            summary.convergences += 1;
        }
        Ok(())
    });
    match result {
        Ok(()) => Ok(Summary {
            simulated: world.now - started_at,
            events: world.events,
            entries: world.leader().map_or(0, |(_, _, state)| state.version().0),
            checks: world.checkers.checks,
            migration_faults: world.migration_faults,
            cold_starts: world.checkers.cold_starts,
            ..summary
        }),
        Err(violation) => Err(Failure { seed, hours, options, at: world.now, violation }),
    }
}

/// The first node bootstraps the cluster; the others start and join.
fn bootstrap(world: &mut World) -> CheckResult {
    let command = world.bootstrap_command();
    let mut state = ClusterState::default();
    let entry = Arc::new(Entry { at: Timestamp::from_millis(world.now), commands: vec![command] });
    let outcomes = state.apply(&entry);
    assert!(outcomes.iter().all(Result::is_ok), "bootstrapping a cluster: {outcomes:?}");
    world.consensus.log.push(entry);
    world.consensus.voters = BTreeSet::from([world.nodes[0].id]);
    world.nodes[0].replica = Some(Replica { state, is_applying: false });
    world.nodes[0].is_powered = true;
    let daemon_epoch = world.nodes[0].daemon_epoch;
    world.daemon_up(0, daemon_epoch);
    for node_index in 1..world.nodes.len() {
        let delay = world.random.between(0, 10_000);
        world.schedule_in(delay, Event::PowerOn(node_index));
    }
    if world.options.tracks_volumes {
        (0..world.nodes.len())
            .for_each(|node_index| world.schedule_in(1, Event::ReconcileDisk(node_index)));
    }
    world.run_until(world.now + 5_000)
}

/// Injects faults and operator requests for a duration.
fn inject_faults(world: &mut World, milliseconds: u64) -> CheckResult {
    world.is_healing = false;
    world.schedule_in(100, Event::Operate);
    let delay = world.random.wait(world.conditions.fault_interval);
    world.schedule_in(delay, Event::InjectFault);
    world.run_until(world.now + milliseconds)
}

/// Heals all faults and checks that the cluster converges.
fn heal_and_converge(world: &mut World) -> CheckResult {
    world.heal();
    let healed_at = world.now;
    world.run_until(world.now + 20_000)?;
    let mut quiet_since = world.now;
    let mut version = None;
    while world.now < quiet_since + STABLE_FOR
        || !world.is_quiescent()
        || converged_plan_is_empty::is_pause_ending(world)
    {
        if world.now > healed_at + CONVERGENCE_TIMEOUT {
            return healed_cluster_converges::not_converged(CONVERGENCE_TIMEOUT / MINUTE);
        }
        world.remove_dead_nodes();
        if world.options.tracks_volumes {
            world.clean_up_volumes();
        }
        world.run_until(world.now + 1_000)?;
        let current = world.leader().map(|(_, _, state)| state.version());
        if current.is_none() || current != version {
            (quiet_since, version) = (world.now, current);
        }
    }
    healed_cluster_converges::check(world)?;
    drained_node_becomes_empty::check(world)?;
    converged_plan_is_empty::check(world)?;
    let (_, _, state) = world.leader().expect("a converged cluster has a leader");
    for replica in world.nodes.iter().filter_map(|node| node.replica.as_ref()) {
        if replica.state.version() != state.version() {
            let text =
                format!("a voter is at version {} after convergence", replica.state.version());
            return Err(Violation { invariant: "replicas_agree", text });
        }
        replicas_agree::check_bytes(&replica.state, state)?;
    }
    // Compact the log.
    world.consensus.compacted += world.consensus.log.len();
    world.consensus.log.clear();
    Ok(())
}
