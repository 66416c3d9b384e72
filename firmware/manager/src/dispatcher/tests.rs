//! Tests of the dispatcher and its sessions with scripted nodes.

mod descriptions;
use std::{sync::atomic::Ordering, time::Duration};

use bramble_cluster::{
    Assignment, AssignmentChange, Command, DesiredState, NetworkMap, NodeDescription, TaskId,
    TaskReport, TaskState, TaskStatus,
};
use bramble_peering::session::{
    Hello, LeaderMessage, NodeMessage, Receiver, Sender, Welcome, node_side,
};
use tokio::{io::DuplexStream, task::JoinHandle, time::timeout};

use super::{assignments::is_same_assignment, *};
use crate::{
    consensus_handle::in_memory::{InMemoryConsensus, description, id, service},
    leader::Leader,
};

/// A generous timeout for any step.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The leader's dispatcher and planning loop.
struct Fixture {
    cluster: InMemoryConsensus,
    contacts: Contacts,
    callers: mpsc::Sender<Caller<DuplexStream>>,
    _remote: mpsc::Sender<bramble_peering::PeerStream>,
    running: Vec<JoinHandle<()>>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.running.iter().for_each(JoinHandle::abort);
    }
}

/// A node's end of a session.
struct Node {
    sender: Sender<NodeMessage>,
    receiver: Receiver<LeaderMessage>,
    /// The assignment accumulated from the leader's deltas.
    sent: Assignment,
}

fn start_leader(nodes: u128) -> Fixture {
    start_leader_of(InMemoryConsensus::new(nodes))
}

fn start_leader_of(cluster: InMemoryConsensus) -> Fixture {
    let contacts = Contacts::new();
    let redirect_targets: RedirectTargets = Arc::new(|| {
        let leader = Peer { id: id(8), addresses: Vec::new() };
        (Some(leader.clone()), vec![leader])
    });
    let dispatcher = Dispatcher::new(cluster.consensus.clone(), contacts.clone(), redirect_targets);
    let (_remote, remote_receiver) = mpsc::channel(8);
    let (callers, local_receiver) = mpsc::channel(8);
    let leader = Leader::new(cluster.consensus.clone(), contacts.clone());
    let running = vec![
        tokio::spawn(async { match dispatcher.run(remote_receiver, local_receiver).await {} }),
        tokio::spawn(async { match leader.run().await {} }),
    ];
    Fixture { cluster, contacts, callers, _remote, running }
}

impl Fixture {
    async fn connect(&self, number: u128, instance: u128, description: NodeDescription) -> Node {
        let (near, far) = tokio::io::duplex(256 * 1024);
        let caller = Caller { node: id(number), stream: far };
        assert!(self.callers.send(caller).await.is_ok(), "the dispatcher runs");
        let (sender, receiver) = node_side(near);
        let mut node = Node { sender, receiver, sent: Assignment::default() };
        node.send(NodeMessage::Hello(Hello { instance, description })).await;
        node
    }

    /// Opens a session for node `number` and receives its first assignment.
    async fn session(&self, number: u128) -> Node {
        let mut node = self.connect(number, number, description(number)).await;
        let welcome = node.receive().await;
        let LeaderMessage::Welcome(Welcome { leader, .. }) = welcome else {
            panic!("expected a welcome, got {welcome:?}");
        };
        assert_eq!(leader, id(1));
        let first = node.receive().await;
        let LeaderMessage::Assignment(change) = first else {
            panic!("expected an assignment, got {first:?}")
        };
        node.apply_assignment(*change);
        node
    }
}

impl Node {
    async fn send(&mut self, message: NodeMessage) {
        self.sender.send(message).await.expect("the leader listens");
    }

    async fn receive(&mut self) -> LeaderMessage {
        self.receive_or_end().await.expect("the session is open")
    }

