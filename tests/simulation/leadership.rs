//! Elections, proposals and commits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{ClusterState, Command, Entry, NodeId, Timestamp, snapshot};
use bramble_planner::{self as planner, Planner, SessionView};

use super::{
    consensus::{Leadership, Origin, Proposal},
    invariants::{CheckResult, CommitInfo, converged_plan_is_empty, incremental_plan_is_exact},
    node::{NodeIndex, Replica},
    world::{Event, World},
};

/// How long a leader waits for its own proposal before it plans again.
const PROPOSAL_TIMEOUT: u64 = 1_000;

impl World {
    /// Elects a leader if there is none.
    pub(super) fn elect(&mut self) -> CheckResult {
        self.consensus.is_electing = false;
        if self.leader().is_some() {
            return Ok(());
        }
        let candidates: Vec<NodeIndex> =
            (0..self.nodes.len()).filter(|it| self.has_quorum(*it)).collect();
        if candidates.is_empty() {
            return Ok(());
        }
        let node_index = self.random.pick(&candidates);
        self.become_leader(node_index)
    }

    /// Schedules an election if one is needed and possible.
    pub(super) fn call_election(&mut self) {
        let is_needed = self.leader().is_none() && !self.consensus.is_electing;
        if is_needed && (0..self.nodes.len()).any(|node_index| self.has_quorum(node_index)) {
            self.consensus.is_electing = true;
            let delay = self.random.between(300, 1_200);
            self.schedule_in(delay, Event::Elect);
        }
    }

    /// Makes a node the leader. Its predecessor may not have noticed yet.
    pub(super) fn become_leader(&mut self, node_index: NodeIndex) -> CheckResult {
        self.record_confirmations();
        self.catch_up(node_index)?;
        let before = self.consensus.former_leader.replace(self.nodes[node_index].id);
        self.consensus.term += 1;
        let (now, term) = (self.now, self.consensus.term);
        self.trace(|| format!("node {node_index} leads in term {term}"));
        let behind = self.consensus.last_at.as_millis().saturating_sub(now);
        let clock_offset = self.nodes[node_index].skew.max(behind);
        // An earlier leadership on this node ends immediately.
        self.consensus.leaderships.retain(|_, it| it.node_index != node_index);
        let leadership = Leadership {
            node_index,
            since: Timestamp::from_millis(now + clock_offset),
            clock_offset,
            former_leader: before.filter(|before| *before != self.nodes[node_index].id),
            contacts: BTreeMap::new(),
            pending_proposal: None,
            wake_at: None,
            planner: Planner::default(),
        };
        self.consensus.leaderships.insert(term, leadership);
        self.inherit(term, term - 1)?;
        self.wake_leader(term, 1);
        self.notify_stale_leaders();
        for node_index in 0..self.nodes.len() {
            let delay = self.random.between(5, 600);
            self.schedule_in(delay, Event::Connect(node_index));
        }
        Ok(())
    }

    /// Notifies reachable stale leaders of the new term.
    pub(super) fn notify_stale_leaders(&mut self) {
        let Some((latest, leader, _)) = self.leader() else { return };
        let old: Vec<u64> = self.consensus.leaderships.range(..latest).map(|(it, _)| *it).collect();
        for term in old {
            let node_index = self.consensus.leaderships[&term].node_index;
            if self.nodes[node_index].can_reach(&self.nodes[leader]) {
                let delay = self.random.between(5, 500);
                self.schedule_in(delay, Event::Resign(term));
            }
        }
    }

    pub(super) fn resign(&mut self, term: u64) {
        if term == self.consensus.term {
            return;
        }
        let Some(leadership) = self.consensus.leaderships.remove(&term) else { return };
        for node_index in leadership.contacts.into_keys() {
            let delay = self.random.between(5, 300);
            self.schedule_in(delay, Event::Connect(node_index));
        }
    }

    pub(super) fn wake_leader(&mut self, term: u64, within: u64) {
        let at = self.now + self.random.between(0, within);
        self.wake_leader_at(term, at);
    }

