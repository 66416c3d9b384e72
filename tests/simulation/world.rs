//! The simulated world: nodes, consensus and a discrete-event clock.

use std::{collections::BTreeMap, sync::Arc};

use bramble_cluster::{Assignment, ClusterState, NodeId, Resources, ServiceId, TaskId, TaskReport};

use super::{
    Options,
    behaviour::{Behaviour, Behaviours},
    consensus::Consensus,
    disk::{Disk, Stored},
    invariants::{CheckResult, Checkers},
    node::{Agent, Effect, NodeIndex, Process, Round, SimulatedNode},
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
    InjectFault,
    /// An operator makes a request.
    Operate,
    /// A node loses power, unless its daemon has restarted since.
    PowerOff { node_index: NodeIndex, daemon_epoch: u64 },
    /// A node's power returns.
    PowerOn(NodeIndex),
    /// The daemon starts.
    DaemonUp { node_index: NodeIndex, daemon_epoch: u64 },
    /// The supervisor's lease for `on_partition: stop` tasks expires.
    LeaseEnd { node_index: NodeIndex, boot_count: u64 },
    /// A node moves to another network partition.
    Move { node_index: NodeIndex, partition: u32 },
    /// The voters elect a leader, if they need one.
    Elect,
    /// A deposed leader steps down.
    Resign(u64),
    /// A proposal commits or is lost.
    Commit(u64),
    /// A voter applies new log entries.
    Apply(NodeIndex),
    /// A leader plans.
    RunLeader(u64),
    /// A leader sends a node its assignment.
    Dispatch { term: u64, node_index: NodeIndex },
    /// A node tries to connect to a leader.
    Connect(NodeIndex),
    /// An assignment arrives.
    Assigned {
        node_index: NodeIndex,
        session: u64,
        assignment: Arc<Assignment>,
        is_duplicate: bool,
    },
    /// Reports arrive at the leader.
    Reported {
        node_index: NodeIndex,
        node: NodeId,
        term: u64,
        session: u64,
        reports: Vec<TaskReport>,
    },
    /// The leader's acknowledgement arrives.
    Acknowledged {
        node_index: NodeIndex,
        session: u64,
        states: Vec<(TaskId, bramble_cluster::TaskState)>,
    },
    /// A node's storage reconciler runs.
    ReconcileDisk(NodeIndex),
    /// A volume arrives at the second node.
    Deliver { nodes: [NodeId; 2], started: bramble_cluster::Version, stored: Box<Stored> },
    /// A node fails during a migration.
    Fail(NodeIndex),
    /// The agent runs an iteration.
    Round(NodeIndex),
    /// A pending action completes.
    Effect {
        node_index: NodeIndex,
        boot_count: u64,
        daemon_epoch: u64,
        task: TaskId,
        effect: Effect,
    },
}

