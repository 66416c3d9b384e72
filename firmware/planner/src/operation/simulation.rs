//! Restores an application on two nodes with every fault at every step, and with seeded pairs of
//! faults. The planners and `apply` are the real ones; disks and jobs are simulated.

mod rollback;
mod update;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{
    BACKUP_RESTORE_LABEL, Command, Entry, Labels, Mount, MountKind, NodeId, OperationId,
    STACK_LABEL, ServiceId, ServiceSpec, Slot, StackDeployment, VolumeCommand, VolumeCopy,
    VolumeId, VolumeReport,
    format::SchemaCapabilities,
    operation::{
        Operation, OperationCommand, OperationStep, PartAction, Phase, Restore, RestoreSource,
    },
    snapshot,
};

use super::{Next, RestorePlanner, VolumeToRestore, after_failure, next_step};
use crate::world::{World, admission, id, spec};

const ID: OperationId = OperationId::from_random(1);
/// Each service with its volume and that volume's node.
const LAYOUT: [(&str, &str, u128); 2] = [("db", "rows", 2), ("app", "files", 3)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The step is carried out but not recorded. The old leader keeps repeating its job.
    LeaderCrashes,
    FailsBeforeEffect,
    FailsAfterEffect,
    /// The node goes down after the step's effect, for this many seconds.
    Outage(u128, u64),
    Removal(u128),
    Cancel,
}

