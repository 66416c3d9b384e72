//! One node's session, at the leader's end.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Availability, ClusterState, Command, DesiredState, NetworkMap, Node, NodeDescription, NodeId,
    NodeState, Peer, PrefetchCommand, Slot, Task, TaskReport,
    format::{SchemaCapabilities, Unknown},
    snapshot,
};
use bramble_peering::session::{
    Hello, LeaderMessage, NodeMessage, Receiver, Sender, SessionError, Welcome, leader_side,
};
use bramble_planner::prefetch::OrderFeed;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};

use super::{
    Ack, Batch, Caller, Context, assignments::AssignmentTracker, inventory::Unacknowledged,
    managers, peer,
};
use crate::{admission::check_witness_host, consensus::outdated::refusals, contacts::OpenContact};

/// Timeout for a node's hello message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to hold a hello while there is no leader. An election usually ends sooner, so the node
/// gets the right response on its first attempt.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// A message that cannot be sent for this long ends the session.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// Session idle timeout. The node is marked as down long before this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Acknowledgements that wait to be sent.
const MAX_PENDING_ACKS: usize = 64;

/// The reason that a session ended, for logging.
struct SessionEnd(String);

/// One node's open session.
struct Session {
    context: Context,
    node: NodeId,
    term: u64,
    sender: Sender<LeaderMessage>,
    receiver: Receiver<NodeMessage>,
    contact: OpenContact,
    replaced: oneshot::Receiver<()>,
    ack: mpsc::Receiver<Ack>,
    ack_sender: mpsc::Sender<Ack>,
    assignments: AssignmentTracker,
    prefetches: OrderFeed,
    /// The last map sent.
    map: Option<Arc<NetworkMap>>,
    managers: Vec<Peer>,
    is_leaving: bool,
    /// The node's full description, deferred until older nodes support it.
    deferred_description: Option<NodeDescription>,
    /// Its description with the gateways, which earlier releases cannot read.
    awaiting_ingress: Option<NodeDescription>,
    description_sequence: u64,
    unacknowledged: Unacknowledged,
    idle_deadline: Instant,
}

enum Event {
    Received(Box<Result<Option<NodeMessage>, SessionError>>),
    StateChanged,
    MapChanged,
    LeadershipChanged,
    Ack(Ack),
    Replaced,
    IdleTimeout,
}

/// Serves a node that opened a connection, until either side ends it.
pub(super) async fn serve<S>(context: Context, caller: Caller<S>)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let Caller { node, stream } = caller;
    let (mut sender, mut receiver) = leader_side(stream);
    let hello = match timeout(HELLO_TIMEOUT, receiver.receive()).await {
        Ok(Ok(Some(NodeMessage::Hello(hello)))) => hello,
        other => {
            tracing::debug!(%node, ?other, "connection did not start with a hello message");
            return;
        }
    };
    match admit(&context, node, &hello).await {
        Ok((contact, replaced, term)) => {
            let (ack_sender, ack) = mpsc::channel(MAX_PENDING_ACKS);
            let session = Session {
                context,
                node,
                term,
                sender,
                receiver,
                contact,
                replaced,
                ack,
                ack_sender,
                assignments: AssignmentTracker::default(),
                prefetches: OrderFeed::default(),
                map: None,
                managers: Vec::new(),
                is_leaving: false,
                deferred_description: None,
                awaiting_ingress: None,
                description_sequence: 0,
                unacknowledged: Unacknowledged::default(),
                idle_deadline: Instant::now() + IDLE_TIMEOUT,
            };
            let SessionEnd(reason) = session.run(hello.description).await;
            tracing::info!(%node, reason, "session ended");
        }
        Err(response) => {
            if let Err(error) = sender.send(response).await {
                tracing::debug!(%node, %error, "node disconnected before the response");
            }
        }
    }
}