/// The parameters that vary between simulated worlds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Conditions {
    /// The number of nodes.
    pub(super) nodes: usize,
    /// The mean time between faults, in milliseconds.
    pub(super) fault_interval: u64,
    /// The mean time between operator requests, in milliseconds.
    pub(super) operation: u64,
    /// The percentage of messages that are lost, duplicated or delayed.
    pub(super) message_fault_percent: u64,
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
            fault_interval: random.pick(&[5_000, 20_000, 60_000]),
            operation: random.pick(&[3_000, 15_000, 60_000]),
            message_fault_percent: random.pick(&[0, 1, 5]),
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
    pub(super) fn run_until(&mut self, end: u64) -> CheckResult {
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end {
                break;
            }
            self.now = entry.key().0;
            let event = entry.remove();
            self.events += 1;
            self.handle_event(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn handle_event(&mut self, event: Event) -> CheckResult {
        if self.options.is_traced {
            self.trace_event(&event);
        }
        match event {
            Event::InjectFault => return self.inject_fault(),
            Event::Operate => self.operate(),
            Event::PowerOff { node_index, daemon_epoch } => {
                if self.nodes[node_index].daemon_epoch == daemon_epoch && !self.is_healing {
                    self.power_off(node_index);
                }
            }
            Event::PowerOn(node_index) => self.power_on(node_index),
            Event::DaemonUp { node_index, daemon_epoch } => {
                self.daemon_up(node_index, daemon_epoch)
            }
            Event::LeaseEnd { node_index, boot_count } => self.expire_lease(node_index, boot_count),
            Event::Move { node_index, partition } => self.move_to(node_index, partition),
            Event::Elect => return self.elect(),
            Event::Resign(term) => self.resign(term),
            Event::Commit(ticket) => return self.commit_or_drop(ticket),
            Event::Apply(node_index) => return self.run_follower(node_index),
            Event::RunLeader(term) => return self.run_leader(term),
            Event::Dispatch { term, node_index } => self.dispatch(term, node_index),
            Event::Connect(node_index) => self.connect(node_index),
            Event::Assigned { node_index, session, assignment, is_duplicate } => {
                return self.receive_assignment(node_index, session, &assignment, is_duplicate);
            }
            Event::Reported { node_index, node, term, session, reports } => {
                self.receive_reports(node_index, node, (term, session), reports);
            }
            Event::Acknowledged { node_index, session, states } => {
                let agent = &self.nodes[node_index].agent;
                if agent.session.is_some_and(|current| current.number == session) {
                    self.nodes[node_index].acknowledge(&states);
                    self.wake_agent(node_index, 5);
                }
            }
            Event::Round(node_index) => self.round(node_index),
            Event::ReconcileDisk(node_index) => return self.reconcile_disk(node_index),
            Event::Deliver { nodes, started, stored } => self.deliver(nodes, started, *stored),
            Event::Fail(node_index) => self.fail(node_index),
            Event::Effect { node_index, boot_count, daemon_epoch, task, effect } => {
                return self.finish(node_index, (boot_count, daemon_epoch), task, effect);
            }
        }
        Ok(())
    }

    /// Wakes a node's agent within the given number of milliseconds.
    pub(super) fn wake_agent(&mut self, node_index: NodeIndex, within: u64) {
        let at = self.now + self.random.between(1, within);
        let node = &mut self.nodes[node_index];
        if node.is_up && node.wake_at.is_none_or(|planned| at < planned) {
            node.wake_at = Some(at);
            self.schedule(at, Event::Round(node_index));
        }
    }

    fn round(&mut self, node_index: NodeIndex) {
        if self.nodes[node_index].wake_at != Some(self.now) || !self.nodes[node_index].is_up {
            return;
        }
        self.nodes[node_index].wake_at = None;
        self.nodes[node_index].agent.confirmed_at = self.confirmed_at(node_index);
        let node = &mut self.nodes[node_index];
        let behaviours = Behaviours { behaviours: &self.behaviours, is_healing: self.is_healing };
        let Round { reports, effects, wake_at } =
            node.round(self.now, &mut self.random, behaviours);
        let (boot_count, daemon_epoch) = (node.boot_count, node.daemon_epoch);
        for (at, task, effect) in effects {
            self.schedule(at, Event::Effect { node_index, boot_count, daemon_epoch, task, effect });
        }
        let confirmed_at = self.nodes[node_index].agent.confirmed_at;
        let is_cut_off = confirmed_at.is_none_or(|at| self.now >= at + CUT_OFF_AFTER);
        // A partitioned agent wakes on the next heartbeat response.
        let response_at =
            (is_cut_off && self.has_live_session(node_index)).then_some(self.now + 200);
        if let Some(wake_at) = [wake_at, response_at].into_iter().flatten().min() {
            // The agent's timers have a few milliseconds of jitter.
            let at = wake_at.max(self.now + 1) + self.random.between(0, 10);
            self.nodes[node_index].wake_at = Some(at);
            self.schedule(at, Event::Round(node_index));
        }
        self.report(node_index, reports);
    }

    fn finish(
        &mut self,
        node_index: NodeIndex,
        (boot_count, daemon_epoch): (u64, u64),
        task: TaskId,
        effect: Effect,
    ) -> CheckResult {
        let node = &mut self.nodes[node_index];
        let is_from_supervisor = !matches!(effect, Effect::Prepared { .. } | Effect::Removed);
        if node.boot_count != boot_count
            || (!is_from_supervisor && node.daemon_epoch != daemon_epoch)
        {
            return Ok(());
        }
        if self.is_healing && matches!(effect, Effect::Crashed { .. }) {
            return Ok(());
        }
        node.finish(task, effect, self.now);
        if node.is_live(task) && matches!(effect, Effect::Started { .. }) {
            self.schedule_exit(node_index, task);
            self.checkers.check_start(&self.nodes, node_index, task)?;
            if self.options.tracks_volumes {
                self.checkers.history.access(&mut self.nodes[node_index], task)?;
            }
        }
        self.wake_agent(node_index, 10);
        Ok(())
    }

    /// The current behaviour of a service's containers.
    pub(super) fn behaviour(&self, service: ServiceId) -> Behaviour {
        Behaviours { behaviours: &self.behaviours, is_healing: self.is_healing }.of(service)
    }

    /// Schedules a started container's crash or completion, if any.
    fn schedule_exit(&mut self, node_index: NodeIndex, task: TaskId) {
        let node = &self.nodes[node_index];
        let (boot_count, daemon_epoch) = (node.boot_count, node.daemon_epoch);
        let container = &node.containers[&task];
        let behaviour = self.behaviour(container.service);
        let end = |world: &mut Self, mean: u64, effect| {
            let at = world.now + world.random.wait(mean);
            world
                .schedule(at, Event::Effect { node_index, boot_count, daemon_epoch, task, effect });
        };
        if let Some(mean) = behaviour.crashes_after {
            let exit_code = self.random.pick(&[0, 1, 2, 139]);
            end(self, mean, Effect::Crashed { exit_code });
        }
        if let Some(mean) = behaviour.finishes_after {
            end(self, mean, Effect::Ended { exit_code: 0 });
        }
    }

    pub(super) fn index_of(&self, node: NodeId) -> Option<NodeIndex> {
        self.nodes.iter().position(|member| member.id == node)
    }

    /// The leader that a quorum follows, if there is one, and its state.
    pub(super) fn leader(&self) -> Option<(u64, NodeIndex, &ClusterState)> {
        let (term, leadership) = self.consensus.leaderships.last_key_value()?;
        let node_index = leadership.node_index;
        if *term != self.consensus.term || !self.has_quorum(node_index) {
            return None;
        }
        Some((*term, node_index, &self.nodes[node_index].replica.as_ref()?.state))
    }

    /// Whether a node can reach a majority of the voters.
    pub(super) fn has_quorum(&self, node_index: NodeIndex) -> bool {
        let (voters, node) = (&self.consensus.voters, &self.nodes[node_index]);
        let reachable =
            self.nodes.iter().filter(|it| it.can_reach(node) && voters.contains(&it.id));
        voters.contains(&node.id) && reachable.count() * 2 > voters.len()
    }

    pub(super) fn trace(&self, text: impl FnOnce() -> String) {
        if self.options.is_traced {
            eprintln!("{:>10.3} {}", self.now as f64 / 1_000.0, text());
        }
    }

    fn trace_event(&self, event: &Event) {
        match event {
            Event::Round(_)
            | Event::ReconcileDisk(_)
            | Event::RunLeader(_)
            | Event::Apply(_)
            | Event::Commit(_) => {}
            Event::Dispatch { .. } | Event::Acknowledged { .. } | Event::Connect(_) => {}
            Event::Assigned { node_index, assignment, .. } => self.trace(|| {
                format!(
                    "node {node_index}: assigned {:?}, {} tasks",
                    assignment.generation,
                    assignment.tasks.len()
                )
            }),
            Event::Reported { node_index, reports, .. } => self.trace(|| {
                let states: Vec<_> =
                    reports.iter().map(|report| (report.id, report.status.state)).collect();
                format!("node {node_index}: reports {states:?}")
            }),
            other => self.trace(|| format!("{other:?}")),
        }
    }

    /// Whether no container started or exited recently, so that the leader's view is current.
    pub(super) fn is_quiescent(&self) -> bool {
        let cutoff = self.now.saturating_sub(5_000);
        let mut containers = self.nodes.iter().flat_map(|node| node.containers.values());
        containers.all(|container| match container.process {
            Process::Starting { .. } => false,
            Process::Live { since } => since < cutoff,
            Process::Ended { at, .. } => at < cutoff,
        })
    }

    /// The live containers on all nodes.
    pub(super) fn live_containers(&self) -> impl Iterator<Item = (NodeIndex, TaskId)> {
        self.nodes.iter().enumerate().flat_map(|(node_index, node)| {
            let live = |process| matches!(process, Process::Live { .. });
            let containers = node.containers.iter();
            containers.filter(move |it| live(it.1.process)).map(move |(id, _)| (node_index, *id))
        })
    }
}

/// The most up-to-date replica.
pub(super) fn newest_state(nodes: &[SimulatedNode]) -> &ClusterState {
    let replicas = nodes.iter().filter_map(|node| node.replica.as_ref());
    let newest = replicas.max_by_key(|replica| replica.state.version());
    &newest.expect("at least one voter exists").state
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
        partition: 0,
        boot_count: 0,
        daemon_epoch: 0,
        agent: Agent::default(),
        disk: Disk::default(),
        record: Default::default(),
        containers: BTreeMap::new(),
        leased_at: None,
        replica: None,
        wake_at: None,
    }
}
