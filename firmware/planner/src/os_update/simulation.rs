//! Runs the driver against the real state machine and scheduler, with nodes that reboot and leaders
//! that are lost at every point of the driver's loop.

use std::collections::BTreeMap;

use bramble_cluster::{
    Availability, ClusterSpec, Command, DRAINED_LABEL, Entry, NodeSpec, NodeState,
    OsRolloutCommand, Role, Version,
};
use proptest::prelude::{Just, Strategy, prop, prop_oneof, proptest};

use super::*;
use crate::world::{World, id, spec};

const NEW: &str = "0.2.0";
/// The ticks that a node is unreachable, and then on trial.
const BOOT_TICKS: usize = 3;

/// An event during one tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Nothing,
    /// The leader is lost, and its command never arrives.
    LoseBeforeCommit,
    /// The leader is lost, and its command arrives after the next leader's.
    LoseAndDelay,
    /// The leader is lost after the commit, before it requests a reboot.
    LoseAfterCommit,
    LoseAfterReboot,
    /// A node is unreachable for a few ticks.
    Outage(u128),
    Hold(bool),
    Cancel,
}

const LOSSES: [Event; 4] =
    [Event::LoseBeforeCommit, Event::LoseAndDelay, Event::LoseAfterCommit, Event::LoseAfterReboot];

#[derive(Default)]
struct Machine {
    system: System,
    unreachable_ticks: usize,
    trial_ticks: usize,
}

struct Simulation {
    world: World,
    machines: BTreeMap<u128, Machine>,
    specs: Vec<NodeSpec>,
    driver: Driver,
    delayed: Option<OsRolloutCommand>,
    rolls_back: Option<u128>,
    refuses_reboot: bool,
    reboots: Vec<u128>,
}

impl Simulation {
    /// With more than three nodes, `pi-2` is paused and `pi-3` is drained.
    fn new(count: u128, rolls_back: Option<u128>) -> Self {
        let mut world = World::new(count);
        world.create(spec("web", 4));
        world.converge();
        if count > 3 {
            world.change_node(2, |spec| spec.availability = Availability::Pause);
            world.drain(3);
        }
        let (target, nodes) = (NEW.to_owned(), (1..=count).map(id).collect());
        world.apply(vec![Command::OsRollout(OsRolloutCommand::Start { target, nodes })]);
        let system = System { staged: Some(NEW.to_owned()), ..System::default() };
        let machine = |number| (number, Machine { system: system.clone(), ..Machine::default() });
        Self {
            specs: world.state.nodes().values().map(|node| node.spec.clone()).collect(),
            world,
            machines: (1..=count).map(machine).collect(),
            driver: Driver::default(),
            delayed: None,
            rolls_back,
            refuses_reboot: false,
            reboots: Vec::new(),
        }
    }

    fn rollout(&self) -> &OsRollout {
        self.world.state.os_rollout().unwrap()
    }

    fn apply(&mut self, command: OsRolloutCommand) -> bool {
        let entry = Entry { at: self.world.now, commands: vec![Command::OsRollout(command)] };
        self.world.state.apply(&entry)[0].is_ok()
    }

    fn observe(&self) -> Vec<Node> {
        let nodes = self.machines.iter().map(|(number, machine)| {
            let node = self.world.state.node(id(*number)).unwrap();
            let is_leader = node.id == self.world.sessions.leader;
            Node {
                id: node.id,
                name: node.description.hostname.clone(),
                is_ready: node.status.state == NodeState::Ready,
                is_voter: node.role == Role::Manager,
                is_leader,
                is_driver: is_leader,
                is_paused: node.spec.availability == Availability::Pause,
                has_drained_label: node.spec.labels.contains_key(DRAINED_LABEL),
                has_tasks: self.world.state.running_on(node.id) > 0,
                degraded_volume: None,
                conflict: None,
                system: (machine.unreachable_ticks == 0).then(|| machine.system.clone()),
                unchanged_for: Duration::ZERO,
            }
        });
        nodes.collect()
    }

