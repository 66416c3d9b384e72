//! Property tests of a simulated node under changing assignments, passing time, container exits and
//! quorum loss.

use std::collections::BTreeMap;

use bramble_cluster::{AssignedTask, Assignment, DesiredState, Generation, OnPartition, TaskId};
use bramble_cluster::{TaskState, Timestamp, Version};
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};

use super::super::{NodeAction, Observed, Phase, Reported, plan_node};
use super::{NOW, assigned_task, id, millis, spec};
use crate::timing::{CUT_OFF_AFTER, DOWN_AFTER};

/// An event on the simulated node.
#[derive(Debug, Clone)]
enum Event {
    /// The leader assigns a task.
    Assign(u128),
    /// The leader requests that a task stop.
    Shutdown(u128),
    /// The leader removes a task from the assignment.
    Unassign(u128),
    /// A container exits without being signalled.
    Exit(u128, i32),
    /// Time passes, with or without a confirmation from the quorum.
    AdvanceClock { milliseconds: u64, is_confirmed: bool },
    /// The leader acknowledges all reports so far.
    Acknowledge,
    /// The agent is killed; containers keep running.
    Crash,
    /// The power fails.
    PowerLoss,
}

fn event() -> impl Strategy<Value = Event> {
    let task = 0..4u128;
    prop_oneof![
        3 => task.clone().prop_map(Event::Assign),
        2 => task.clone().prop_map(Event::Shutdown),
        1 => task.clone().prop_map(Event::Unassign),
        1 => (task, 0..3).prop_map(|(task, code)| Event::Exit(task, code)),
        8 => (1..2_000u64, any::<bool>())
            .prop_map(|(milliseconds, is_confirmed)| Event::AdvanceClock { milliseconds, is_confirmed }),
        3 => Just(Event::Acknowledge),
        1 => Just(Event::Crash),
        1 => Just(Event::PowerLoss),
    ]
}

struct TestNode {
    now: Timestamp,
    /// Even-numbered tasks must not run twice.
    assigned_tasks: BTreeMap<TaskId, AssignedTask>,
    slots: BTreeMap<u128, u128>,
    last_number: u128,
    observed: Observed,
    starts: BTreeMap<TaskId, u32>,
}

impl TestNode {
    fn new() -> Self {
        Self {
            now: NOW,
            assigned_tasks: BTreeMap::new(),
            slots: BTreeMap::new(),
            last_number: 0,
            observed: Observed { confirmed_at: Some(NOW), ..Observed::default() },
            starts: BTreeMap::new(),
        }
    }

    fn assignment(&self) -> Assignment {
        Assignment {
            generation: Generation { term: 1, version: Version(1) },
            tasks: self.assigned_tasks.values().cloned().collect(),
            ..Assignment::default()
        }
    }

    fn task(&self, slot: u128) -> Option<TaskId> {
        self.slots.get(&slot).map(|number| id(*number))
    }

    fn handle_event(&mut self, event: &Event) {
        match *event {
            Event::Assign(slot) => {
                self.last_number += 1;
                let policy =
                    if slot.is_multiple_of(2) { OnPartition::Stop } else { OnPartition::Keep };
                let mut task =
                    assigned_task(self.last_number, DesiredState::Running, TaskState::Assigned);
                task.spec = spec(policy);
                self.slots.insert(slot, self.last_number);
                self.assigned_tasks.insert(task.id, task);
            }
            Event::Shutdown(slot) => {
                if let Some(assigned) =
                    self.task(slot).and_then(|id| self.assigned_tasks.get_mut(&id))
                {
                    assigned.desired = DesiredState::Shutdown;
                }
            }
            Event::Unassign(slot) => {
                self.task(slot).and_then(|id| self.assigned_tasks.remove(&id));
            }
            Event::Exit(slot, exit_code) => {
                if let Some(id) = self.task(slot) {
                    self.exit(id, exit_code);
                }
            }
            Event::AdvanceClock { milliseconds, is_confirmed } => {
                let until = self.now + millis(milliseconds);
                while self.now < until {
                    self.now = until.min(self.now + millis(50));
                    if is_confirmed {
                        self.observed.confirmed_at = Some(self.now);
                    }
                    self.settle();
                    self.check();
                }
            }
            Event::Acknowledge => self.acknowledge(),
            Event::Crash => {
                self.observed.confirmed_at = None;
                for task in self.observed.tasks.values_mut() {
                    task.reported = None;
                    if let Phase::Stopping { pid, started_at, .. } = task.phase {
                        task.phase = Phase::Running { pid, started_at };
                    }
                }
            }
            Event::PowerLoss => {
                self.observed = Observed::default();
            }
        }
    }

    fn exit(&mut self, id: TaskId, exit_code: i32) {
        let at = self.now;
        let Some(task) = self.observed.tasks.get_mut(&id) else { return };
        let stopped_for = match task.phase {
            Phase::Running { .. } => None,
            Phase::Stopping { reason, .. } => Some(reason),
            _ => return,
        };
        task.phase = Phase::Ended { exit_code, is_out_of_memory: false, at, stopped_for };
    }