    /// Returns the next message, skipping network maps, which can arrive at any time.
    async fn receive_or_end(&mut self) -> Option<LeaderMessage> {
        loop {
            let next = timeout(TIMEOUT, self.receiver.receive()).await.expect("no timeout");
            match next.unwrap() {
                Some(LeaderMessage::NetworkMap(_)) => {}
                other => return other,
            }
        }
    }

    /// Applies network map deltas until the map has this many tasks.
    async fn map_with(&mut self, tasks: usize) -> NetworkMap {
        let mut map = NetworkMap::default();
        while map.tasks.len() != tasks {
            let next = timeout(TIMEOUT, self.receiver.receive()).await.expect("no timeout");
            if let Some(LeaderMessage::NetworkMap(change)) = next.unwrap() {
                map = map.changed(&change).expect("the delta applies to the previous state");
            }
        }
        map
    }

    /// Waits for an assignment with at least `count` tasks.
    async fn tasks(&mut self, count: usize) -> Vec<TaskId> {
        loop {
            if let LeaderMessage::Assignment(change) = self.receive().await {
                let tasks = self.apply_assignment(*change);
                if tasks.len() >= count {
                    return tasks;
                }
            }
        }
    }

    /// Applies a delta and returns the assigned tasks.
    fn apply_assignment(&mut self, change: AssignmentChange) -> Vec<TaskId> {
        self.sent = self.sent.changed(change).expect("the delta applies to the previous state");
        self.sent.tasks.iter().map(|task| task.id).collect()
    }

    async fn next_ack(&mut self) -> u64 {
        loop {
            if let LeaderMessage::ReportsTaken { sequence } = self.receive().await {
                return sequence;
            }
        }
    }
}

fn reports(ids: &[TaskId], state: TaskState) -> Vec<TaskReport> {
    let status = TaskStatus { state, ..TaskStatus::default() };
    ids.iter().map(|id| TaskReport { id: *id, status: status.clone() }).collect()
}

fn task_states(cluster: &InMemoryConsensus) -> Vec<TaskState> {
    cluster.state().tasks().values().map(|task| task.status.state).collect()
}

#[tokio::test]
async fn a_service_becomes_an_assignment_and_reports_become_its_state() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    fixture.cluster.apply(vec![service(1, 3)]);
    let ids = node.tasks(3).await;
    node.send(NodeMessage::Reports { sequence: 4, reports: reports(&ids, TaskState::Running) })
        .await;
    assert_eq!(node.next_ack().await, 4);
    assert_eq!(task_states(&fixture.cluster), [TaskState::Running; 3]);
}

#[tokio::test]
async fn a_duplicate_report_is_idempotent() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    fixture.cluster.apply(vec![service(1, 1)]);
    let ids = node.tasks(1).await;
    for sequence in [1, 2] {
        let reports = reports(&ids, TaskState::Running);
        node.send(NodeMessage::Reports { sequence, reports }).await;
        assert_eq!(node.next_ack().await, sequence);
    }
    let changes = fixture.cluster.state().tasks()[&ids[0]].version;
    node.send(NodeMessage::Reports { sequence: 3, reports: reports(&ids, TaskState::Starting) })
        .await;
    assert_eq!(node.next_ack().await, 3);
    let task = fixture.cluster.state().tasks()[&ids[0]].clone();
    assert_eq!((task.status.state, task.version), (TaskState::Running, changes));
}

/// Workers have no log but must serve DNS and forward connections.
#[tokio::test]
async fn every_node_receives_the_network_map() {
    let fixture = start_leader(2);
    let (mut first, mut second) = (fixture.session(1).await, fixture.session(2).await);
    fixture.cluster.apply(vec![service(1, 2)]);
    let ids = first.tasks(1).await;
    first
        .send(NodeMessage::Reports { sequence: 1, reports: reports(&ids, TaskState::Running) })
        .await;
    let map = second.map_with(ids.len()).await;
    let service = *map.services.keys().next().unwrap();
    let tasks = map.tasks.iter().filter(|(_, task)| task.service == service);
    let found: Vec<TaskId> = tasks.map(|(id, _)| *id).collect();
    assert_eq!(found, ids);
    assert!(map.tasks.values().all(|task| task.node == id(1)), "{map:?}");
    assert!(!map.nodes[&id(1)].addresses.is_empty());
}