    fn wake_leader_at(&mut self, term: u64, at: u64) {
        let Some(leadership) = self.consensus.leaderships.get_mut(&term) else { return };
        if leadership.wake_at.is_none_or(|planned| at < planned) {
            leadership.wake_at = Some(at);
            self.schedule(at, Event::RunLeader(term));
        }
    }

    /// One leader iteration: observe, plan, propose.
    pub(super) fn run_leader(&mut self, term: u64) -> CheckResult {
        let now = self.now;
        let Some(leadership) = self.consensus.leaderships.get_mut(&term) else { return Ok(()) };
        if leadership.wake_at != Some(now) {
            return Ok(());
        }
        leadership.wake_at = None;
        if let Some((_, until)) = leadership.pending_proposal.filter(|(_, until)| now < *until) {
            self.wake_leader_at(term, until);
            return Ok(());
        }
        leadership.pending_proposal = None;
        let sessions = self.session_view(term);
        let Some(leadership) = self.consensus.leaderships.get_mut(&term) else { return Ok(()) };
        let clock = Timestamp::from_millis(now + leadership.clock_offset);
        let clock_offset = leadership.clock_offset;
        let Some(replica) = &self.nodes[leadership.node_index].replica else { return Ok(()) };
        let plan = incremental_plan_is_exact::plan(
            &mut leadership.planner,
            &replica.state,
            &sessions,
            clock,
        )?;
        if self.random.percent(1) {
            converged_plan_is_empty::check_convergence(&replica.state, &sessions, clock)?;
        }
        if plan.is_empty() {
            if let Some(wake_at) = plan.wake_at {
                converged_plan_is_empty::check_wake_time(wake_at, clock)?;
                self.wake_leader_at(term, wake_at.as_millis().saturating_sub(clock_offset));
            }
            return Ok(());
        }
        self.trace(|| format!("term {term} plans {}", format_plan(&plan)));
        let planned_at = replica.state.version();
        let leaving = sessions.contacts.iter().filter(|(_, contact)| contact.is_leaving);
        let leaving = leaving.map(|(node, _)| *node).collect();
        let origin = Origin::Plan { voters: plan.voters, planned_at, leaving };
        let ticket = self.propose(term, plan.commands, origin);
        if let Some(leadership) = self.consensus.leaderships.get_mut(&term) {
            leadership.pending_proposal = Some((ticket, now + PROPOSAL_TIMEOUT));
        }
        self.wake_leader_at(term, now + PROPOSAL_TIMEOUT);
        Ok(())
    }

    /// A leader's in-memory session data.
    pub(super) fn session_view(&self, term: u64) -> SessionView {
        let leadership = &self.consensus.leaderships[&term];
        let contacts = leadership.contacts.values().map(|contact| {
            let end = contact.unreachable_since.unwrap_or(self.now);
            let beats = (end - contact.opened_at) / 200;
            let last_heartbeat = contact.opened_at + beats * 200 + leadership.clock_offset;
            let session = planner::Contact {
                last_contact: Timestamp::from_millis(last_heartbeat),
                is_connected: contact.is_connected,
                is_leaving: contact.is_leaving,
            };
            (contact.node, session)
        });
        SessionView {
            leader: self.nodes[leadership.node_index].id,
            leading_since: leadership.since,
            former_leader: leadership.former_leader,
            voters: self.consensus.voters.clone(),
            contacts: contacts.collect(),
        }
    }

    /// Proposes commands and returns their ticket.
    pub(super) fn propose(&mut self, term: u64, commands: Vec<Command>, origin: Origin) -> u64 {
        let ticket = self.consensus.next_number();
        let proposal = Proposal { term, commands, origin, is_late: false };
        self.consensus.proposals.insert(ticket, proposal);
        let delay = self.random.between(2, 40);
        self.schedule_in(delay, Event::Commit(ticket));
        ticket
    }

