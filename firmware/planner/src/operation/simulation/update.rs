//! Updates an application on two nodes, with every fault at every step and a client that writes
//! whenever it is admitted.

use bramble_cluster::{
    NetworkAttachment, Task, TaskState,
    operation::{CHECKPOINT_LIFETIME, Check, Rollback, Update},
};

use super::*;
use crate::operation::update::{Coverage, Observation, Sample, Trial, baseline};

/// What the new version does after it has migrated the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Works,
    Crashes,
    /// The database works for an hour before it listens, and the application exits until then.
    MigratesSlowly,
    Hangs,
    FillsDisk,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Files {
    writes: u32,
    is_migrated: bool,
}

struct Run {
    cluster: Simulation,
    behaviour: Behaviour,
    trial: Trial,
    files: [Files; 2],
    checkpoints: [Option<Files>; 2],
    is_reverted: [bool; 2],
    acknowledged: [u32; 2],
}

fn is_new(task: &Task) -> bool {
    task.spec.container.image.name == "new"
}

impl Run {
    fn start(behaviour: Behaviour, is_exposed: bool) -> Self {
        let (trial, files, checkpoints, is_reverted, acknowledged) = Default::default();
        let mut this = Self {
            cluster: Simulation::deployed(),
            behaviour,
            trial,
            files,
            checkpoints,
            is_reverted,
            acknowledged,
        };
        let mut deployment = this.deployment("new");
        let host = NetworkAttachment { target: "host".to_owned(), ..Default::default() };
        Arc::make_mut(&mut deployment.services[1].1.task)
            .networks
            .extend(is_exposed.then_some(host));
        let state = &this.cluster.world.state;
        let coverage = Coverage::of(
            state,
            &state.after_deployment(&deployment).unwrap(),
            "shop",
            &BTreeSet::new(),
        )
        .unwrap();
        let change = Rollback {
            stack: "shop".to_owned(),
            deployment: Some(deployment),
            ..Rollback::default()
        };
        let [monitor, idle_timeout] = [30, 600].map(Duration::from_secs);
        let work = Update { change, checkpoint: ID, monitor, idle_timeout, ..Update::default() };
        let operation = Operation { id: ID, batch: ID, ..coverage.into_operation(state, work) };
        assert!(this.cluster.propose(Command::Operation(OperationCommand::Start(vec![operation]))));
        this
    }

    fn deployment(&self, image: &str) -> Box<StackDeployment> {
        let state = &self.cluster.world.state;
        let services = LAYOUT.map(|(name, volume, _)| {
            let mut spec = service(name, Some(volume));
            image.clone_into(&mut Arc::make_mut(&mut spec.task).container.image.name);
            (state.service_by_name(name).unwrap().id, spec)
        });
        Box::new(StackDeployment {
            name: "shop".to_owned(),
            planned_at: state.version(),
            services: services.into(),
            ..Default::default()
        })
    }

    /// The running tasks, each with the index of its volume.
    fn tasks(&self) -> Vec<(usize, Arc<Task>)> {
        let running = self.cluster.world.state.tasks().values().filter(|task| {
            task.status.state == TaskState::Running
                && !self.cluster.down.contains_key(&task.node.unwrap().bits())
        });
        running.map(|task| (usize::from(task.service_name == "db"), task.clone())).collect()
    }

    fn is_migrating(&self) -> bool {
        let since = self.cluster.operation().update().unwrap().taken_at;
        self.behaviour == Behaviour::MigratesSlowly
            && self.cluster.world.now.since(since).as_secs() < 3_600
    }

    fn observe(&self) -> Observation {
        let mut observed = Observation::default();
        for (index, task) in self.tasks() {
            let listens =
                !is_new(&task) || !(self.is_migrating() || self.behaviour == Behaviour::Hangs);
            let cpu = Duration::from_millis(if self.is_migrating() {
                self.cluster.world.now.as_millis()
            } else {
                0
            });
            observed.tasks.insert(
                task.id,
                Sample {
                    passed: listens.then_some(Check::Listens).into_iter().collect(),
                    cpu,
                    bytes: 0,
                },
            );
            observed
                .full
                .extend((self.behaviour == Behaviour::FillsDisk && is_new(&task)).then_some(index));
        }
        observed
    }

    fn advance_clock(&mut self, seconds: u64) {
        self.cluster.advance_clock(seconds);
        for (index, task) in self.tasks() {
            assert!(
                is_new(&task) || !self.files[index].is_migrated,
                "the old version runs on migrated data"
            );
            self.files[index].is_migrated |= is_new(&task);
            let is_admitted = !self.cluster.world.state.service(task.service).unwrap().is_gated
                || !task.spec.networks.is_empty();
            self.files[index].writes += u32::from(is_admitted);
            self.acknowledged[index] += u32::from(is_admitted);
            if index == 0
                && is_new(&task)
                && (self.behaviour == Behaviour::Crashes || self.is_migrating())
            {
                self.cluster.world.report(&task, TaskState::Failed);
            }
        }
    }

