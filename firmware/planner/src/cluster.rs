//! Cluster planning on the leader: [`plan_cluster`] and its incremental equivalent, [`Planner`].

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use bramble_cluster::{
    Changes, ClusterState, Command, NodeId, NodeState, ServiceId, Timestamp, limits,
};

use crate::{
    agenda::DirtySet,
    allocator, authority,
    draft::Draft,
    heard::SessionView,
    history, liveness, membership,
    orchestrator::{self, rebalance},
    plan::Plan,
    protection, revision,
    scheduler::{self, colocation::Links, dependency},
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
pub fn plan_cluster(state: &ClusterState, heard: &SessionView, now: Timestamp) -> Plan {
    Planner::default().plan(state, heard, now)
}

/// Produces the same plans as [`plan_cluster`], but examines only changes since its last plan.
#[derive(Debug, Clone, Default)]
pub struct Planner {
    /// The state from which the last plan was made.
    state: ClusterState,
    verdicts: BTreeMap<NodeId, NodeState>,
    leaving: BTreeSet<NodeId>,
    leading_since: Timestamp,
    now: Timestamp,
    tally: Tally,
    agenda: DirtySet,
    /// The sidecars, network owners and colocated services of the last plan.
    grouped: BTreeSet<ServiceId>,
}

impl Planner {
    /// See [`plan_cluster`]. States may arrive in any order, and a plan need not be applied.
    pub fn plan(&mut self, state: &ClusterState, heard: &SessionView, now: Timestamp) -> Plan {
        let plan = self.plan_once(state, heard, now);
        // A pending task's reason can change when an earlier one takes resources or an address.
        let takes = plan.commands.iter().any(|command| {
            use Command::{AssignTask, SetEndpoint, SettleAttachedContainer};
            matches!(
                command,
                AssignTask { .. } | SetEndpoint { .. } | SettleAttachedContainer { .. }
            )
        });
        if takes && self.add_waiting() { self.plan_once(state, heard, now) } else { plan }
    }

    /// Whether both planners have the same task counts.
    pub fn counts_as(&self, other: &Self) -> bool {
        self.tally == other.tally
    }

    fn plan_once(&mut self, state: &ClusterState, heard: &SessionView, now: Timestamp) -> Plan {
        let mut draft = Draft::new(state, now);
        let verdicts = liveness::judge(state, heard, &mut draft);
        self.catch_up(state, heard, verdicts, now);
        // The members of a group depend on each other, so they are always dirty.
        let (sidecars, links) = (Sidecars::of(state), Links::of(state));
        let grouped: BTreeSet<_> = sidecars.members().chain(links.members().into_keys()).collect();
        for service in grouped.union(&self.grouped) {
            self.agenda.add(*service);
        }
        self.grouped = grouped;
        let tasks = (Cow::Borrowed(&self.tally), self.agenda.groups(state));
        let mut view = View::with(state, heard, &self.verdicts, now, tasks);
        allocator::allocate(&mut view, &mut draft);
        volumes::reconcile(&view, &mut draft);
        protection::reconcile(state, &mut draft);
        let colocation = links.resolve(&view, &sidecars);
        colocation.reunite(&view, &mut draft);
        orchestrator::orchestrate(&view, &sidecars, &mut draft);
        rebalance::improve(&view, &self.grouped, &mut self.agenda.balanced, &mut draft);
        scheduler::schedule(&mut view, &sidecars, &colocation, &mut draft);
        history::prune(&view, &mut draft);
        revision::record_outcomes(state, &mut draft);
        authority::settle(state, &mut draft);
        membership::set_roles(&view, &mut draft);
        let voters = membership::choose_voters(&view, &mut draft);
        for group in view.groups.iter().filter(|group| !draft.unconverged.contains(&group.id)) {
            // A task may be waiting only for resources that this plan allocated to others.
            if draft.is_empty() || !self.tally.waiting.contains_key(&group.id) {
                self.agenda.rest(group);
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
        heard: &SessionView,
        verdicts: BTreeMap<NodeId, NodeState>,
        now: Timestamp,
    ) {
        // These changes are rare and can affect anything, so start over.
        if now < self.now
            || heard.leading_since != self.leading_since
            || state.cluster() != self.state.cluster()
            || state.networks() != self.state.networks()
            || state.protection() != self.state.protection()
            || state.disks() != self.state.disks()
            || state.clock_steps() != self.state.clock_steps()
        {
            *self = Self { leading_since: heard.leading_since, ..Self::default() };
        }
        let before = std::mem::replace(&mut self.state, state.clone());
        let changes = Changes::between(&before, state);
        let leaving = heard.contacts.iter().filter(|(_, contact)| contact.is_leaving);
        let leaving: BTreeSet<NodeId> = leaving.map(|(node, _)| *node).collect();
        let mut nodes = &leaving ^ &self.leaving;
        nodes.extend(changes.nodes.iter().map(|change| change.object().id));
        let judged = verdicts.iter().filter(|(node, it)| self.verdicts.get(node) != Some(it));
        nodes.extend(judged.map(|(node, _)| *node));
        (self.verdicts, self.leaving, self.now) = (verdicts, leaving, now);

        let mut may_have_room = !nodes.is_empty()
            || !changes.tasks.is_empty()
            || before.attached_containers() != state.attached_containers();
        for change in &changes.services {
            may_have_room |= self.agenda.note_service(change);
        }
        for change in &changes.tasks {
            for (task, step) in change.sides().into_iter().zip([-1, 1]) {
                task.inspect(|task| self.tally.count(task, step));
            }
            self.agenda.note_task(change, [&before, state]);
        }
        self.agenda.note_nodes(&nodes, state);
        self.agenda.note_volumes([&before, state]);
        if before.images() != state.images() {
            self.agenda.add_prefetches(state);
        }
        // A new volume is placed to suit all services that share it.
        may_have_room |= changes.services.iter().any(|change| {
            change.sides().into_iter().flatten().any(|it| !it.spec.task.container.mounts.is_empty())
        }) || before.volumes() != state.volumes();
        if may_have_room || changes.services.iter().any(dependency::may_be_met_by) {
            self.add_waiting();
        }
    }

    /// Marks all services with unassigned tasks dirty. Returns whether the dirty set grew.
    fn add_waiting(&mut self) -> bool {
        self.tally.waiting.keys().filter(|service| self.agenda.add(**service)).count() > 0
    }
}

#[cfg(test)]
mod tests;