#[tokio::test]
async fn a_nodes_own_reports_cause_no_new_assignment() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    fixture.cluster.apply(vec![service(1, 2)]);
    let ids = node.tasks(2).await;
    node.send(NodeMessage::Reports { sequence: 1, reports: reports(&ids, TaskState::Running) })
        .await;
    assert_eq!(node.receive().await, LeaderMessage::ReportsTaken { sequence: 1 });
    node.send(NodeMessage::Heartbeat { number: 1, sensor_readings: None }).await;
    let response = node.receive().await;
    assert!(matches!(response, LeaderMessage::HeartbeatAnswer { number: 1, .. }), "{response:?}");
}

/// The response confirms the node's assignment and lets it start those tasks. A task that has since
/// been withheld may already run elsewhere.
#[tokio::test]
async fn assignment_changes_precede_the_heartbeat_response() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    fixture.cluster.apply(vec![service(1, 20)]);
    let ids = node.tasks(20).await;
    // Stop the planner, so that each change produces one assignment.
    fixture.running[1].abort();
    for (number, id) in (1..).zip(ids) {
        node.send(NodeMessage::Heartbeat { number, sensor_readings: None }).await;
        fixture
            .cluster
            .apply(vec![Command::SetDesiredState { id, desired: DesiredState::Shutdown }]);
        let message = node.receive().await;
        assert!(matches!(message, LeaderMessage::Assignment(_)), "heartbeat {number}: {message:?}");
        let response = node.receive().await;
        assert!(matches!(response, LeaderMessage::HeartbeatAnswer { .. }), "{response:?}");
    }
}

/// Nothing else changes for a node that recovers from being down, so it would wait forever.
#[tokio::test]
async fn releasing_a_withheld_task_changes_the_assignment() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    fixture.cluster.apply(vec![service(1, 1)]);
    let _ = node.tasks(1).await;
    let free = bramble_planner::assignment(&fixture.cluster.state(), id(1), 1);
    let mut withheld = free.clone();
    withheld.tasks[0].is_withheld = true;
    assert!(is_same_assignment(&free, &free));
    assert!(!is_same_assignment(&free, &withheld) && !is_same_assignment(&withheld, &free));
}

#[tokio::test]
async fn reports_that_come_while_the_log_is_busy_share_an_entry() {
    let fixture = start_leader(3);
    let mut nodes = [fixture.session(1).await, fixture.session(2).await, fixture.session(3).await];
    fixture
        .cluster
        .until("ready", |state| {
            state
                .nodes()
                .values()
                .all(|node| node.status.state == bramble_cluster::NodeState::Ready)
        })
        .await;
    let before = fixture.cluster.entries().len();
    for sequence in 1..=20 {
        for node in &mut nodes {
            node.send(NodeMessage::Reports { sequence, reports: Vec::new() }).await;
        }
    }
    for node in &mut nodes {
        for sequence in 1..=20 {
            assert_eq!(node.next_ack().await, sequence);
        }
    }
    let written = fixture.cluster.entries().len() - before;
    assert!(written < 30, "60 messages became {written} entries");
}

#[tokio::test]
async fn a_follower_redirects_to_the_leader() {
    let fixture = start_leader(2);
    fixture.cluster.set_voters(&[1, 2]);
    fixture.cluster.depose(Some(id(2)));
    let mut node = fixture.connect(1, 1, description(1)).await;
    let LeaderMessage::NotLeader { leader, managers } = node.receive().await else {
        panic!("expected a redirect");
    };
    assert_eq!(leader.unwrap().id, id(2));
    assert_eq!(managers.len(), 2);
    assert_eq!(node.receive_or_end().await, None);
}

