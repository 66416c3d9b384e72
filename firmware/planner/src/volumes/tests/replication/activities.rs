//! Pairs of activities on one volume. The results are judged without the conflict table.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{
    BackupPolicy, ClusterState, Command, DRAINED_LABEL, DesiredState, Entry, MigrationPhase,
    NodeId, OperationId, OsRolloutCommand, OsRolloutState, OsStep, Outcome, ProtectionCommand,
    ReplicationCommand, STACK_LABEL, ServiceId, ServiceSpec, StackDeployment, StackPolicy, Version,
    Volume, VolumeCommand, VolumeCopy, VolumeReport,
    operation::{
        Operation, OperationCommand, OperationStep, Restore, RestorePart, RestoreSource, Rollback,
        Update, Work,
    },
};

use super::{Site, node_step, requesting, with};
use crate::{
    assignment,
    backup::{is_readable, stack_group},
    operation::{self, Next},
    os_update,
    world::{MIB, id},
};

const STACK: &str = "shop";
const VOLUME: &str = "rows";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Restore,
    Update,
    Move,
    Replicate,
    Protect,
    Unreplicate,
    Grow,
    Backup,
    Rollout,
}

/// A stack whose volume starts on node 2. Moves go to node 3, and rollouts update node 2.
struct Run {
    site: Site,
    service: ServiceId,
    has_rebooted: bool,
    is_backup_due: bool,
}

fn in_stack(mut spec: ServiceSpec) -> ServiceSpec {
    spec.labels.insert(STACK_LABEL.to_owned(), STACK.to_owned());
    spec
}

impl Run {
    fn new(is_replicated: bool) -> Self {
        let mut site = Site::capable();
        site.put(2, VOLUME);
        let service = site.deploy(in_stack(with("db", 1, &[VOLUME])));
        let mut run = Self { site, service, has_rebooted: false, is_backup_due: false };
        if is_replicated {
            assert!(run.start(Request::Replicate));
            run.site.run();
            run.site.replicate();
        }
        run
    }

    fn state(&self) -> &ClusterState {
        &self.site.world.state
    }

    fn volume(&self) -> &Volume {
        self.site.named(VOLUME)
    }

    fn propose(&mut self, command: Command) -> Outcome {
        let entry = Entry { at: self.site.world.now, commands: vec![command] };
        self.site.world.state.apply(&entry).remove(0)
    }

    /// Returns whether the request was accepted.
    fn start(&mut self, request: Request) -> bool {
        let volume = self.volume().copy.id;
        let enable = |size| ReplicationCommand::Enable { id: volume, version: Version(0), size };
        let command = match request {
            Request::Restore => self.operation(None),
            Request::Update => self.operation(Some(with("db", 1, &[VOLUME]))),
            Request::Move => {
                Command::Volume(VolumeCommand::StartMigration { ids: [volume].into(), to: id(3) })
            }
            Request::Replicate => enable(64 * MIB).into(),
            Request::Grow => enable(128 * MIB).into(),
            Request::Unreplicate => ReplicationCommand::Disable { id: volume }.into(),
            Request::Protect => {
                let backup = BackupPolicy { schedule: "@daily".to_owned(), ..Default::default() };
                Command::Protection(ProtectionCommand::Protect {
                    stack: STACK.to_owned(),
                    policy: Box::new(StackPolicy {
                        replicates: true,
                        backup,
                        ..Default::default()
                    }),
                    inputs: [].into(),
                })
            }
            Request::Rollout => Command::OsRollout(OsRolloutCommand::Start {
                target: "new".to_owned(),
                nodes: [id(2)].into(),
            }),
            Request::Backup => {
                self.is_backup_due = true;
                self.step_backup();
                return true;
            }
        };
        self.propose(command).is_ok()
    }

    /// The start of an update to `spec`, or of a restore.
    fn operation(&self, spec: Option<ServiceSpec>) -> Command {
        let batch = OperationId::from_random(self.state().version().0.into());
        let mut part = RestorePart {
            name: VOLUME.to_owned(),
            node: self.volume().node,
            existing: Some(self.volume().copy.id),
            source: RestoreSource::Uploaded { is_dump: false },
            ..Default::default()
        };
        let work = match spec {
            None => Work::Restore(Restore { parts: vec![part], ..Default::default() }),
            Some(spec) => {
                part.source = RestoreSource::Checkpoint(BTreeSet::new());
                let deployment = Some(Box::new(StackDeployment {
                    name: STACK.to_owned(),
                    planned_at: self.state().version(),
                    services: vec![(self.service, in_stack(spec))],
                    ..Default::default()
                }));
                let change = Rollback { stack: STACK.to_owned(), deployment, ..Default::default() };
                let parts = vec![part];
                Work::Update(Box::new(Update {
                    change,
                    checkpoint: batch,
                    parts,
                    ..Default::default()
                }))
            }
        };
        let stacks = [STACK.to_owned()].into();
        let operation = Operation { id: batch, batch, stacks, work, ..Default::default() };
        Command::Operation(OperationCommand::Start(vec![operation]))
    }