    fn acknowledge(&mut self) {
        for (id, task) in &mut self.observed.tasks {
            let (Some(reported), Some(assigned)) =
                (&mut task.reported, self.assigned_tasks.get_mut(id))
            else {
                continue;
            };
            reported.is_acknowledged = true;
            assigned.status.state = assigned.status.state.max(reported.state);
        }
    }

    /// Executes plans until one is empty.
    fn settle(&mut self) {
        for _ in 0..10 {
            let plan = plan_node(&self.assignment(), &self.observed, self.now);
            let mut ids: Vec<TaskId> = plan.actions.iter().map(NodeAction::id).collect();
            ids.dedup();
            assert_eq!(ids.len(), plan.actions.len(), "more than one step of a task");
            for report in &plan.reports {
                let recorded = self.assigned_tasks[&report.id].status.state;
                assert!(report.status.state > recorded, "a report did not advance");
                let task = self.observed.tasks.entry(report.id).or_default();
                let (state, at) = (report.status.state, self.now);
                let is_slow_start = report.status.is_slow_start();
                task.reported = Some(Reported { state, is_slow_start, at, is_acknowledged: false });
            }
            if plan.actions.is_empty() {
                assert!(plan.wake_at.is_none_or(|at| at > self.now), "needless wake-up");
                return;
            }
            for action in plan.actions {
                self.act(action);
            }
        }
        panic!("the node does not converge: {:?}", self.observed);
    }

    fn act(&mut self, action: NodeAction) {
        let now = self.now;
        let task = self.observed.tasks.entry(action.id()).or_default();
        match action {
            NodeAction::Prepare(id) => {
                task.spec = Some(self.assigned_tasks[&id].spec.clone());
                task.phase = Phase::Prepared { since: now };
            }
            NodeAction::Start(id) => {
                let starts = self.starts.entry(id).or_default();
                *starts += 1;
                task.phase = Phase::Running { pid: 1, started_at: now };
            }
            NodeAction::Signal { reason, .. } => {
                let Phase::Running { pid, started_at } = task.phase else {
                    panic!("a signal for {:?}", task.phase)
                };
                let (signalled_at, killed_at) = (now, None);
                task.phase = Phase::Stopping { pid, started_at, signalled_at, killed_at, reason };
            }
            NodeAction::Kill { id, .. } => self.exit(id, 137),
            NodeAction::Remove(id) => {
                assert!(!task.phase.is_live(), "a live container was removed");
                self.observed.tasks.remove(&id);
            }
        }
    }

    fn check(&self) {
        for (id, task) in &self.observed.tasks {
            if !task.phase.is_live() {
                continue;
            }
            let assigned = self.assigned_tasks.get(id);
            let is_exclusive =
                task.spec.as_ref().is_some_and(|spec| spec.on_partition == OnPartition::Stop);
            if let (true, Some(confirmed_at)) = (is_exclusive, self.observed.confirmed_at) {
                assert!(self.now < confirmed_at + DOWN_AFTER, "runs when it may run elsewhere");
            }
            let is_desired =
                assigned.is_some_and(|assigned| assigned.desired == DesiredState::Running);
            let is_stopping = matches!(task.phase, Phase::Stopping { .. });
            let confirmed_at = self.observed.confirmed_at;
            let is_cut_off = confirmed_at.is_none_or(|at| self.now >= at + CUT_OFF_AFTER);
            let is_unconfirmed = assigned.is_none() && is_cut_off;
            assert!(is_desired || is_stopping || is_unconfirmed, "{:?} should not run", task.phase);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_node_converges_to_its_assignment(events in proptest::collection::vec(event(), 1..60)) {
        let mut node = TestNode::new();
        for event in &events {
            node.handle_event(event);
        }
        // A container starts once per boot. After a power cut, the node cannot know of an
        // unreported start.
        let failures = events.iter().filter(|event| matches!(event, Event::PowerLoss)).count();
        for starts in node.starts.values() {
            assert!(*starts as usize <= 1 + failures, "started {starts} times");
        }

        // Once quorum returns, the node converges and all states are reported.
        for _ in 0..10 {
            node.handle_event(&Event::AdvanceClock { milliseconds: 2_000, is_confirmed: true });
            node.acknowledge();
        }
        let plan = plan_node(&node.assignment(), &node.observed, node.now);
        assert!(plan.actions.is_empty() && plan.reports.is_empty(), "{plan:?}");
        for (id, assigned) in &node.assigned_tasks {
            let phase = node.observed.tasks.get(id).map(|task| &task.phase);
            let runs = phase.is_some_and(Phase::is_live);
            let is_terminal = assigned.status.state.is_terminal();
            assert!(runs != is_terminal, "{assigned:?} is {phase:?}");
            assert!(assigned.desired == DesiredState::Running || is_terminal);
        }
        for (id, task) in &node.observed.tasks {
            assert!(node.assigned_tasks.contains_key(id) || task.phase == Phase::Nothing, "{task:?}");
        }
    }
}