/// Accepts a session, or returns a redirect or rejection.
async fn admit(
    context: &Context,
    node: NodeId,
    hello: &Hello,
) -> Result<(OpenContact, oneshot::Receiver<()>, u64), LeaderMessage> {
    if !is_live_leader(context).await {
        let (leader, managers) = context.redirect_targets();
        let leader = leader.filter(|leader| leader.id != context.consensus.me);
        return Err(LeaderMessage::NotLeader { leader, managers });
    }
    let refused = |reason: String| LeaderMessage::Refused { reason };
    let state = context.consensus.state();
    if state.node(node).is_none() {
        let reason = match state.removed_nodes().contains_key(&node) {
            true => "this node was removed from the cluster",
            false => "this node is not a member of the cluster",
        };
        return Err(refused(reason.to_owned()));
    }
    if let Some(unknown) = unsupported_feature(&state, &hello.description) {
        let reason = format!(
            "this node runs an older version that does not support {unknown}, which the cluster \
             uses: update this node"
        );
        return Err(refused(reason));
    }
    if hello.description.is_witness {
        check_witness_host(&state, &hello.description.addresses).map_err(refused)?;
    }
    let term = context.consensus.leadership().term;
    let (contact, replaced) = context
        .contacts
        .open(term, (node, hello.instance), context.consensus.now())
        .map_err(|error| refused(error.to_string()))?;
    Ok((contact, replaced, term))
}

/// A feature of the state that the node's firmware lacks. Such a node gets no partial state.
fn unsupported_feature(state: &ClusterState, node: &NodeDescription) -> Option<Unknown> {
    let capabilities = &node.capabilities;
    if capabilities.is_empty() || capabilities == SchemaCapabilities::own() {
        return None;
    }
    capabilities.lacks(&snapshot::used(state))
}

/// Whether this node is the leader of a live quorum. Waits briefly if there is no leader.
async fn is_live_leader(context: &Context) -> bool {
    let mut leadership = context.consensus.leadership.clone();
    let decided = async {
        loop {
            let current = leadership.borrow_and_update().clone();
            match current.leader {
                // Without a live quorum this node may be deposed, so wait for a successor.
                _ if current.is_leader_here && context.consensus.live_quorum_age().is_some() => {
                    return true;
                }
                Some(leader) if leader != context.consensus.me => return false,
                // A worker does not see elections, so waiting would not help.
                None if current.voters.is_empty() => return false,
                _ => {}
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return false },
                () = tokio::time::sleep(Duration::from_millis(50)) => {}
            }
        }
    };
    timeout(ELECTION_WAIT, decided).await.unwrap_or(false)
}