    /// Commits a proposal in order, if its leader still leads. Without a leader it waits for a
    /// quorum or an election. An operator's request may still commit later.
    pub(super) fn commit_or_drop(&mut self, ticket: u64) -> CheckResult {
        let Some(proposal) = self.consensus.proposals.get(&ticket) else { return Ok(()) };
        let (latest, is_late) = (self.consensus.term, proposal.is_late);
        match self.leader().map(|(term, ..)| term) {
            Some(term) if term == proposal.term => return self.commit_up_to(term, ticket),
            Some(term) if is_late => {
                let proposal =
                    self.consensus.proposals.remove(&ticket).expect("the proposal is pending");
                return self.commit(term, ticket, &proposal);
            }
            _ => {}
        }
        let is_from_operator = matches!(proposal.origin, Origin::Operator);
        let delay = if proposal.term == latest {
            self.random.between(20, 200)
        } else if is_late || (is_from_operator && self.random.percent(30)) {
            self.random.between(10, 4_000)
        } else {
            self.consensus.proposals.remove(&ticket);
            return Ok(());
        };
        if let Some(proposal) = self.consensus.proposals.get_mut(&ticket) {
            proposal.is_late = proposal.term != latest;
        }
        self.schedule_in(delay, Event::Commit(ticket));
        Ok(())
    }

    fn commit_up_to(&mut self, term: u64, ticket: u64) -> CheckResult {
        for ticket in self.tickets_of(term).into_iter().filter(|it| *it <= ticket) {
            let proposal =
                self.consensus.proposals.remove(&ticket).expect("the proposal is pending");
            self.commit(term, ticket, &proposal)?;
            if self.leader().is_none_or(|(leading, ..)| leading != term) {
                break;
            }
        }
        Ok(())
    }

    /// A new leader inherits a prefix of its predecessor's uncommitted proposals, which commit
    /// before its own.
    fn inherit(&mut self, term: u64, before: u64) -> CheckResult {
        let tickets = self.tickets_of(before);
        let inherited = self.random.index(tickets.len() + 1);
        for ticket in tickets.into_iter().take(inherited) {
            let proposal =
                self.consensus.proposals.remove(&ticket).expect("the proposal is pending");
            self.commit(term, ticket, &Proposal { is_late: true, ..proposal })?;
        }
        Ok(())
    }

    /// The tickets of a term's pending proposals, in order.
    fn tickets_of(&self, term: u64) -> Vec<u64> {
        let proposals = self.consensus.proposals.iter();
        proposals.filter(|(_, it)| it.term == term && !it.is_late).map(|(it, _)| *it).collect()
    }

    fn commit(&mut self, term: u64, ticket: u64, proposal: &Proposal) -> CheckResult {
        let leadership = &self.consensus.leaderships[&term];
        let leader = leadership.node_index;
        let clock = Timestamp::from_millis(self.now + leadership.clock_offset);
        let at = clock.max(self.consensus.last_at);
        let entry = Arc::new(Entry { at, commands: proposal.commands.clone() });
        self.consensus.last_at = at;
        self.consensus.log.push(Arc::clone(&entry));
        let replica = self.nodes[leader].replica.as_mut().expect("a leader has a replica");
        let before = replica.state.volumes().clone();
        let outcomes = replica.state.apply(&entry);
        let after = replica.state.volumes().clone();
        if self.options.is_traced {
            for (command, outcome) in entry.commands.iter().zip(&outcomes) {
                let late = if proposal.is_late { " (late)" } else { "" };
                self.trace(|| format!("   {}{late} -> {outcome:?}", format_command(command)));
            }
        }
        let (planned_at, leaving) = match &proposal.origin {
            Origin::Plan { planned_at, leaving, .. } => (Some(*planned_at), leaving.clone()),
            _ => (None, BTreeSet::new()),
        };
        let is_fully_applied = outcomes.iter().all(Result::is_ok);
        let info = CommitInfo { leaving, planned_at, is_fully_applied };
        let state = &self.nodes[leader].replica.as_ref().expect("a leader has a replica").state;
        self.checkers.check_commit(state, &info)?;
        self.after_volume_commit(ticket, [&before, &after]);
        self.after_commit(term, ticket, proposal);
        Ok(())
    }