#[tokio::test]
async fn a_worker_redirects_from_its_directory() {
    let fixture = start_leader(1);
    fixture.cluster.set_voters(&[]);
    fixture.cluster.depose(None);
    let mut node = fixture.connect(1, 1, description(1)).await;
    let LeaderMessage::NotLeader { leader, .. } = node.receive().await else {
        panic!("expected a redirect");
    };
    assert_eq!(leader.unwrap().id, id(8));
}

#[tokio::test]
async fn a_hello_during_an_election_waits_for_the_result() {
    let fixture = start_leader(1);
    fixture.cluster.depose(None);
    let mut node = fixture.connect(1, 1, description(1)).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    fixture.cluster.lead(2);
    let LeaderMessage::Welcome(welcome) = node.receive().await else {
        panic!("expected a welcome")
    };
    assert_eq!(welcome.term, 2);
}

#[tokio::test]
async fn a_deposed_leader_redirects_to_its_successor() {
    let fixture = start_leader(2);
    fixture.cluster.set_voters(&[1, 2]);
    let mut node = fixture.session(2).await;
    fixture.cluster.depose(Some(id(2)));
    loop {
        if let LeaderMessage::NotLeader { leader, .. } = node.receive().await {
            assert_eq!(leader.unwrap().id, id(2));
            break;
        }
    }
    assert_eq!(node.receive_or_end().await, None);
    let mut changes = fixture.contacts.changes();
    while fixture.contacts.term().is_some() {
        timeout(TIMEOUT, changes.changed())
            .await
            .expect("no timeout")
            .expect("the channel is open");
    }
}

#[tokio::test]
async fn a_leader_without_a_quorum_neither_answers_nor_acknowledges() {
    let fixture = start_leader(1);
    let mut node = fixture.session(1).await;
    fixture.cluster.has_quorum.store(false, Ordering::SeqCst);
    fixture.cluster.is_stuck.store(true, Ordering::SeqCst);
    node.send(NodeMessage::Heartbeat { number: 1, sensor_readings: None }).await;
    node.send(NodeMessage::Reports { sequence: 1, reports: Vec::new() }).await;
    let response = timeout(Duration::from_millis(300), node.receive_or_end()).await;
    assert!(response.is_err(), "{response:?}");
    let mut other = fixture.connect(1, 1, description(1)).await;
    let response = other.receive().await;
    assert!(matches!(response, LeaderMessage::NotLeader { leader: None, .. }), "{response:?}");
}

#[tokio::test]
async fn unknown_and_removed_nodes_are_rejected() {
    let fixture = start_leader(2);
    let mut node = fixture.session(2).await;
    let mut untrusted = fixture.connect(9, 9, description(9)).await;
    let LeaderMessage::Refused { reason } = untrusted.receive().await else {
        panic!("expected a rejection")
    };
    assert!(reason.contains("not a member"), "{reason}");
    fixture.cluster.apply(vec![Command::RemoveNode { id: id(2), is_forced: true }]);
    loop {
        match node.receive_or_end().await {
            Some(LeaderMessage::Refused { reason }) => {
                assert!(reason.contains("removed"), "{reason}");
                break;
            }
            Some(_) => {}
            None => panic!("the session ended without a message"),
        }
    }
    let mut reconnected = fixture.connect(2, 2, description(2)).await;
    let LeaderMessage::Refused { reason } = reconnected.receive().await else {
        panic!("expected a rejection")
    };
    assert!(reason.contains("was removed"), "{reason}");
}

#[tokio::test]
async fn two_nodes_with_one_identity_are_detected() {
    let fixture = start_leader(2);
    let _node = fixture.session(2).await;
    let mut copy = fixture.connect(2, 77, description(2)).await;
    let LeaderMessage::Refused { reason } = copy.receive().await else {
        panic!("expected a rejection")
    };
    assert!(reason.contains("cloned"), "{reason}");
}