impl Session {
    async fn run(mut self, description: NodeDescription) -> SessionEnd {
        match self.serve_messages(description).await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn serve_messages(&mut self, description: NodeDescription) -> Result<!, SessionEnd> {
        let state = self.context.consensus.state.borrow_and_update().clone();
        self.context.consensus.leadership.borrow_and_update();
        let leadership = self.context.consensus.leadership();
        self.managers = managers(&state, &leadership.voters);
        let welcome = Welcome {
            leader: self.context.consensus.me,
            term: self.term,
            now: self.context.consensus.now(),
            managers: self.managers.clone(),
        };
        self.send(LeaderMessage::Welcome(welcome)).await?;
        self.assign(&state).await?;
        self.send_map().await?;
        self.describe(&state, description).await?;
        loop {
            match self.next().await {
                Event::Received(received) => match *received {
                    Ok(Some(message)) => self.handle_message(message).await?,
                    Ok(None) => return Err(session_end("the node closed the connection")),
                    Err(error) => return Err(session_end(error)),
                },
                Event::StateChanged => self.state_changed().await?,
                Event::MapChanged => self.send_map().await?,
                Event::LeadershipChanged => self.leadership_changed().await?,
                Event::Ack(ack) => self.acknowledge(ack).await?,
                Event::Replaced => {
                    // The end of the leadership has the same effect, and may be seen here first.
                    self.leadership_changed().await?;
                    return Err(session_end("replaced by a newer session"));
                }
                Event::IdleTimeout => return Err(session_end("the node missed its heartbeats")),
            }
        }
    }

    /// Waits for the next event. Every branch is cancel-safe.
    async fn next(&mut self) -> Event {
        let consensus = &mut self.context.consensus;
        tokio::select! {
            message = self.receiver.receive() => Event::Received(Box::new(message)),
            Ok(()) = consensus.state.changed() => Event::StateChanged,
            () = std::future::ready(()), if self.assignments.is_behind => Event::StateChanged,
            Ok(()) = consensus.leadership.changed() => Event::LeadershipChanged,
            Ok(()) = self.context.maps.changed() => Event::MapChanged,
            Some(ack) = self.ack.recv() => Event::Ack(ack),
            _ = &mut self.replaced => Event::Replaced,
            () = sleep_until(self.idle_deadline) => Event::IdleTimeout,
        }
    }

    async fn handle_message(&mut self, message: NodeMessage) -> Result<(), SessionEnd> {
        self.idle_deadline = Instant::now() + IDLE_TIMEOUT;
        let now = self.context.consensus.now();
        match message {
            NodeMessage::Heartbeat { number, sensor_readings } => {
                self.contact.record_heartbeat(now, sensor_readings);
                // The response confirms the node's assignment, so send pending changes first.
                if self.context.consensus.state.has_changed().unwrap_or(false) {
                    self.state_changed().await?;
                }
                // The node must not rely on a leader without a live quorum.
                if let Some(quorum_age) = self.context.consensus.live_quorum_age() {
                    let response = LeaderMessage::HeartbeatAnswer { number, now, quorum_age };
                    self.send(response).await?;
                }
                for overdue in self.unacknowledged.take_overdue() {
                    self.submit_inventory(overdue.command, overdue.ack).await?;
                }
            }
            NodeMessage::Reports { sequence, reports } => {
                self.contact.record_heartbeat(now, None);
                self.report(sequence, reports).await?;
            }
            NodeMessage::Images { sequence, images } => {
                let command = Command::ReportImages { node: self.node, images };
                self.submit_inventory(command, Ack::Images(sequence)).await?;
            }
            NodeMessage::Describe(description) => {
                let state = self.context.consensus.state();
                self.describe(&state, description).await?;
            }
            NodeMessage::Prefetched(report) => {
                let command = PrefetchCommand::Report(report);
                let commands = vec![Command::Prefetch { node: self.node, command }];
                self.submit(Batch { commands, ack: None }).await?;
            }
            NodeMessage::Leaving => {
                self.contact.mark_leaving();
                self.is_leaving = true;
                let state = self.context.consensus.state();
                self.allow_leave(&state).await?;
            }
            NodeMessage::Hello(_) => return Err(session_end("duplicate hello message")),
        }
        Ok(())
    }

    async fn state_changed(&mut self) -> Result<(), SessionEnd> {
        let state = self.context.consensus.state.borrow_and_update().clone();
        if state.node(self.node).is_none() {
            let reason = "this node was removed from the cluster".to_owned();
            self.send(LeaderMessage::Refused { reason }).await?;
            return Err(session_end("the node was removed"));
        }
        self.assign(&state).await?;
        self.allow_leave(&state).await?;
        let is_due = state.is_ingress_enabled() || self.deferred_description.is_some();
        let full = self.awaiting_ingress.take_if(|_| is_due);
        if let Some(description) = full.or_else(|| self.deferred_description.take()) {
            self.describe(&state, description).await?;
        }
        self.send_managers(&state).await
    }

    async fn leadership_changed(&mut self) -> Result<(), SessionEnd> {
        let leadership = self.context.consensus.leadership.borrow_and_update().clone();
        if leadership.is_leader_here && leadership.term == self.term {
            let state = self.context.consensus.state();
            return self.send_managers(&state).await;
        }
        let (_, managers) = self.context.redirect_targets();
        let state = self.context.consensus.state();
        let leader = leadership.leader.filter(|leader| *leader != self.context.consensus.me);
        let leader = leader.and_then(|leader| peer(&state, leader));
        self.send(LeaderMessage::NotLeader { leader, managers }).await?;
        Err(session_end("this node is no longer the leader"))
    }

    /// Sends any changes to the node's assignment.
    async fn assign(&mut self, state: &Arc<ClusterState>) -> Result<(), SessionEnd> {
        if let Some(prefetches) = self.prefetches.changed(state, self.node) {
            self.send(LeaderMessage::Prefetches(prefetches)).await?;
        }
        let Some(change) = self.assignments.next_change(state, self.node, self.term) else {
            return Ok(());
        };
        self.send(LeaderMessage::Assignment(Box::new(change))).await
    }

    /// Sends network map changes. The term's first map may not exist yet.
    async fn send_map(&mut self) -> Result<(), SessionEnd> {
        let computed = self.context.maps.borrow_and_update().clone();
        if computed.map.generation.term != self.term {
            return Ok(());
        }
        let change = computed.change_for(self.map.as_ref());
        self.map = Some(computed.map);
        self.send(LeaderMessage::NetworkMap(change)).await
    }

    /// Notifies a leaving node, once, when it may shut down.
    async fn allow_leave(&mut self, state: &ClusterState) -> Result<(), SessionEnd> {
        if self.is_leaving && may_leave(state, self.node) {
            self.is_leaving = false;
            self.send(LeaderMessage::MayLeave).await?;
        }
        Ok(())
    }

    async fn send_managers(&mut self, state: &ClusterState) -> Result<(), SessionEnd> {
        let leadership = self.context.consensus.leadership();
        let managers = managers(state, &leadership.voters);
        if managers == self.managers {
            return Ok(());
        }
        self.managers.clone_from(&managers);
        self.send(LeaderMessage::Managers(managers)).await
    }

    async fn report(
        &mut self,
        sequence: u64,
        mut reports: Vec<TaskReport>,
    ) -> Result<(), SessionEnd> {
        // Nodes always send reasons, because an earlier leader skips unknown fields.
        for TaskReport { status, .. } in &mut reports {
            status.reason = self.context.consensus.state().storable_reason(status.reason);
        }
        let command = Command::ReportTasks { node: self.node, reports };
        let ack = Some((self.ack_sender.clone(), Ack::Reports(sequence)));
        self.submit(Batch { commands: vec![command], ack }).await
    }

    async fn describe(
        &mut self,
        state: &ClusterState,
        mut description: NodeDescription,
    ) -> Result<(), SessionEnd> {
        self.awaiting_ingress = None;
        if !state.is_ingress_enabled() && !description.gateways.is_empty() {
            self.awaiting_ingress = Some(description.clone());
            description.gateways.clear();
        }
        let id = self.node;
        let mut command = Command::DescribeNode { id, description };
        self.deferred_description = None;
        if !refusals(state, std::slice::from_ref(&command)).is_empty()
            && let Command::DescribeNode { description, .. } = &mut command
            && description.tunnel_key.is_some()
        {
            // Older nodes lack this field. Commit the rest without waiting for their update.
            self.deferred_description = Some(description.clone());
            description.tunnel_key = None;
        }
        self.description_sequence += 1;
        self.submit_inventory(command, Ack::Description(self.description_sequence)).await
    }

    async fn submit_inventory(&mut self, command: Command, ack: Ack) -> Result<(), SessionEnd> {
        self.unacknowledged.replace(command.clone(), ack);
        let ack = Some((self.ack_sender.clone(), ack));
        self.submit(Batch { commands: vec![command], ack }).await
    }

    async fn acknowledge(&mut self, ack: Ack) -> Result<(), SessionEnd> {
        self.unacknowledged.remove(ack);
        match ack {
            Ack::Reports(sequence) => self.send(LeaderMessage::ReportsTaken { sequence }).await,
            Ack::Images(sequence) => self.send(LeaderMessage::ImagesTaken { sequence }).await,
            Ack::Description(_) => Ok(()),
        }
    }

    async fn submit(&mut self, batch: Batch) -> Result<(), SessionEnd> {
        self.context
            .batches
            .send(batch)
            .await
            .map_err(|_| session_end("the manager is shutting down"))
    }

    async fn send(&mut self, message: LeaderMessage) -> Result<(), SessionEnd> {
        match timeout(SEND_TIMEOUT, self.sender.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(session_end(error)),
            Err(_) => Err(session_end("timed out sending a message")),
        }
    }
}

/// Whether a leaving node may shut down: either the planner has stopped all its movable tasks,
/// which it does once their replacements run, or no other node accepts tasks.
fn may_leave(state: &ClusterState, node: NodeId) -> bool {
    let takes_tasks = |other: &Node| {
        other.id != node
            && other.status.state == NodeState::Ready
            && other.spec.availability == Availability::Active
    };
    let is_replaceable = |task: &Task| {
        matches!(task.slot, Slot::Replica(_))
            && task.desired == DesiredState::Running
            && !task.status.state.is_terminal()
    };
    !state.nodes().values().any(|other| takes_tasks(other))
        || !state.tasks_on(node).any(|task| is_replaceable(task))
}

fn session_end(reason: impl ToString) -> SessionEnd {
    SessionEnd(reason.to_string())
}