    fn do_job(&mut self, index: usize, action: PartAction) {
        match action {
            PartAction::Load if self.checkpoints[index].is_none() => {
                self.checkpoints[index] = Some(self.files[index])
            }
            PartAction::Switch if !self.is_reverted[index] => {
                (self.files[index], self.is_reverted[index]) =
                    (self.checkpoints[index].unwrap(), true)
            }
            PartAction::Clean => return self.checkpoints[index] = None,
            _ => return,
        }
        assert!(self.tasks().is_empty(), "{action:?} under a running task");
    }

    fn step(&mut self, fault: Option<Fault>) {
        let (operation, state, now) =
            (self.cluster.operation(), self.cluster.world.state.clone(), self.cluster.world.now);
        let next = next_step(&state, &operation, now);
        if next != Next::Try || fault == Some(Fault::LeaderCrashes) {
            self.trial = Trial::default();
        }
        let outcome = match next {
            Next::Record(step, notes) => Some((step, notes)),
            Next::Prepare if self.cluster.down.is_empty() => Some((
                OperationStep::Prepared(baseline(&state, "shop", &self.observe())),
                Vec::new(),
            )),
            Next::Try => {
                self.trial.observe(&state, operation.update().unwrap(), &self.observe(), now)
            }
            Next::Revert => Some((OperationStep::Revert(self.deployment("old")), Vec::new())),
            Next::Job { part, node, action } if !self.cluster.down.contains_key(&node.bits()) => {
                if fault != Some(Fault::FailsBeforeEffect) || action == PartAction::Clean {
                    self.do_job(part, action);
                }
                match fault {
                    Some(Fault::FailsBeforeEffect | Fault::FailsAfterEffect) => {
                        after_failure(&operation, (part, action), "injected", false)
                    }
                    _ => Some((OperationStep::Done { part, action, copy: None }, Vec::new())),
                }
            }
            _ => None,
        };
        let seconds = if outcome.is_some() { 0 } else { 20 };
        self.cluster.conclude(&operation, outcome, fault);
        if self.cluster.operation().phase != Phase::Stopping || seconds > 0 {
            self.advance_clock(seconds);
        }
        assert_eq!(self.files.map(|files| files.writes), self.acknowledged, "writes were lost");
    }
}

/// Runs an update to its end. Returns the number of steps, and its error.
fn run(behaviour: Behaviour, faults: &[(usize, Fault)]) -> (usize, Option<String>) {
    println!("{behaviour:?}, faults: {faults:?}");
    let (mut run, mut steps) = (Run::start(behaviour, false), 0);
    while run.cluster.operation().phase != Phase::Finished {
        assert!(steps < 400, "it does not end: {:?}", run.cluster.operation());
        run.step(faults.iter().find(|(at, _)| *at == steps).map(|(_, fault)| *fault));
        steps += 1;
    }
    (0..3).for_each(|_| run.advance_clock(50));
    let (error, before) = (run.cluster.operation().error, run.acknowledged);
    assert_eq!(run.files.map(|files| files.is_migrated), [error.is_none(); 2]);
    assert_eq!(
        run.cluster.world.state.checkpoint_of("shop", run.cluster.world.now).is_some(),
        error.is_none()
    );
    run.advance_clock(CHECKPOINT_LIFETIME.as_secs());
    assert_eq!(run.acknowledged, before.map(|writes| writes + 1), "clients are admitted again");
    (0..2).for_each(|_| run.step(None));
    assert!(run.cluster.operation().is_settled() && run.checkpoints == [None; 2]);
    (steps, error)
}

/// A removed node takes its data with it.
fn faults() -> Vec<Fault> {
    FAULTS.into_iter().filter(|fault| !matches!(fault, Fault::Removal(_))).collect()
}

#[test]
fn only_evidence_fails_a_trial() {
    assert_eq!(run(Behaviour::MigratesSlowly, &[]).1, None);
    for (behaviour, cause) in [
        (Behaviour::Crashes, "exited 3 times"),
        (Behaviour::Hangs, "idle"),
        (Behaviour::FillsDisk, "filled up"),
    ] {
        let error = run(behaviour, &[]).1.unwrap();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn no_write_is_lost_after_any_fault_at_any_step() {
    for behaviour in [Behaviour::Works, Behaviour::Crashes] {
        let (steps, expected) = run(behaviour, &[]);
        for fault in (0..steps).flat_map(|at| faults().into_iter().map(move |fault| (at, fault))) {
            let error = run(behaviour, &[fault]).1;
            assert!(error.is_some() || expected.is_none(), "a crashing version was committed");
            assert!(
                fault.1 != Fault::LeaderCrashes || error.is_some() == expected.is_some(),
                "a new leader continues"
            );
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(48))]
    #[test]
    fn a_rollback_survives_further_faults(at in 4..18_usize, gap in 1..4_usize, kinds: [usize; 3]) {
        let fault = |index: usize| (at + index * gap, faults()[kinds[index] % faults().len()]);
        assert!(run(Behaviour::Crashes, &[0, 1, 2].map(fault)).1.is_some());
    }
}

#[test]
fn a_stack_on_the_host_network_is_never_rolled_back_without_consent() {
    let mut run = Run::start(Behaviour::Crashes, true);
    (0..200).for_each(|_| run.step(None));
    let operation = run.cluster.operation();
    assert_eq!(operation.phase, Phase::Trying);
    assert!(operation.update().unwrap().question.as_ref().unwrap().contains("host's network"));
}