    /// Replaces the leader with the next reachable voter. Returns whether there is a quorum.
    fn elect(&mut self) -> bool {
        self.driver = Driver::default();
        let voters: Vec<Node> = self.observe().into_iter().filter(|node| node.is_voter).collect();
        let reachable = || voters.iter().filter(|it| it.system.is_some()).map(|it| it.id);
        if reachable().count() <= voters.len() / 2 {
            return false;
        }
        let next = reachable().find(|node| *node > self.world.sessions.leader);
        self.world.sessions.leader = next.or_else(|| reachable().next()).unwrap();
        true
    }

    fn disconnect(&mut self, number: u128) {
        self.machines.get_mut(&number).unwrap().unreachable_ticks = BOOT_TICKS;
        self.world.fail_node(number);
    }

    fn reboot(&mut self, node: NodeId) {
        let nodes = self.observe();
        let drained = nodes.iter().find(|it| it.id == node).unwrap();
        assert!(nodes.len() == 1 || !drained.has_tasks, "it runs tasks");
        let is_stable = |it: &Node| it.system.as_ref().is_some_and(|system| !system.is_trial);
        assert!(nodes.iter().all(is_stable), "another node is unreachable or on trial");
        if self.refuses_reboot {
            return self.driver.reboot_failed(node, "unsupported");
        }
        let number = *self.machines.keys().find(|number| id(**number) == node).unwrap();
        assert!(!self.reboots.contains(&number), "it reboots twice");
        assert!(!self.reboots.iter().any(|it| Some(*it) == self.rolls_back), "after a rollback");
        self.reboots.push(number);
        self.disconnect(number);
        let machine = self.machines.get_mut(&number).unwrap();
        (machine.system.is_trial, machine.trial_ticks) = (true, BOOT_TICKS);
    }

    fn run_machines(&mut self) {
        self.world.advance_clock(Driver::INTERVAL);
        for (number, machine) in &mut self.machines {
            if machine.unreachable_ticks > 0 {
                machine.unreachable_ticks -= 1;
                continue;
            }
            self.world.record_heartbeat(*number);
            machine.trial_ticks = machine.trial_ticks.saturating_sub(1);
            if machine.system.is_trial && machine.trial_ticks == 0 {
                machine.system = System::default();
                if self.rolls_back == Some(*number) {
                    machine.system.failure = Some((NEW.to_owned(), "it hung".to_owned()));
                } else {
                    machine.system.version = NEW.to_owned();
                }
                // A node activates itself after its trial, but may lose the race with the driver.
                if number % 2 == 0 {
                    self.world.apply(vec![Command::ActivateAfterUpdate { id: id(*number) }]);
                }
            }
        }
    }

    fn tick(&mut self, event: Event) {
        let settings = self.world.state.cluster().unwrap().spec.clone();
        let mut is_held = settings.holds_updates;
        match event {
            Event::Outage(number) if self.machines.contains_key(&number) => self.disconnect(number),
            Event::Cancel => assert!(self.apply(OsRolloutCommand::Cancel)),
            Event::Hold(holds_updates) => {
                let spec = ClusterSpec { holds_updates, ..settings };
                self.world.apply(vec![Command::UpdateCluster { version: Version(0), spec }]);
                is_held = holds_updates;
            }
            _ => {}
        }
        self.run_machines();
        if self.observe().iter().any(|it| it.is_leader && it.system.is_none()) && !self.elect() {
            return;
        }
        self.world.converge();
        let (rollout, delayed) = (self.rollout().clone(), self.delayed.take());
        if let Some((command, reboot)) =
            self.driver.poll(&rollout, self.observe(), is_held, self.world.now)
        {
            if matches!(command, OsRolloutCommand::Step { step: OsStep::Drain { .. }, .. }) {
                assert!(!is_held && rollout.state == OsRolloutState::Running);
            }
            match event {
                Event::LoseBeforeCommit => {}
                Event::LoseAndDelay => self.delayed = Some(command),
                _ => {
                    assert!(self.apply(command));
                    if let Some(node) = reboot.filter(|_| event != Event::LoseAfterCommit) {
                        self.reboot(node);
                    }
                }
            }
        }
        if let Some(command) = delayed {
            self.apply(command);
        }
        if LOSSES.contains(&event) {
            self.elect();
        }
    }