    fn after_commit(&mut self, term: u64, ticket: u64, proposal: &Proposal) {
        if let Origin::Plan { voters: Some(voters), .. } = &proposal.origin
            && !proposal.is_late
        {
            self.change_voters(voters);
        }
        if let Origin::Reports { node_index, session, states } = &proposal.origin {
            let delay = self.random.between(1, 20);
            let (node_index, session) = (*node_index, *session);
            let states = states.clone();
            self.schedule_in(delay, Event::Acknowledged { node_index, session, states });
        }
        if let Some(leadership) = self.consensus.leaderships.get_mut(&term) {
            leadership.pending_proposal =
                leadership.pending_proposal.filter(|(it, _)| *it != ticket);
        }
        self.dispatch_all(term);
        self.wake_leader(term, 3);
        for node_index in 0..self.nodes.len() {
            let delay = self.random.wait(100);
            if let Some(replica) = &mut self.nodes[node_index].replica
                && !replica.is_applying
            {
                replica.is_applying = true;
                self.schedule_in(delay, Event::Apply(node_index));
            }
        }
    }

    fn change_voters(&mut self, voters: &BTreeSet<NodeId>) {
        let Some((term, leader, _)) = self.leader() else { return };
        let reachable = |node: &&NodeId| {
            let node_index = self.index_of(**node);
            node_index
                .is_some_and(|node_index| self.nodes[node_index].can_reach(&self.nodes[leader]))
        };
        if voters.iter().filter(reachable).count() * 2 <= voters.len() {
            return;
        }
        self.trace(|| format!("voters are {voters:?}"));
        self.consensus.voters.clone_from(voters);
        let state =
            self.nodes[leader].replica.as_ref().map(|replica| snapshot_round_trip(&replica.state));
        for node in &mut self.nodes {
            if !voters.contains(&node.id) {
                node.replica = None;
            } else if node.replica.is_none() {
                let state = state.clone().expect("a leader has a replica");
                node.replica = Some(Replica { state, is_applying: false });
            }
        }
        if self.nodes[leader].replica.is_none() {
            self.consensus.leaderships.remove(&term);
            self.call_election();
        }
    }

    /// Applies new entries on a voter that can reach the leader.
    pub(super) fn run_follower(&mut self, node_index: NodeIndex) -> CheckResult {
        let Some(replica) = &mut self.nodes[node_index].replica else { return Ok(()) };
        replica.is_applying = false;
        let Some((_, leader, _)) = self.leader() else { return Ok(()) };
        if node_index == leader || !self.nodes[node_index].can_reach(&self.nodes[leader]) {
            return Ok(());
        }
        self.catch_up(node_index)?;
        if self.is_healing || self.random.percent(10) {
            let replica = |node_index: NodeIndex| {
                self.nodes[node_index].replica.as_ref().expect("a voter has a replica")
            };
            self.checkers.check_replica(&replica(node_index).state, &replica(leader).state)?;
        }
        Ok(())
    }

    fn catch_up(&mut self, node_index: NodeIndex) -> CheckResult {
        let replica = self.nodes[node_index].replica.as_mut().expect("a voter has a replica");
        for entry in self.consensus.after(replica.state.version().0) {
            replica.state.apply(entry);
        }
        Ok(())
    }
}

/// Round-trips a state through a snapshot.
pub(super) fn snapshot_round_trip(state: &ClusterState) -> ClusterState {
    snapshot::decode(&snapshot::encode(state)).expect("decode the snapshot")
}

fn format_plan(plan: &planner::Plan) -> String {
    let mut text: Vec<String> = plan.commands.iter().map(format_command).collect();
    text.extend(plan.voters.iter().map(|voters| format!("voters {voters:?}")));
    text.join("; ")
}

/// Formats a command on one line.
pub(super) fn format_command(command: &Command) -> String {
    match command {
        Command::CreateService { id, spec } | Command::UpdateService { id, spec, .. } => {
            let kind = format!("{command:?}");
            let kind = kind.split(' ').next().unwrap_or_default().to_owned();
            format!(
                "{kind} {id} {} {:?} on_partition {:?} update {:?} restart {:?} placement {:?}",
                spec.name,
                spec.mode,
                spec.task.on_partition,
                spec.update,
                spec.task.restart,
                spec.task.placement
            )
        }
        Command::AdmitNode(admission) => format!("AdmitNode {}", admission.id),
        other => format!("{other:?}"),
    }
}
