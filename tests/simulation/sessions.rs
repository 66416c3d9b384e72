//! Sessions between leaders and nodes, with message faults.

use std::sync::Arc;

use bramble_cluster::{
    Assignment, ClusterState, Command, NodeAdmission, NodeDescription, NodeId, NodeSpec, NodeState,
    Platform, TaskReport, format::SchemaCapabilities,
};
use bramble_planner::assignment;

use super::{
    consensus::{Contact, Fingerprint, Origin},
    invariants::CheckResult,
    node::{NodeIndex, Session, SimulatedNode},
    world::{Event, World},
};

/// The heartbeat interval in milliseconds.
const HEARTBEAT: u64 = 200;
/// The maximum age of a leader's quorum confirmation in a response.
const QUORUM_AGE: u64 = 100;
/// The round-trip time of a heartbeat.
const ROUND_TRIP: u64 = 10;

impl World {
    /// The node's last quorum confirmation. It is computed, because heartbeats are not events. The
    /// leader sends a changed assignment before its heartbeat response.
    pub(super) fn confirmed_at(&self, node_index: NodeIndex) -> Option<u64> {
        let node = &self.nodes[node_index];
        let known = node.agent.confirmed_at;
        let Some(session) = node.agent.session.filter(|_| self.has_live_session(node_index)) else {
            return known;
        };
        if self.leader().is_none_or(|(term, ..)| term != session.term) {
            return known;
        }
        let contact = &self.consensus.leaderships[&session.term].contacts[&node_index];
        let has_pending_assignment = contact.is_sending || contact.in_flight > 0;
        if contact.sent.is_none() || (has_pending_assignment && !self.options.responses_overtake) {
            return known;
        }
        let since = (self.now - session.opened_at).checked_sub(ROUND_TRIP);
        let sent_at = since.map(|since| session.opened_at + since / HEARTBEAT * HEARTBEAT);
        known.max(sent_at.map(|sent_at| sent_at - QUORUM_AGE))
    }

    /// Whether the node's session is open at both ends and the link is up.
    pub(super) fn has_live_session(&self, node_index: NodeIndex) -> bool {
        let Some(session) = self.nodes[node_index].agent.session else { return false };
        let Some(leadership) = self.consensus.leaderships.get(&session.term) else { return false };
        let contact = leadership.contacts.get(&node_index);
        self.nodes[node_index].can_reach(&self.nodes[leadership.node_index])
            && contact.is_some_and(|contact| contact.number == session.number)
    }

    /// Records the heartbeat confirmations so far. Call it before changing their inputs.
    pub(super) fn record_confirmations(&mut self) {
        for node_index in 0..self.nodes.len() {
            self.nodes[node_index].agent.confirmed_at = self.confirmed_at(node_index);
        }
    }

    /// Changes power, links or daemons, and propagates the effects.
    pub(super) fn change_links(&mut self, change: impl FnOnce(&mut Self)) {
        self.record_confirmations();
        change(self);
        let (now, nodes) = (self.now, &self.nodes);
        for leadership in self.consensus.leaderships.values_mut() {
            for (node_index, contact) in &mut leadership.contacts {
                let session = nodes[*node_index].agent.session;
                let is_current = session.is_some_and(|session| session.number == contact.number);
                if is_current && nodes[*node_index].can_reach(&nodes[leadership.node_index]) {
                    contact.unreachable_since = None;
                } else {
                    contact.unreachable_since.get_or_insert(now);
                }
            }
        }
        for node_index in 0..self.nodes.len() {
            let delay = self.random.between(300, 1_000);
            self.schedule_in(delay, Event::Connect(node_index));
        }
        for term in self.consensus.leaderships.keys().copied().collect::<Vec<_>>() {
            self.wake_leader(term, 10);
        }
        for node_index in 0..self.nodes.len() {
            self.wake_agent(node_index, 10);
        }
        self.call_election();
        self.notify_stale_leaders();
        if let Some((_, leader, _)) = self.leader() {
            for node_index in (0..self.nodes.len()).filter(|node_index| *node_index != leader) {
                let delay = self.random.wait(100);
                self.schedule_in(delay, Event::Apply(node_index));
            }
        }
    }

