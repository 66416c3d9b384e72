//! The simulated world: nodes, consensus and a discrete-event clock.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{Assignment, ClusterState, NodeId, Resources, ServiceId, TaskId, TaskReport};

use super::{
    Options,
    behaviour::{Behaviour, Behaviours},
    consensus::Consensus,
    disk::{Disk, Stored},
    invariants::{Checkers, Verdict},
    node::{Agent, Effect, Place, Process, Round, SimulatedNode},
    random::Random,
};

/// [`bramble_planner::timing::CUT_OFF_AFTER`], in milliseconds.
const CUT_OFF_AFTER: u64 = bramble_planner::timing::CUT_OFF_AFTER.as_millis() as u64;

/// Selects worlds with volumes independently, so that older regression seeds keep their behaviour.
const VOLUMES: u64 = 2_962;

/// A scheduled event.
#[derive(Debug, Clone)]
pub(super) enum Event {
    /// A fault is injected.
    Disturb,
    /// An operator makes a request.
    Operate,
    /// A node loses power, unless its daemon has restarted since.
    PowerOff { place: Place, daemon_life: u64 },
    /// A node's power returns.
    PowerOn(Place),
    /// The daemon starts.
    DaemonUp { place: Place, daemon_life: u64 },
    /// The supervisor's lease for `on_partition: stop` tasks expires.
    LeaseEnd { place: Place, power_life: u64 },
    /// A node moves to another network partition.
    Move { place: Place, side: u32 },
    /// The voters elect a leader, if they need one.
    Elect,
    /// A deposed leader steps down.
    Resign(u64),
    /// A proposal commits or is lost.
    Commit(u64),
    /// A voter applies new log entries.
    Apply(Place),
    /// A leader plans.
    Lead(u64),
    /// A leader sends a node its assignment.
    Dispatch { term: u64, place: Place },
    /// A node tries to connect to a leader.
    Connect(Place),
    /// An assignment arrives.
    Assigned { place: Place, session: u64, assignment: Arc<Assignment>, is_copy: bool },
    /// Reports arrive at the leader.
    Reported { place: Place, node: NodeId, term: u64, session: u64, reports: Vec<TaskReport> },
    /// The leader's acknowledgement arrives.
    Acknowledged { place: Place, session: u64, states: Vec<(TaskId, bramble_cluster::TaskState)> },
    /// A node's storage reconciler runs.
    TendDisk(Place),
    /// A volume arrives at the second node.
    Deliver { nodes: [NodeId; 2], started: bramble_cluster::Version, stored: Box<Stored> },
    /// A node fails during a migration.
    Fail(Place),
    /// The agent runs an iteration.
    Round(Place),
    /// A pending action completes.
    Effect { place: Place, power_life: u64, daemon_life: u64, task: TaskId, effect: Effect },
}

/// The parameters that vary between simulated worlds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Conditions {
    /// The number of nodes.
    pub(super) nodes: usize,
    /// The mean time between faults, in milliseconds.
    pub(super) disturbance: u64,
    /// The mean time between operator requests, in milliseconds.
    pub(super) operation: u64,
    /// The percentage of messages that are lost, duplicated or delayed.
    pub(super) trouble_percent: u64,
    /// Whether some of the services have local volumes.
    pub(super) has_volumes: bool,
}

/// The simulated world.
#[derive(Debug)]
pub(super) struct World {
    pub(super) now: u64,
    pub(super) random: Random,
    pub(super) conditions: Conditions,
    pub(super) nodes: Vec<SimulatedNode>,
    pub(super) consensus: Consensus,
    /// The count of operator requests, which numbers services and revisions.
    pub(super) operator_commands: u64,
    pub(super) behaviours: BTreeMap<ServiceId, Behaviour>,
    /// Whether fault injection has stopped.
    pub(super) is_healing: bool,
    pub(super) checkers: Checkers,
    pub(super) options: Options,
    pub(super) events: u64,
    pub(super) migration_faults: u32,
    queue: BTreeMap<(u64, u64), Event>,
    queued: u64,
}

impl World {
    pub(super) fn new(seed: u64, options: Options) -> Self {
        let mut random = Random::new(seed);
        let conditions = Conditions {
            nodes: random.pick(&[1, 2, 3, 3, 3, 4, 5, 7]),
            disturbance: random.pick(&[5_000, 20_000, 60_000]),
            operation: random.pick(&[3_000, 15_000, 60_000]),
            trouble_percent: random.pick(&[0, 1, 5]),
            has_volumes: Random::new(seed ^ VOLUMES).percent(40),
        };
        let nodes = (0..conditions.nodes).map(|_| node(&mut random)).collect();
        Self {
            now: 1_000_000,
            random,
            conditions,
            nodes,
            consensus: Consensus::default(),
            operator_commands: 0,
            behaviours: BTreeMap::new(),
            is_healing: false,
            checkers: Checkers::default(),
            options,
            events: 0,
            migration_faults: 0,
            queue: BTreeMap::new(),
            queued: 0,
        }
    }

