//! Cluster planning on the leader: [`plan_cluster`] and its incremental equivalent, [`Planner`].

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use bramble_cluster::{
    Changes, ClusterState, Command, NodeId, NodeState, ServiceId, Timestamp, limits,
};

use crate::{
    allocator, authority,
    dirty_set::DirtySet,
    draft::Draft,
    history, liveness, membership,
    orchestrator::{self, rebalance},
    plan::Plan,
    protection, revision,
    scheduler::{self, colocation::Links, dependency},
    session_view::SessionView,
    sidecars::Sidecars,
    tally::Tally,
    view::View,
    volumes,
};

/// Plans the leader's next actions. This is a pure function.
///
/// A plan's commands are applied in order but do not depend on each other's outcomes, and the next
/// plan starts from whichever state results. A plan without commands or voters means that there is
/// nothing to do before `wake_at`.
pub fn plan_cluster(state: &ClusterState, sessions: &SessionView, now: Timestamp) -> Plan {
    Planner::default().plan(state, sessions, now)
}

/// Produces the same plans as [`plan_cluster`], but examines only changes since its last plan.
#[derive(Debug, Clone, Default)]
pub struct Planner {
    /// The state from which the last plan was made.
    state: ClusterState,
    node_states: BTreeMap<NodeId, NodeState>,
    leaving: BTreeSet<NodeId>,
    leading_since: Timestamp,
    now: Timestamp,
    tally: Tally,
    dirty_set: DirtySet,
    /// The sidecars, network owners and colocated services of the last plan.
    grouped: BTreeSet<ServiceId>,
}

impl Planner {
    /// See [`plan_cluster`]. States may arrive in any order, and a plan need not be applied.
    pub fn plan(&mut self, state: &ClusterState, sessions: &SessionView, now: Timestamp) -> Plan {
        let plan = self.plan_once(state, sessions, now);
        // A pending task's reason can change when an earlier one takes resources or an address.
        let allocates = plan.commands.iter().any(|command| {
            use Command::{AssignTask, SetEndpoint, SettleAttachedContainer};
            matches!(
                command,
                AssignTask { .. } | SetEndpoint { .. } | SettleAttachedContainer { .. }
            )
        });
        if allocates && self.mark_pending_dirty() {
            self.plan_once(state, sessions, now)
        } else {
            plan
        }
    }

    /// Whether both planners have the same task counts.
    pub fn has_same_counts(&self, other: &Self) -> bool {
        self.tally == other.tally
    }

    fn plan_once(&mut self, state: &ClusterState, sessions: &SessionView, now: Timestamp) -> Plan {
        let mut draft = Draft::new(state, now);
        let node_states = liveness::node_states(state, sessions, &mut draft);
        self.catch_up(state, sessions, node_states, now);
        // The members of a group depend on each other, so they are always dirty.
        let (sidecars, links) = (Sidecars::of(state), Links::of(state));
        let grouped: BTreeSet<_> = sidecars.members().chain(links.members().into_keys()).collect();
        for service in grouped.union(&self.grouped) {
            self.dirty_set.add(*service);
        }
        self.grouped = grouped;
        let tasks = (Cow::Borrowed(&self.tally), self.dirty_set.groups(state));
        let mut view = View::with(state, sessions, &self.node_states, now, tasks);
        allocator::allocate(&mut view, &mut draft);
        volumes::reconcile(&view, &mut draft);
        protection::reconcile(state, &mut draft);
        let colocation = links.resolve(&view, &sidecars);
        colocation.reunite(&view, &mut draft);
        orchestrator::orchestrate(&view, &sidecars, &mut draft);
        rebalance::plan_move(&view, &self.grouped, &mut self.dirty_set.balanced, &mut draft);
        scheduler::schedule(&mut view, &sidecars, &colocation, &mut draft);
        history::prune(&view, &mut draft);
        revision::record_outcomes(state, &mut draft);
        authority::settle(state, &mut draft);
        membership::set_roles(&view, &mut draft);
        let voters = membership::choose_voters(&view, &mut draft);
        for group in view.groups.iter().filter(|group| !draft.unconverged.contains(&group.id)) {
            // A task may be waiting only for resources that this plan allocated to others.
            if draft.is_empty() || !self.tally.waiting.contains_key(&group.id) {
                self.dirty_set.mark_converged(group);
            }
        }
        let mut plan = draft.into_plan();
        plan.commands.truncate(limits::COMMANDS);
        plan.voters = voters;
        plan
    }

    /// Records the changes since the last plan.
    fn catch_up(
        &mut self,
        state: &ClusterState,
        sessions: &SessionView,
        node_states: BTreeMap<NodeId, NodeState>,
        now: Timestamp,
    ) {
        // These changes are rare and can affect anything, so start over.
        if now < self.now
            || sessions.leading_since != self.leading_since
            || state.cluster() != self.state.cluster()
            || state.networks() != self.state.networks()
            || state.protection() != self.state.protection()
            || state.disks() != self.state.disks()
            || state.clock_steps() != self.state.clock_steps()
        {
            *self = Self { leading_since: sessions.leading_since, ..Self::default() };
        }
        let before = std::mem::replace(&mut self.state, state.clone());
        let changes = Changes::between(&before, state);
        let leaving = sessions.contacts.iter().filter(|(_, contact)| contact.is_leaving);
        let leaving: BTreeSet<NodeId> = leaving.map(|(node, _)| *node).collect();
        let mut nodes = &leaving ^ &self.leaving;
        nodes.extend(changes.nodes.iter().map(|change| change.object().id));
        let changed =
            node_states.iter().filter(|(node, it)| self.node_states.get(node) != Some(it));
        nodes.extend(changed.map(|(node, _)| *node));
        (self.node_states, self.leaving, self.now) = (node_states, leaving, now);

        let mut may_have_capacity = !nodes.is_empty()
            || !changes.tasks.is_empty()
            || before.attached_containers() != state.attached_containers();
        for change in &changes.services {
            may_have_capacity |= self.dirty_set.on_service_change(change);
        }
        for change in &changes.tasks {
            for (task, step) in change.sides().into_iter().zip([-1, 1]) {
                task.inspect(|task| self.tally.count(task, step));
            }
            self.dirty_set.on_task_change(change, [&before, state]);
        }
        self.dirty_set.on_node_changes(&nodes, state);
        self.dirty_set.on_volume_changes([&before, state]);
        if before.images() != state.images() {
            self.dirty_set.add_prefetches(state);
        }
        // A new volume is placed to suit all services that share it.
        may_have_capacity |= changes.services.iter().any(|change| {
            change.sides().into_iter().flatten().any(|it| !it.spec.task.container.mounts.is_empty())
        }) || before.volumes() != state.volumes();
        if may_have_capacity || changes.services.iter().any(dependency::may_be_met_by) {
            self.mark_pending_dirty();
        }
    }

    /// Marks all services with unassigned tasks dirty. Returns whether the dirty set grew.
    fn mark_pending_dirty(&mut self) -> bool {
        self.tally.waiting.keys().filter(|service| self.dirty_set.add(**service)).count() > 0
    }
}

#[cfg(test)]
mod tests;