    /// Connects a node without a session to a leader, if it can reach one.
    pub(super) fn connect(&mut self, node_index: NodeIndex) {
        if !self.nodes[node_index].is_up || self.has_live_session(node_index) {
            return;
        }
        let nodes = &self.nodes;
        let mut choices: Vec<u64> = self
            .consensus
            .leaderships
            .iter()
            .filter(|(_, it)| nodes[node_index].can_reach(&nodes[it.node_index]))
            .map(|(term, _)| *term)
            .collect();
        if choices.len() > 1 && !self.random.percent(10) {
            choices.drain(..choices.len() - 1);
        }
        let Some(term) = choices.first().copied() else {
            let delay = self.random.between(200, 900);
            self.schedule_in(delay, Event::Connect(node_index));
            return;
        };
        let leader = self.consensus.leaderships[&term].node_index;
        let id = self.nodes[node_index].id;
        let Some(replica) = &self.nodes[leader].replica else { return };
        if replica.state.removed_nodes().contains_key(&id) {
            self.refuse(node_index);
        } else if replica.state.node(id).is_none() {
            let admission =
                admission(&self.nodes[node_index], node_index, self.options.tracks_volumes);
            let command = Command::AdmitNode(Box::new(admission));
            self.propose(term, vec![command], Origin::Operator);
            let delay = self.random.between(100, 500);
            self.schedule_in(delay, Event::Connect(node_index));
        } else {
            self.open_session(term, node_index, id);
        }
    }

    /// Rejects a removed node, which restarts with a blank SD card.
    fn refuse(&mut self, node_index: NodeIndex) {
        let delay = self.random.between(500, 3_000);
        if self.consensus.voters.contains(&self.nodes[node_index].id) {
            self.schedule_in(delay, Event::Connect(node_index));
        } else {
            self.replace_card(node_index);
        }
    }

    fn open_session(&mut self, term: u64, node_index: NodeIndex, node: NodeId) {
        self.record_confirmations();
        let (number, now) = (self.consensus.next_number(), self.now);
        self.trace(|| format!("node {node_index} opens session {number} in term {term}"));
        let contact = Contact {
            node,
            number,
            opened_at: now,
            unreachable_since: None,
            is_connected: true,
            is_leaving: false,
            sent: None,
            is_sending: false,
            in_flight: 0,
        };
        for (other, leadership) in &mut self.consensus.leaderships {
            if *other == term {
                leadership.contacts.insert(node_index, contact.clone());
            } else if let Some(contact) = leadership.contacts.get_mut(&node_index) {
                contact.is_connected = false;
                contact.unreachable_since.get_or_insert(now);
            }
        }
        let agent = &mut self.nodes[node_index].agent;
        agent.session = Some(Session { term, number, opened_at: now });
        for task in agent.observed.tasks.values_mut() {
            task.reported = None;
        }
        self.dispatch_all(term);
        self.wake_leader(term, 3);
        self.wake_agent(node_index, 10);
    }

    /// Schedules the dispatch of assignments to nodes whose tasks have changed.
    pub(super) fn dispatch_all(&mut self, term: u64) {
        self.close_removed(term);
        let Some(leadership) = self.consensus.leaderships.get(&term) else { return };
        let Some(replica) = &self.nodes[leadership.node_index].replica else { return };
        let stale: Vec<NodeIndex> = leadership
            .contacts
            .iter()
            .filter(|(_, it)| !it.is_sending && it.is_connected)
            .filter(|(_, it)| it.sent != Some(fingerprint(&replica.state, it.node)))
            .map(|(node_index, _)| *node_index)
            .collect();
        for node_index in stale {
            self.nodes[node_index].agent.confirmed_at = self.confirmed_at(node_index);
            let delay = self.random.between(1, 10);
            self.schedule_in(delay, Event::Dispatch { term, node_index });
            let leadership = self.consensus.leaderships.get_mut(&term);
            if let Some(contact) = leadership.and_then(|it| it.contacts.get_mut(&node_index)) {
                contact.is_sending = true;
            }
        }
    }