    pub(super) fn schedule(&mut self, at: u64, event: Event) {
        self.queued += 1;
        self.queue.insert((at.max(self.now), self.queued), event);
    }

    pub(super) fn schedule_in(&mut self, delay: u64, event: Event) {
        self.schedule(self.now + delay, event);
    }

    /// Processes events until `end`.
    pub(super) fn run_until(&mut self, end: u64) -> Verdict {
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end {
                break;
            }
            self.now = entry.key().0;
            let event = entry.remove();
            self.events += 1;
            self.happen(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Verdict {
        if self.options.is_traced {
            self.trace_event(&event);
        }
        match event {
            Event::Disturb => return self.disturb(),
            Event::Operate => self.operate(),
            Event::PowerOff { place, daemon_life } => {
                if self.nodes[place].daemon_life == daemon_life && !self.is_healing {
                    self.power_off(place);
                }
            }
            Event::PowerOn(place) => self.power_on(place),
            Event::DaemonUp { place, daemon_life } => self.daemon_up(place, daemon_life),
            Event::LeaseEnd { place, power_life } => self.end_lease(place, power_life),
            Event::Move { place, side } => self.move_to(place, side),
            Event::Elect => return self.elect(),
            Event::Resign(term) => self.resign(term),
            Event::Commit(ticket) => return self.commit_or_lose(ticket),
            Event::Apply(place) => return self.follow(place),
            Event::Lead(term) => return self.lead(term),
            Event::Dispatch { term, place } => self.dispatch(term, place),
            Event::Connect(place) => self.connect(place),
            Event::Assigned { place, session, assignment, is_copy } => {
                return self.assigned(place, session, &assignment, is_copy);
            }
            Event::Reported { place, node, term, session, reports } => {
                self.reported(place, node, (term, session), reports);
            }
            Event::Acknowledged { place, session, states } => {
                let agent = &self.nodes[place].agent;
                if agent.session.is_some_and(|current| current.number == session) {
                    self.nodes[place].acknowledge(&states);
                    self.look(place, 5);
                }
            }
            Event::Round(place) => self.round(place),
            Event::TendDisk(place) => return self.tend_disk(place),
            Event::Deliver { nodes, started, stored } => self.deliver(nodes, started, *stored),
            Event::Fail(place) => self.fail(place),
            Event::Effect { place, power_life, daemon_life, task, effect } => {
                return self.finish(place, (power_life, daemon_life), task, effect);
            }
        }
        Ok(())
    }

    /// Wakes a node's agent within the given number of milliseconds.
    pub(super) fn look(&mut self, place: Place, within: u64) {
        let at = self.now + self.random.between(1, within);
        let node = &mut self.nodes[place];
        if node.is_up && node.wake_at.is_none_or(|planned| at < planned) {
            node.wake_at = Some(at);
            self.schedule(at, Event::Round(place));
        }
    }

    fn round(&mut self, place: Place) {
        if self.nodes[place].wake_at != Some(self.now) || !self.nodes[place].is_up {
            return;
        }
        self.nodes[place].wake_at = None;
        self.nodes[place].agent.confirmed_at = self.confirmed_at(place);
        let node = &mut self.nodes[place];
        let behaviours = Behaviours { behaviours: &self.behaviours, is_healing: self.is_healing };
        let Round { reports, effects, wake_at } =
            node.round(self.now, &mut self.random, behaviours);
        let (power_life, daemon_life) = (node.power_life, node.daemon_life);
        for (at, task, effect) in effects {
            self.schedule(at, Event::Effect { place, power_life, daemon_life, task, effect });
        }
        let confirmed_at = self.nodes[place].agent.confirmed_at;
        let is_cut_off = confirmed_at.is_none_or(|at| self.now >= at + CUT_OFF_AFTER);
        // A partitioned agent wakes on the next heartbeat response.
        let answer_at = (is_cut_off && self.has_live_session(place)).then_some(self.now + 200);
        if let Some(wake_at) = [wake_at, answer_at].into_iter().flatten().min() {
            // The agent's timers have a few milliseconds of jitter.
            let at = wake_at.max(self.now + 1) + self.random.between(0, 10);
            self.nodes[place].wake_at = Some(at);
            self.schedule(at, Event::Round(place));
        }
        self.report(place, reports);
    }

    fn finish(
        &mut self,
        place: Place,
        (power_life, daemon_life): (u64, u64),
        task: TaskId,
        effect: Effect,
    ) -> Verdict {
        let node = &mut self.nodes[place];
        let is_from_supervisor = !matches!(effect, Effect::Prepared { .. } | Effect::Removed);
        if node.power_life != power_life || (!is_from_supervisor && node.daemon_life != daemon_life)
        {
            return Ok(());
        }
        if self.is_healing && matches!(effect, Effect::Crashed { .. }) {
            return Ok(());
        }
        node.finish(task, effect, self.now);
        if node.is_live(task) && matches!(effect, Effect::Started { .. }) {
            self.schedule_exit(place, task);
            self.checkers.started(&self.nodes, place, task)?;
            if self.options.tracks_volumes {
                self.checkers.ledger.access(&mut self.nodes[place], task)?;
            }
        }
        self.look(place, 10);
        Ok(())
    }

    /// The current behaviour of a service's containers.
    pub(super) fn behaviour(&self, service: ServiceId) -> Behaviour {
        Behaviours { behaviours: &self.behaviours, is_healing: self.is_healing }.of(service)
    }

    /// Schedules a started container's crash or completion, if any.
    fn schedule_exit(&mut self, place: Place, task: TaskId) {
        let node = &self.nodes[place];
        let (power_life, daemon_life) = (node.power_life, node.daemon_life);
        let container = &node.containers[&task];
        let behaviour = self.behaviour(container.service);
        let end = |world: &mut Self, mean: u64, effect| {
            let at = world.now + world.random.wait(mean);
            world.schedule(at, Event::Effect { place, power_life, daemon_life, task, effect });
        };
        if let Some(mean) = behaviour.crashes_after {
            let exit_code = self.random.pick(&[0, 1, 2, 139]);
            end(self, mean, Effect::Crashed { exit_code });
        }
        if let Some(mean) = behaviour.finishes_after {
            end(self, mean, Effect::Ended { exit_code: 0 });
        }
    }

    pub(super) fn place_of(&self, node: NodeId) -> Option<Place> {
        self.nodes.iter().position(|member| member.id == node)
    }

    /// The leader that a quorum follows, if there is one, and its state.
    pub(super) fn leader(&self) -> Option<(u64, Place, &ClusterState)> {
        let (term, leadership) = self.consensus.leaderships.last_key_value()?;
        let place = leadership.place;
        if *term != self.consensus.term || !self.has_quorum(place) {
            return None;
        }
        Some((*term, place, &self.nodes[place].replica.as_ref()?.state))
    }

    /// Whether a node can reach a majority of the voters.
    pub(super) fn has_quorum(&self, place: Place) -> bool {
        let (voters, me) = (&self.consensus.voters, &self.nodes[place]);
        let heard = self.nodes.iter().filter(|it| it.can_reach(me) && voters.contains(&it.id));
        voters.contains(&me.id) && heard.count() * 2 > voters.len()
    }

    pub(super) fn trace(&self, text: impl FnOnce() -> String) {
        if self.options.is_traced {
            eprintln!("{:>10.3} {}", self.now as f64 / 1_000.0, text());
        }
    }

    fn trace_event(&self, event: &Event) {
        match event {
            Event::Round(_)
            | Event::TendDisk(_)
            | Event::Lead(_)
            | Event::Apply(_)
            | Event::Commit(_) => {}
            Event::Dispatch { .. } | Event::Acknowledged { .. } | Event::Connect(_) => {}
            Event::Assigned { place, assignment, .. } => self.trace(|| {
                format!(
                    "node {place}: assigned {:?}, {} tasks",
                    assignment.generation,
                    assignment.tasks.len()
                )
            }),
            Event::Reported { place, reports, .. } => self.trace(|| {
                let states: Vec<_> =
                    reports.iter().map(|report| (report.id, report.status.state)).collect();
                format!("node {place}: reports {states:?}")
            }),
            other => self.trace(|| format!("{other:?}")),
        }
    }

    /// Whether no container started or exited recently, so that the leader's view is current.
    pub(super) fn is_still(&self) -> bool {
        let just_now = self.now.saturating_sub(5_000);
        let mut containers = self.nodes.iter().flat_map(|node| node.containers.values());
        containers.all(|container| match container.process {
            Process::Starting { .. } => false,
            Process::Live { since } => since < just_now,
            Process::Ended { at, .. } => at < just_now,
        })
    }

    /// The live containers on all nodes.
    pub(super) fn live(&self) -> impl Iterator<Item = (Place, TaskId)> {
        self.nodes.iter().enumerate().flat_map(|(place, node)| {
            let live = |process| matches!(process, Process::Live { .. });
            let containers = node.containers.iter();
            containers.filter(move |it| live(it.1.process)).map(move |(id, _)| (place, *id))
        })
    }
}

/// The most up-to-date replica.
pub(super) fn newest(nodes: &[SimulatedNode]) -> &ClusterState {
    let replicas = nodes.iter().filter_map(|node| node.replica.as_ref());
    let newest = replicas.max_by_key(|replica| replica.state.version());
    &newest.expect("there is a voter").state
}

/// A node with a blank SD card.
pub(super) fn node(random: &mut Random) -> SimulatedNode {
    let gibibyte = 1 << 30;
    SimulatedNode {
        id: NodeId::from_random(random.id()),
        resources: Resources {
            nano_cpus: 4_000_000_000,
            memory_bytes: random.pick(&[gibibyte, 4 * gibibyte, 8 * gibibyte]),
        },
        skew: random.between(0, 2_000),
        is_powered: false,
        is_up: false,
        side: 0,
        power_life: 0,
        daemon_life: 0,
        agent: Agent::default(),
        disk: Disk::default(),
        record: Default::default(),
        containers: BTreeMap::new(),
        leased_at: None,
        replica: None,
        wake_at: None,
    }
}