    fn tick(&mut self) {
        self.site.world.run_for(Duration::from_secs(1));
        self.step_operation();
        self.step_nodes();
        self.step_rollout();
        self.step_backup();
    }

    fn step_nodes(&mut self) {
        let volume = self.volume().clone();
        for node in [1, 2, 3].map(id) {
            let mut copies = Vec::from_iter((volume.node == node).then(|| volume.copy.clone()));
            let arrival = volume.migration.filter(|migration| migration.to == node);
            if arrival.is_some_and(|migration| migration.phase == MigrationPhase::Copying) {
                copies.push(VolumeCopy { epoch: volume.last_epoch, ..volume.copy.clone() });
            }
            let seen = self.state().version();
            let report = VolumeReport { node, seen, copies, failures: [].into() };
            self.propose(Command::Volume(VolumeCommand::Report(report))).unwrap();
        }
        if let Some(record) = &volume.replication
            && let Some(step) = node_step(&volume, record, |_| true)
        {
            // A step that comes too early is rejected, and is repeated at the next tick.
            let _ = self.propose(Command::Volume(step.at(volume.copy.id, record.epoch)));
        }
        for copy in self.state().volumes().survey().retired.clone() {
            self.propose(ReplicationCommand::Deleted(copy).into()).unwrap();
        }
    }

    fn step_operation(&mut self) {
        assert!(self.state().locking_operations().count() < 2);
        let Some(running) = self.state().locking_operations().next().cloned() else { return };
        let is_in_place =
            self.volume().is_usable() && self.volume().node == running.parts()[0].node;
        assert!(is_in_place, "the volume has left its staged files: {:?}", self.volume());
        let step = match operation::next_step(self.state(), &running, self.site.world.now) {
            Next::Record(step, _) => step,
            Next::Job { part, action, .. } => OperationStep::Done {
                part,
                action,
                copy: Some(Box::new(self.volume().copy.clone())),
            },
            Next::Prepare => OperationStep::Prepared(Default::default()),
            Next::Try if self.is_serving() => OperationStep::Commit,
            _ => return,
        };
        let version = running.version;
        let command = OperationCommand::Step { id: running.id, version, step, notes: Vec::new() };
        self.propose(Command::Operation(command)).unwrap();
    }

    fn step_rollout(&mut self) {
        let active = self.state().os_rollout().filter(|rollout| rollout.state.is_active());
        let Some(rollout) = active.cloned() else { return };
        let nodes = [1, 2, 3].map(|number| self.observe(id(number)));
        let (step, message) = os_update::next_step(&rollout, &nodes, false);
        if let OsStep::Try(node) = step {
            assert!(self.volume().node != node || self.is_at_rest(), "a reboot interrupts work");
            self.has_rebooted = true;
        }
        let command = OsRolloutCommand::Step { version: rollout.version, step, message };
        self.propose(Command::OsRollout(command)).unwrap();
    }

    fn observe(&self, node: NodeId) -> os_update::Node {
        let state = self.state();
        let system = os_update::System {
            version: if self.has_rebooted { "new" } else { "old" }.to_owned(),
            staged: (!self.has_rebooted).then(|| "new".to_owned()),
            ..Default::default()
        };
        os_update::Node {
            id: node,
            is_ready: true,
            has_drained_label: state.node(node).unwrap().spec.labels.contains_key(DRAINED_LABEL),
            has_tasks: state.running_on(node) > 0,
            degraded_volume: state.volume_depending_on(node).map(|_| VOLUME.to_owned()),
            conflict: os_update::conflict(state, node),
            system: Some(system),
            ..Default::default()
        }
    }

    fn step_backup(&mut self) {
        if self.is_backup_due && !stack_group(self.state(), STACK).is_locked(self.state()) {
            assert!(self.is_at_rest(), "a backup runs into other work: {:?}", self.volume());
            self.is_backup_due = false;
        }
    }

    fn is_at_rest(&self) -> bool {
        is_readable(self.state(), self.volume()) && self.state().operation_on(STACK).is_none()
    }