/// Simulates a node whose tasks start immediately. Returns when it may leave.
async fn run_everything(mut node: Node, mut leave: tokio::sync::oneshot::Receiver<()>) {
    let (mut sequence, mut is_leaving) = (0, false);
    loop {
        tokio::select! {
            signal = &mut leave, if !is_leaving => {
                is_leaving = true;
                signal.unwrap();
                node.send(NodeMessage::Leaving).await;
            }
            message = node.receiver.receive() => match message.unwrap().expect("the channel is open") {
                LeaderMessage::MayLeave => return,
                LeaderMessage::Assignment(change) => {
                    let ids = node.apply_assignment(*change);
                    sequence += 1;
                    let reports = reports(&ids, TaskState::Running);
                    node.send(NodeMessage::Reports { sequence, reports }).await;
                }
                _ => {}
            },
        }
    }
}

#[tokio::test]
async fn a_node_may_leave_once_its_tasks_run_elsewhere() {
    let fixture = start_leader(2);
    let (_stay, staying) = tokio::sync::oneshot::channel();
    let (leave, leaving) = tokio::sync::oneshot::channel();
    let first = tokio::spawn(run_everything(fixture.session(1).await, staying));
    let second = tokio::spawn(run_everything(fixture.session(2).await, leaving));
    fixture.cluster.apply(vec![service(1, 4)]);
    let run_on = |state: &ClusterState, number: u128| {
        let runs = |task: &&Arc<bramble_cluster::Task>| {
            task.status.state == TaskState::Running
                && task.desired == bramble_cluster::DesiredState::Running
        };
        state.tasks_on(id(number)).filter(runs).count()
    };
    let is_spread = |state: &Arc<ClusterState>| run_on(state, 1) == 2 && run_on(state, 2) == 2;
    fixture.cluster.until("spread", is_spread).await;
    leave.send(()).expect("the node listens");
    timeout(TIMEOUT, second).await.expect("no timeout").expect("the node may leave");
    assert_eq!(run_on(&fixture.cluster.state(), 1), 4);
    first.abort();
}

#[tokio::test]
async fn the_only_node_may_leave_immediately() {
    let fixture = start_leader(1);
    let (leave, leaving) = tokio::sync::oneshot::channel();
    let only = tokio::spawn(run_everything(fixture.session(1).await, leaving));
    fixture.cluster.apply(vec![service(1, 2)]);
    let is_running =
        |_: &Arc<ClusterState>| task_states(&fixture.cluster) == [TaskState::Running; 2];
    fixture.cluster.until("running", is_running).await;
    leave.send(()).expect("the node listens");
    timeout(TIMEOUT, only).await.expect("no timeout").expect("the node may leave");
}

#[tokio::test]
async fn manager_changes_are_sent_to_nodes() {
    let fixture = start_leader(2);
    let mut node = fixture.session(2).await;
    fixture.cluster.set_voters(&[1, 2]);
    loop {
        if let LeaderMessage::Managers(managers) = node.receive().await {
            assert_eq!(managers.iter().map(|peer| peer.id).collect::<Vec<_>>(), [id(1), id(2)]);
            break;
        }
    }
}

#[tokio::test]
async fn a_connection_without_a_hello_is_dropped() {
    let fixture = start_leader(1);
    let (near, far) = tokio::io::duplex(1024);
    assert!(fixture.callers.send(Caller { node: id(1), stream: far }).await.is_ok());
    let (mut sender, mut receiver) = node_side(near);
    sender.send(NodeMessage::Leaving).await.expect("send the message");
    let result = timeout(TIMEOUT, receiver.receive()).await.expect("no timeout");
    assert!(matches!(result, Ok(None)), "{result:?}");
}
