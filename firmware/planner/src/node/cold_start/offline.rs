//! Runs the tasks of a record without a leader, and restarts them in place.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{
    Address, AssignedTask, Assignment, ColdStartRecord, Generation, MappedTask, NetworkMap, NodeId,
    RestartCondition, SavedTask, TaskId, Timestamp, Version,
};

use crate::{
    node::{Health, NodePlan, Observed, Phase, StopReason, plan_node},
    timing::{BACKOFF_RESET_AFTER, RESTART_MAX, RESTART_MIN},
};

/// Lower than any generation that a leader sends.
const GENERATION: Generation = Generation { term: 0, version: Version(1) };

#[derive(Debug)]
pub(super) struct Offline {
    pub(super) assignment: Arc<Assignment>,
    start_at: Timestamp,
    attempts: BTreeMap<TaskId, Attempts>,
}

#[derive(Debug, Default)]
struct Attempts {
    total: u64,
    in_a_row: u32,
    started_at: Option<Timestamp>,
    is_exhausted: bool,
}

impl Offline {
    pub(super) fn new(record: &ColdStartRecord, start_at: Timestamp) -> Self {
        let mut assignment = Assignment { generation: GENERATION, ..Assignment::default() };
        let mut taken = BTreeSet::new();
        for SavedTask { task, owner, secrets_and_configs } in &record.tasks {
            let network_of = record.tasks.iter().find(|it| Some(it.task.service) == *owner);
            let network_of = network_of.map(|it| it.task.id);
            if owner.is_some() == network_of.is_some() && addresses(task).all(|it| taken.insert(it))
            {
                assignment.tasks.push(AssignedTask { network_of, ..task.clone() });
                assignment.secrets_and_configs.extend(secrets_and_configs.clone());
            }
        }
        Self { assignment: Arc::new(assignment), start_at, attempts: BTreeMap::new() }
    }

    /// A task restarts by being left out of the assignment until its container is removed.
    pub(super) fn plan(&mut self, observed: &Observed, now: Timestamp) -> NodePlan {
        if self.is_waiting(observed, now) {
            return NodePlan { wake_at: Some(self.start_at), ..NodePlan::default() };
        }
        let phase = |id| observed.tasks.get(&id).map_or(&Phase::Nothing, |it| &it.phase);
        let (mut tasks, mut deadlines) = (Vec::new(), Vec::new());
        for task in &self.assignment.tasks {
            if task.network_of.is_some_and(|owner| !matches!(phase(owner), Phase::Running { .. })) {
                continue;
            }
            let mut sidecars =
                self.assignment.tasks.iter().filter(|it| it.network_of == Some(task.id));
            let is_joined = sidecars.any(|it| *phase(it.id) != Phase::Nothing);
            let attempts = self.attempts.entry(task.id).or_default();
            match attempts.remove_at(task, phase(task.id)).filter(|_| !is_joined) {
                Some(at) if at <= now => {
                    attempts.total += 1;
                    attempts.in_a_row = attempts.in_a_row.saturating_add(1);
                }
                at => {
                    deadlines.extend(at);
                    tasks.push(AssignedTask { is_withheld: attempts.is_exhausted, ..task.clone() });
                }
            }
        }
        let assignment = Assignment { generation: GENERATION, tasks, ..Assignment::default() };
        let observed = Observed { confirmed_at: Some(now), ..observed.clone() };
        let NodePlan { actions, wake_at, .. } = plan_node(&assignment, &observed, now);
        NodePlan {
            actions,
            reports: Vec::new(),
            wake_at: deadlines.into_iter().chain(wake_at).min(),
        }
    }

    /// The saved map with the tasks that are ready for connections.
    pub(super) fn map(
        &self,
        node: NodeId,
        saved: &NetworkMap,
        observed: &Observed,
        now: Timestamp,
    ) -> Option<NetworkMap> {
        if self.is_waiting(observed, now) {
            return None;
        }
        let mut map = NetworkMap { generation: GENERATION, ..saved.clone() };
        map.nodes.entry(node).and_modify(|own| own.is_ready = true);
        for task in &self.assignment.tasks {
            let is_serving = observed.tasks.get(&task.id).is_some_and(|it| {
                matches!(it.phase, Phase::Running { .. })
                    && match it.health {
                        Health::Untested | Health::Healthy => true,
                        Health::Unhealthy { .. } => task.allows_slow_start,
                        Health::Starting => false,
                    }
            });
            if is_serving {
                let hostname = Some(&task.spec.container.hostname).filter(|it| !it.contains("{{"));
                let hostname = hostname.cloned().unwrap_or_default();
                let (service, slot, addresses) =
                    (task.service, task.slot, addresses(task).collect());
                map.tasks.insert(
                    task.id,
                    MappedTask { service, slot, node, addresses, is_serving, hostname },
                );
            }
        }
        Some(map)
    }

    /// A daemon that finds its predecessor's containers does not wait again.
    fn is_waiting(&self, observed: &Observed, now: Timestamp) -> bool {
        now < self.start_at && observed.tasks.values().all(|it| it.phase == Phase::Nothing)
    }
}

impl Attempts {
    /// When to remove a container that has exited.
    ///
    /// One that has failed for the last time is removed too. It may only have lacked a service on
    /// another node, so the cluster should see it as lost and replace it.
    fn remove_at(&mut self, task: &AssignedTask, phase: &Phase) -> Option<Timestamp> {
        let policy = &task.spec.restart;
        let ended_at = match phase {
            Phase::Running { started_at, .. } => {
                self.started_at = Some(*started_at);
                return None;
            }
            Phase::Ended { stopped_for: Some(StopReason::Ordered), at, .. } => return Some(*at),
            Phase::Ended { exit_code: 0, stopped_for: None, .. }
                if policy.condition != RestartCondition::Any =>
            {
                return None;
            }
            Phase::Ended { at, .. } | Phase::Failed { at, .. } | Phase::Refused { at, .. } => *at,
            _ => return None,
        };
        if self.started_at.take().is_some_and(|at| ended_at.since(at) >= BACKOFF_RESET_AFTER) {
            self.in_a_row = 0;
        }
        self.is_exhausted = policy.condition == RestartCondition::None
            || (1..=self.total).contains(&policy.max_attempts);
        let backoff = RESTART_MIN.saturating_mul(2_u32.saturating_pow(self.in_a_row));
        let delay = policy.delay.unwrap_or_else(|| backoff.min(RESTART_MAX));
        Some(if self.is_exhausted { ended_at } else { ended_at + delay })
    }
}

fn addresses(task: &AssignedTask) -> impl Iterator<Item = Address> {
    let overlay = task.attachments.iter().map(|it| Address { network: it.network, ip: it.ip });
    overlay.chain(task.lan_interfaces.iter().map(|it| Address { network: it.network, ip: it.ip }))
}