    fn is_serving(&self) -> bool {
        let tasks = assignment(self.state(), self.volume().node, 1).tasks;
        tasks.iter().any(|task| task.desired == DesiredState::Running && !task.is_withheld)
    }

    fn has_result(&self, request: Request) -> bool {
        let record = self.volume().replication.as_ref();
        match request {
            Request::Restore | Request::Update => {
                self.state().operations().all(|ended| !ended.is_locking() && ended.error.is_none())
            }
            Request::Move => self.volume().node == id(3),
            Request::Replicate | Request::Protect => {
                record.is_some_and(|record| record.is_redundant())
            }
            Request::Unreplicate => record.is_none(),
            Request::Grow => record.is_some_and(|record| record.size == 128 * MIB),
            Request::Backup => !self.is_backup_due,
            Request::Rollout => {
                self.state().os_rollout().unwrap().state == OsRolloutState::Finished
            }
        }
    }

    fn finish(&mut self, requests: &[Request]) {
        for _ in 0..120 {
            self.tick();
            if self.is_serving() && requests.iter().all(|request| self.has_result(*request)) {
                return;
            }
        }
        panic!("{requests:?} did not succeed: {:?}", self.volume());
    }
}

/// Starts each request at several stages of each other one.
fn check_pairs(is_replicated: bool, conversions: &[Request]) {
    let common =
        [Request::Restore, Request::Update, Request::Move, Request::Backup, Request::Rollout];
    let requests = [common.as_slice(), conversions].concat();
    for &first in &requests {
        for &second in &requests {
            for delay in [0, 1, 2, 4, 6] {
                println!("{first:?}, then {second:?} after {delay} ticks");
                let mut run = Run::new(is_replicated);
                assert!(run.start(first));
                (0..delay).for_each(|_| run.tick());
                if !run.start(second) {
                    run.finish(&[first]);
                    assert!(
                        run.start(second) || run.has_result(second),
                        "the refusal is permanent"
                    );
                }
                run.finish(&[first, second]);
            }
        }
    }
}

#[test]
fn every_pair_of_activities_on_a_plain_volume_ends_in_a_refusal_or_two_results() {
    check_pairs(false, &[Request::Replicate, Request::Protect]);
}

#[test]
fn every_pair_of_activities_on_a_replicated_volume_ends_in_a_refusal_or_two_results() {
    check_pairs(true, &[Request::Unreplicate]);
}

#[test]
fn a_locked_volume_grows_and_fails_over() {
    let mut run = Run::new(true);
    assert!(run.start(Request::Update));
    assert!(run.start(Request::Grow) && run.has_result(Request::Grow));
    let secondary = run.site.pair(VOLUME)[1];
    run.site.world.fail_node(2);
    run.site.run();
    run.site.replicate();
    assert_eq!(run.volume().node, id(secondary));
    assert!(run.state().operation_on(STACK).is_some());
}

#[test]
fn an_update_may_request_replication_only_after_the_conversion() {
    let update = |mut run: Run| {
        let command = run.operation(Some(requesting(1, &[VOLUME], "64m")));
        run.propose(command)
    };
    let refusal = update(Run::new(false)).unwrap_err().to_string();
    assert!(refusal.contains("run `bramble volume replicate rows` first"), "{refusal}");
    update(Run::new(true)).unwrap();
}

#[test]
fn a_conversion_that_a_mount_requests_waits_for_a_restore() {
    let mut run = Run::new(false);
    run.site.world.change(run.service, |spec| *spec = in_stack(requesting(1, &[VOLUME], "64m")));
    assert!(run.start(Request::Restore));
    run.finish(&[Request::Restore, Request::Replicate]);
}

#[test]
fn a_conversion_on_a_lost_node_does_not_block_a_restore() {
    let mut run = Run::new(false);
    assert!(run.start(Request::Replicate));
    let restore = run.operation(None);
    assert!(run.state().check_conflicts(&restore).is_err());
    run.site.world.fail_node(2);
    run.site.run();
    assert_eq!(run.state().check_conflicts(&restore), Ok(()));
}

#[test]
fn a_conflicting_entry_still_applies_while_a_member_lacks_the_table() {
    let mut run = Run::new(true);
    assert!(run.start(Request::Restore));
    assert!(!run.start(Request::Unreplicate));
    let mut description = run.state().node(id(3)).unwrap().description.clone();
    description.capabilities = Default::default();
    run.propose(Command::DescribeNode { id: id(3), description }).unwrap();
    assert!(run.start(Request::Unreplicate));
}