    /// Runs the rollout to its end, and returns the number of ticks.
    fn run(&mut self, events: impl IntoIterator<Item = Event>) -> usize {
        let healing = std::iter::repeat_n(Event::Hold(false), 200);
        let ticks = events.into_iter().chain(healing).position(|event| {
            self.tick(event);
            !self.rollout().state.is_active()
        });
        let specs = self.world.state.nodes().values().map(|node| &node.spec);
        assert!(specs.eq(&self.specs), "an availability was not restored: {:?}", self.rollout());
        assert!(self.machines.values().all(|machine| !machine.system.is_trial));
        ticks.expect("the rollout ends") + 1
    }

    fn assert_outcome(&self) {
        let rollout = self.rollout();
        match self.rolls_back {
            Some(number) => {
                assert_eq!(
                    rollout.message(),
                    format!("pi-{number} rolled back from {NEW}: it hung")
                );
                assert_eq!(rollout.state, OsRolloutState::Stopped);
            }
            None => {
                assert_eq!(rollout.state, OsRolloutState::Finished, "{rollout:?}");
                assert_eq!(self.reboots.len(), self.machines.len());
            }
        }
    }
}

#[test]
fn workers_are_updated_first_and_the_leader_last() {
    let mut simulation = Simulation::new(4, None);
    let worker = simulation.observe().iter().position(|node| !node.is_voter).unwrap();
    simulation.run([]);
    let order = &simulation.reboots;
    assert_eq!((order[0], order[3]), (u128::try_from(worker).unwrap() + 1, 1));
}

#[test]
fn the_leader_can_be_lost_at_every_step() {
    for (count, rolls_back) in [(1, None), (2, None), (2, Some(1)), (4, None), (4, Some(2))] {
        for tick in 0..Simulation::new(count, rolls_back).run([]) {
            for loss in LOSSES {
                let mut simulation = Simulation::new(count, rolls_back);
                simulation.run(std::iter::repeat_n(Event::Nothing, tick).chain([loss]));
                simulation.assert_outcome();
            }
        }
    }
}

#[test]
fn a_cancellation_at_any_step_reboots_no_further_node() {
    for tick in 0..Simulation::new(4, None).run([]) {
        let mut simulation = Simulation::new(4, None);
        (0..tick).for_each(|_| simulation.tick(Event::Nothing));
        let reboots = simulation.reboots.clone();
        simulation.run([Event::Cancel]);
        assert_eq!(simulation.rollout().state, OsRolloutState::Cancelled);
        assert_eq!(simulation.reboots, reboots);
    }
}

#[test]
fn a_node_that_refuses_to_reboot_is_restored_and_stops_the_rollout() {
    let mut simulation = Simulation { refuses_reboot: true, ..Simulation::new(2, None) };
    simulation.run([]);
    let rollout = simulation.rollout();
    assert_eq!(rollout.message(), "failed to reboot pi-2 into the new OS: unsupported");
    assert_eq!(rollout.state, OsRolloutState::Stopped);
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => Just(Event::Nothing),
        6 => prop::sample::select(&LOSSES[..]),
        1 => (1_u128..7).prop_map(Event::Outage),
        1 => prop::bool::ANY.prop_map(Event::Hold),
    ]
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(64))]

    #[test]
    fn random_faults_do_not_change_the_outcome(
        count in 1_u128..7,
        rolls_back in prop::option::of(1_u128..7),
        events in prop::collection::vec(event(), 0..80),
    ) {
        let mut simulation = Simulation::new(count, rolls_back.filter(|number| *number <= count));
        simulation.run(events);
        simulation.assert_outcome();
    }
}