    /// Closes the sessions of removed nodes.
    fn close_removed(&mut self, term: u64) {
        let Some(leadership) = self.consensus.leaderships.get_mut(&term) else { return };
        let Some(replica) = &self.nodes[leadership.node_index].replica else { return };
        let is_member = |contact: &Contact| replica.state.node(contact.node).is_some();
        let removed = leadership.contacts.extract_if(.., |_, contact| !is_member(contact));
        for (node_index, _) in removed.collect::<Vec<_>>() {
            self.schedule_in(10, Event::Connect(node_index));
        }
    }

    /// Sends an assignment, which may be delayed or duplicated, or break the session.
    pub(super) fn dispatch(&mut self, term: u64, node_index: NodeIndex) {
        let Some(leadership) = self.consensus.leaderships.get_mut(&term) else { return };
        let Some(replica) = &self.nodes[leadership.node_index].replica else { return };
        let Some(contact) = leadership.contacts.get_mut(&node_index) else { return };
        if !contact.is_connected {
            contact.is_sending = false;
            return;
        }
        let session = contact.number;
        let fault_percent = self.conditions.message_fault_percent;
        if self.random.percent(fault_percent) {
            // It is lost, together with all later heartbeat responses.
            self.break_session(node_index, session);
            return;
        }
        contact.is_sending = false;
        contact.sent = Some(fingerprint(&replica.state, contact.node));
        let mut assignment = assignment(&replica.state, contact.node, term);
        for task in assignment.tasks.iter_mut().filter(|_| self.options.skips_handover) {
            task.is_withheld &= task.volumes.is_empty();
        }
        let assignment = Arc::new(assignment);
        let mut delay = self.random.between(1, 10);
        if self.random.percent(fault_percent) {
            delay += self.random.between(1, 1_000);
        }
        if self.random.percent(fault_percent) {
            let late = delay + self.random.between(1, 5_000);
            let assignment = Arc::clone(&assignment);
            let message = Event::Assigned { node_index, session, assignment, is_duplicate: true };
            self.schedule_in(late, message);
        }
        let leadership = self.consensus.leaderships.get_mut(&term);
        if let Some(contact) = leadership.and_then(|it| it.contacts.get_mut(&node_index)) {
            contact.in_flight += 1;
        }
        let message = Event::Assigned { node_index, session, assignment, is_duplicate: false };
        self.schedule_in(delay, message);
    }

    fn break_session(&mut self, node_index: NodeIndex, number: u64) {
        self.record_confirmations();
        let now = self.now;
        for leadership in self.consensus.leaderships.values_mut() {
            if let Some(contact) = leadership.contacts.get_mut(&node_index)
                && contact.number == number
            {
                contact.is_connected = false;
                contact.unreachable_since.get_or_insert(now);
            }
        }
        let session = &mut self.nodes[node_index].agent.session;
        *session = session.filter(|session| session.number != number);
        let delay = self.random.between(20, 600);
        self.schedule_in(delay, Event::Connect(node_index));
    }