const FAULTS: [Fault; 8] = [
    Fault::LeaderCrashes,
    Fault::FailsBeforeEffect,
    Fault::FailsAfterEffect,
    Fault::Outage(2, 10),
    Fault::Outage(2, 100),
    Fault::Outage(3, 100),
    Fault::Removal(3),
    Fault::Cancel,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Data {
    Old,
    UnloadedDump,
    Restored,
}

#[derive(Debug)]
struct Staging {
    data: Option<Data>,
    is_switched: bool,
    is_undone: bool,
}

struct Simulation {
    world: World,
    disks: BTreeMap<(NodeId, String), Data>,
    staged: BTreeMap<usize, Staging>,
    late_jobs: Vec<(usize, PartAction)>,
    /// The seconds until each node returns.
    down: BTreeMap<u128, u64>,
    has_served_restored: bool,
}

fn service(name: &str, volume: Option<&str>) -> ServiceSpec {
    let mut service = spec(name, 1);
    service.labels = [(STACK_LABEL, "shop"), (BACKUP_RESTORE_LABEL, "load")]
        .map(|(key, value)| (key.into(), value.into()))
        .into();
    Arc::make_mut(&mut service.task).container.mounts.extend(volume.map(|name| {
        let (labels, options) = (Labels::new(), Labels::new());
        let kind = MountKind::Volume { name: name.to_owned(), labels, no_copy: false, options };
        Mount { kind, target: "/data".to_owned(), is_read_only: false }
    }));
    service
}

fn copy(node: NodeId, name: &str) -> VolumeCopy {
    VolumeCopy {
        id: VolumeId::derive(node, name, u64::MAX),
        name: name.to_owned(),
        ..VolumeCopy::default()
    }
}

impl Simulation {
    fn deployed() -> Self {
        let mut world = World::new(3);
        for mut node in (1..=3).map(admission) {
            node.description.capabilities = SchemaCapabilities::own().clone();
            world.apply(vec![Command::AdmitNode(Box::new(node))]);
        }
        let disks = LAYOUT.map(|(_, name, node)| ((id(node), name.to_owned()), Data::Old)).into();
        let (staged, late_jobs, down) = Default::default();
        let mut this = Self { world, disks, staged, late_jobs, down, has_served_restored: false };
        for (name, volume, _) in LAYOUT {
            this.world.create(service(name, Some(volume)));
        }
        (0..3).for_each(|_| this.advance_clock(2));
        this
    }

    /// With `is_lost`, the database's node is down when the restore starts.
    fn start(is_lost: bool) -> Self {
        let mut this = Self::deployed();
        if is_lost {
            this.take_down(2, u64::MAX);
        }
        let state = &this.world.state;
        let services = vec![(ServiceId::from_random(1), service("worker", None))];
        let deployment = StackDeployment {
            name: "shop".to_owned(),
            planned_at: state.version(),
            services,
            ..Default::default()
        };
        let requested = LAYOUT.map(|(_, name, _)| VolumeToRestore {
            name: name.to_owned(),
            source: RestoreSource::Uploaded { is_dump: name == "rows" },
            ..VolumeToRestore::default()
        });
        let work = Restore {
            deployment: Some(Box::new(deployment)),
            may_stop: true,
            ..Restore::default()
        };
        let operation = Operation {
            id: ID,
            batch: ID,
            ..RestorePlanner::new(state, None).plan(&requested, work).unwrap()
        };
        this.world.apply(vec![Command::Operation(OperationCommand::Start(vec![operation]))]);
        this
    }

    fn operation(&self) -> Operation {
        self.world.state.operation(ID).unwrap().clone()
    }

    fn take_down(&mut self, node: u128, seconds: u64) {
        if self.world.state.member(id(node)).is_some() {
            self.down.insert(node, seconds);
            self.world.fail_node(node);
            self.world.run_for(Duration::from_secs(3));
        }
    }

    /// Time passes, the nodes report their disks, and tasks start and stop.
    fn advance_clock(&mut self, seconds: u64) {
        self.world.advance_clock(Duration::from_secs(seconds));
        self.down.values_mut().for_each(|left| *left = left.saturating_sub(seconds));
        self.down.retain(|_, left| *left > 0);
        for number in (1..=3).filter(|number| !self.down.contains_key(number)) {
            self.world.record_heartbeat(number);
            let (node, seen) = (id(number), self.world.state.version());
            let copies = self
                .disks
                .keys()
                .filter(|key| key.0 == node)
                .map(|key| copy(node, &key.1))
                .collect();
            self.world.apply(vec![Command::Volume(VolumeCommand::Report(VolumeReport {
                node,
                seen,
                copies,
                failures: [].into(),
            }))]);
        }
        self.world.converge();
    }

    /// Simulates a node's job, and returns whether it succeeded.
    fn do_job(&mut self, index: usize, action: PartAction) -> bool {
        let part = self.operation().parts()[index].clone();
        match (action, self.staged.get_mut(&index)) {
            (PartAction::Stage, None) => {
                let data =
                    Some(if part.source.is_dump() { Data::UnloadedDump } else { Data::Restored });
                self.staged.insert(index, Staging { data, is_switched: false, is_undone: false });
            }
            (PartAction::Clean, _) => drop(self.staged.remove(&index)),
            (_, None) | (PartAction::Switch, Some(Staging { is_undone: true, .. })) => {
                return false;
            }
            (PartAction::Load, Some(Staging { data: Some(data @ Data::UnloadedDump), .. })) => {
                *data = Data::Restored
            }
            (PartAction::Switch | PartAction::Undo, Some(staging)) => {
                staging.is_undone |= action == PartAction::Undo;
                if staging.is_switched == staging.is_undone {
                    let key = (part.node, part.name);
                    let displaced = self.disks.remove(&key);
                    self.disks.extend(staging.data.map(|data| (key, data)));
                    (staging.data, staging.is_switched) = (displaced, !staging.is_switched);
                    assert!(!self.is_serving(), "data was exchanged under a running task");
                }
            }
            _ => {}
        }
        true
    }

    fn is_serving(&self) -> bool {
        let mut tasks = self.world.state.tasks().values().filter(|task| task.is_alive());
        tasks.any(|task| task.node.is_some_and(|node| !self.down.contains_key(&node.bits())))
    }

    /// The data that the services are bound to, on members.
    fn visible(&self) -> BTreeSet<Data> {
        let state = &self.world.state;
        let bound = LAYOUT.map(|(service, name, _)| {
            state.volumes().bound(name, service, Slot::Replica(1)).unwrap()
        });
        let kept = bound.into_iter().filter(|volume| state.member(volume.node).is_some());
        kept.map(|volume| self.disks[&(volume.node, volume.copy.name.clone())]).collect()
    }

    fn step(&mut self, fault: Option<Fault>) {
        let operation = self.operation();
        let outcome = match next_step(&self.world.state, &operation, self.world.now) {
            Next::Record(step, notes) => Some((step, notes)),
            Next::Job { part, node, action } if !self.down.contains_key(&node.bits()) => {
                let is_refused =
                    fault == Some(Fault::FailsBeforeEffect) && action != PartAction::Clean;
                let is_done = !is_refused
                    && self.do_job(part, action)
                    && fault != Some(Fault::FailsAfterEffect);
                if fault == Some(Fault::LeaderCrashes) && action != PartAction::Stage {
                    self.late_jobs.push((part, action));
                }
                let name = operation.parts()[part].name.clone();
                let copy = self
                    .disks
                    .contains_key(&(node, name.clone()))
                    .then(|| Box::new(copy(node, &name)));
                match is_done {
                    true => Some((OperationStep::Done { part, action, copy }, Vec::new())),
                    false => after_failure(&operation, (part, action), "injected", false),
                }
            }
            _ => {
                self.advance_clock(10);
                None
            }
        };
        self.conclude(&operation, outcome, fault);
        for (part, action) in self.late_jobs.clone() {
            self.do_job(part, action);
        }
        // Tasks stop only while the operation waits, but start at the first chance.
        if self.operation().phase != Phase::Stopping {
            self.advance_clock(0);
        }
        if self.is_serving() {
            assert_eq!(self.visible().len().max(1), 1, "the application runs on mixed data");
            self.has_served_restored |= self.visible().contains(&Data::Restored);
        }
    }

    /// Records the outcome of a step, unless the fault prevents that.
    fn conclude(
        &mut self,
        operation: &Operation,
        outcome: Option<(OperationStep, Vec<String>)>,
        fault: Option<Fault>,
    ) {
        match fault {
            Some(Fault::LeaderCrashes) => {
                self.world.state = snapshot::decode(&snapshot::encode(&self.world.state)).unwrap()
            }
            Some(Fault::Outage(node, seconds)) => {
                self.take_down(node, seconds);
                self.advance_clock(10);
            }
            Some(Fault::Removal(node)) => {
                self.take_down(node, u64::MAX);
                let removal = Command::RemoveNode { id: id(node), is_forced: true };
                if !self.propose(removal) && self.world.state.member(id(node)).is_some() {
                    // The quorum needs the node, so it has to return.
                    self.down.insert(node, 100);
                }
            }
            _ => {
                if fault == Some(Fault::Cancel) {
                    self.propose(Command::Operation(OperationCommand::Cancel {
                        batch: ID,
                        is_forced: false,
                    }));
                }
                if let Some((step, notes)) = outcome {
                    self.propose(Command::Operation(OperationCommand::Step {
                        id: ID,
                        version: operation.version,
                        step,
                        notes,
                    }));
                }
            }
        }
    }

    fn propose(&mut self, command: Command) -> bool {
        self.world.state.apply(&Entry { at: self.world.now, commands: vec![command] })[0].is_ok()
    }
}

/// Runs a restore to its end. Returns the number of steps, and the phases if it failed.
fn run(is_lost: bool, faults: &[(usize, Fault)]) -> (usize, Option<Vec<Phase>>) {
    println!("lost: {is_lost}, faults: {faults:?}");
    let (mut simulation, mut phases) = (Simulation::start(is_lost), Vec::new());
    while !simulation.operation().is_settled() {
        assert!(phases.len() < 200, "it does not end: {:?}", simulation.operation());
        simulation.step(faults.iter().find(|(at, _)| *at == phases.len()).map(|(_, fault)| *fault));
        phases.push(simulation.operation().phase);
    }
    (0..3).for_each(|_| simulation.advance_clock(50));
    let (operation, state) = (simulation.operation(), &simulation.world.state);
    let has_succeeded = operation.error.is_none();
    let expected = if has_succeeded { Data::Restored } else { Data::Old };
    assert!(simulation.visible().iter().all(|data| *data == expected), "{operation:?}");
    assert!(has_succeeded || !simulation.has_served_restored, "an undo discarded writes");
    assert_eq!(state.service_by_name("worker").is_some(), has_succeeded);
    assert!(
        simulation
            .staged
            .keys()
            .all(|index| state.member(operation.parts()[*index].node).is_none())
    );
    for service in state.services().values() {
        let is_blocked = state
            .slot_volume(service, Slot::Replica(1))
            .is_some_and(|volume| state.volume_outage(volume).is_some());
        assert!(
            !service.is_held && (is_blocked || state.replicas(service).running == 1),
            "{service:?}"
        );
    }
    (phases.len(), (!has_succeeded).then_some(phases))
}

#[test]
fn a_restore_finishes_or_is_undone_after_any_fault_at_any_step() {
    for is_lost in [false, true] {
        let ((steps, failure), mut undos) = (run(is_lost, &[]), 0);
        assert_eq!(failure, None);
        for fault in (0..steps).flat_map(|at| FAULTS.map(|fault| (at, fault))) {
            let (_, failure) = run(is_lost, &[fault]);
            assert!(failure.is_none() || fault.1 != Fault::LeaderCrashes, "a new leader continues");
            undos += usize::from(failure.is_some_and(|phases| phases.contains(&Phase::Undoing)));
        }
        assert!(undos >= 5, "only {undos} faults led to an undo");
    }
}

proptest::proptest! {
    #[test]
    fn an_undo_survives_further_faults(is_lost: bool, at in 6..14_usize, gap in 1..5_usize, kinds: [usize; 3]) {
        let fault = |index: usize| (at + index * gap, FAULTS[kinds[index] % FAULTS.len()]);
        run(is_lost, &[0, 1, 2].map(fault));
    }
}

#[test]
fn the_application_is_locked_until_the_outcome_is_final() {
    let mut simulation = Simulation::start(false);
    let volume = copy(id(2), "rows").id;
    let commands = [
        Command::SetStackStopped { name: "shop".to_owned(), is_stopped: true },
        Command::RemoveService { id: simulation.world.state.service_by_name("app").unwrap().id },
        Command::CreateService {
            id: ServiceId::from_random(2),
            spec: Box::new(ServiceSpec {
                labels: Labels::new(),
                ..service("other", Some("files"))
            }),
        },
        Command::Volume(VolumeCommand::StartMigration { ids: [volume].into(), to: id(1) }),
    ];
    while simulation.operation().is_locking() {
        let other = OperationId::from_random(2);
        let second = OperationCommand::Start(vec![Operation {
            id: other,
            batch: other,
            ..simulation.operation()
        }]);
        for command in commands.iter().chain([&Command::Operation(second)]) {
            assert!(!simulation.propose(command.clone()), "{command:?}");
        }
        simulation.step(None);
    }
    for command in commands {
        assert!(simulation.propose(command.clone()), "{command:?}");
    }
}