    /// Receives an assignment, which may be duplicated, reordered or from an old session.
    pub(super) fn receive_assignment(
        &mut self,
        node_index: NodeIndex,
        session: u64,
        assignment: &Arc<Assignment>,
        is_duplicate: bool,
    ) -> CheckResult {
        let node = &self.nodes[node_index];
        if !node.is_up {
            return Ok(());
        }
        let is_current = node.agent.session.is_some_and(|it| it.number == session);
        if is_current && !self.has_live_session(node_index) {
            // The transport repeats it until the session ends.
            let assignment = Arc::clone(assignment);
            let message = Event::Assigned { node_index, session, assignment, is_duplicate };
            self.schedule_in(100, message);
            return Ok(());
        }
        let term = self.nodes[node_index].agent.session.map(|it| it.term).filter(|_| is_current);
        let leadership = term.and_then(|term| self.consensus.leaderships.get_mut(&term));
        let contact = leadership.and_then(|it| it.contacts.get_mut(&node_index));
        if let Some(contact) = contact.filter(|it| !is_duplicate && it.number == session) {
            contact.in_flight -= 1;
        }
        let node = &mut self.nodes[node_index];
        if node.accept(assignment) {
            let incarnation = (node.boot_count, node.daemon_epoch);
            self.checkers.check_assignment(node_index, incarnation, assignment.generation)?;
            self.wake_agent(node_index, 5);
        }
        Ok(())
    }

    /// Sends the agent's reports to its leader, if it has one.
    pub(super) fn report(&mut self, node_index: NodeIndex, reports: Vec<TaskReport>) {
        let Some(session) = self.nodes[node_index].agent.session.filter(|_| !reports.is_empty())
        else {
            return;
        };
        let node = self.nodes[node_index].id;
        let (term, session) = (session.term, session.number);
        let fault_percent = self.conditions.message_fault_percent;
        let mut delay = self.random.between(1, 10);
        if self.random.percent(fault_percent) {
            delay += self.random.between(1, 1_000);
        }
        if self.random.percent(fault_percent) {
            let late = delay + self.random.between(1, 5_000);
            let reports = reports.clone();
            self.schedule_in(late, Event::Reported { node_index, node, term, session, reports });
        }
        if !self.random.percent(fault_percent) {
            self.schedule_in(delay, Event::Reported { node_index, node, term, session, reports });
        }
    }

    pub(super) fn receive_reports(
        &mut self,
        node_index: NodeIndex,
        node: NodeId,
        (term, session): (u64, u64),
        reports: Vec<TaskReport>,
    ) {
        let Some(leadership) = self.consensus.leaderships.get(&term) else { return };
        if self.nodes[node_index].can_reach(&self.nodes[leadership.node_index]) {
            let states = reports.iter().map(|report| (report.id, report.status.state)).collect();
            let origin = Origin::Reports { node_index, session, states };
            self.propose(term, vec![Command::ReportTasks { node, reports }], origin);
        }
    }
}

/// A node's join request.
pub(super) fn admission(
    node: &SimulatedNode,
    node_index: NodeIndex,
    tracks_volumes: bool,
) -> NodeAdmission {
    NodeAdmission {
        id: node.id,
        spec: NodeSpec::default(),
        description: NodeDescription {
            hostname: format!("node-{node_index}"),
            platform: Platform { os: "linux".into(), architecture: "arm64".into() },
            resources: node.resources,
            capabilities: if tracks_volumes {
                SchemaCapabilities::own().clone()
            } else {
                SchemaCapabilities::default()
            },
            ..NodeDescription::default()
        },
        key: bramble_cluster::Digest::default(),
    }
}

fn fingerprint(state: &ClusterState, node: NodeId) -> Fingerprint {
    let is_down = state.node(node).is_some_and(|node| node.status.state == NodeState::Down);
    let mut fingerprint = Fingerprint { tasks: 0, newest: 0, ids: 0, is_down };
    for volume in state.volumes().on_node(node) {
        fingerprint.newest = fingerprint.newest.max(volume.version.0);
        fingerprint.ids = fingerprint.ids.wrapping_add(volume.copy.id.bits());
    }
    for task in state.tasks_on(node) {
        fingerprint.tasks += 1;
        fingerprint.newest = fingerprint.newest.max(task.version.0);
        fingerprint.ids = fingerprint.ids.wrapping_add(task.id.bits());
    }
    fingerprint
}
