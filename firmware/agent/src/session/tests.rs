//! Tests of the session against scripted leaders.

use std::{
    collections::BTreeMap,
    io,
    time::{Duration, Instant},
};

use bramble_cluster::{
    Assignment, ClusterId, Generation, TaskId, TaskReport, TaskState, TaskStatus, Timestamp,
    Version,
};
use bramble_peering::{
    BoxedStream,
    session::{LeaderMessage, NodeMessage, Receiver, Sender, Welcome, leader_side},
};
use tokio::{io::DuplexStream, sync::mpsc, task::JoinHandle, time::timeout};

use super::*;
use crate::clock::NodeClock;

/// The timeout for every step of these tests.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A stub manager and its incoming connections.
struct StubManager {
    id: NodeId,
    incoming: mpsc::Receiver<DuplexStream>,
}

/// The leader's end of one session.
struct LeaderSession {
    sender: Sender<LeaderMessage>,
    receiver: Receiver<NodeMessage>,
    hello: Hello,
}

/// The node under test and its stub managers.
struct Fixture {
    nodes: Vec<StubManager>,
    outbox: Outbox,
    assignments: AssignmentState,
    managers: watch::Sender<Managers>,
    is_leaving: watch::Sender<bool>,
    images: watch::Sender<ImageListing>,
    listed: watch::Receiver<u64>,
    running: JoinHandle<!>,
    _run: tempfile::TempDir,
    sensor_readings: watch::Sender<SensorReadings>,
    description: watch::Sender<NodeDescription>,
    capability_changes: watch::Sender<()>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.running.abort();
    }
}

fn peer(number: u128) -> Peer {
    Peer { id: NodeId::from_random(number), addresses: Vec::new() }
}

/// A node that knows managers 1 to `count`; those from `dead` on never respond.
fn fixture(count: u128, dead: u128) -> Fixture {
    let mut nodes = Vec::new();
    let mut listeners = BTreeMap::new();
    for number in 1..=count {
        let (sender, incoming) = mpsc::channel(8);
        nodes.push(StubManager { id: NodeId::from_random(number), incoming });
        listeners.insert(NodeId::from_random(number), sender);
    }
    let dead = NodeId::from_random(dead);
    let dial: Dial = Arc::new(move |peer| {
        let listener = listeners.get(&peer.id).cloned();
        Box::pin(async move {
            if peer.id >= dead {
                std::future::pending::<()>().await;
            }
            let (client, server) = tokio::io::duplex(64 * 1024);
            let listener = listener.ok_or(io::ErrorKind::HostUnreachable)?;
            listener.send(server).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(client) as BoxedStream)
        })
    });
    let run_dir = tempfile::tempdir().expect("create the directory");
    let clock = NodeClock::load(run_dir.path()).expect("load the clock");
    let assignments = AssignmentState::load(run_dir.path(), ClusterId::from_random(9), clock);
    let outbox = Outbox::default();
    let managers =
        watch::Sender::new(Managers { leader: None, peers: (1..=count).map(peer).collect() });
    let (sensor_readings_sender, sensor_readings) = watch::channel(SensorReadings::default());
    let (images, images_receiver) = watch::channel(ImageListing::default());
    let (listed_sender, listed) = watch::channel(0);
    let (leaving, is_leaving) = watch::channel(false);
    let (description, described) = watch::channel(NodeDescription::default());
    let capability_changes = watch::Sender::new(());
    let session = Session {
        prefetches: Default::default(),
        dial,
        instance: 77,
        managers: managers.clone(),
        outbox: outbox.clone(),
        assignments: assignments.clone(),
        describe: Arc::new(move || described.borrow().clone()),
        capability_changes: capability_changes.subscribe(),
        images: images_receiver,
        listed: listed_sender,
        sensor_readings,
        devices: watch::channel(Arc::default()).1,
        is_leaving,
    };
    Fixture {
        nodes,
        outbox,
        assignments,
        managers,
        is_leaving: leaving,
        images,
        listed,
        running: tokio::spawn(session.run()),
        _run: run_dir,
        sensor_readings: sensor_readings_sender,
        description,
        capability_changes,
    }
}

impl Fixture {
    /// Accepts the next connection to manager `number` and reads its hello.
    async fn accept(&mut self, number: usize) -> LeaderSession {
        let incoming = &mut self.nodes[number - 1].incoming;
        let stream = timeout(TIMEOUT, incoming.recv())
            .await
            .expect("no timeout")
            .expect("accept a connection");
        let (sender, mut receiver) = leader_side(stream);
        let hello = match receiver.receive().await {
            Ok(Some(NodeMessage::Hello(hello))) => hello,
            other => panic!("expected a hello, got {other:?}"),
        };
        LeaderSession { sender, receiver, hello }
    }

    /// Accepts the node's session with manager `number` as the leader.
    async fn accept_as_leader(&mut self, number: usize, term: u64) -> LeaderSession {
        let mut session = self.accept(number).await;
        let leader = self.nodes[number - 1].id;
        let now = Timestamp::from_millis(1_000_000);
        let welcome = Welcome { leader, term, now, managers: Vec::new() };
        session.send(LeaderMessage::Welcome(welcome)).await;
        session
    }

    async fn wait_for_leader(&self, number: usize) {
        let id = self.nodes[number - 1].id;
        let mut current = self.assignments.subscribe();
        let connected = current.wait_for(|current| current.leader == Some(id));
        timeout(TIMEOUT, connected).await.expect("no timeout").expect("the channel is open");
    }
}

impl LeaderSession {
    async fn send(&mut self, message: LeaderMessage) {
        self.sender.send(message).await.expect("send to the node");
    }

    async fn receive(&mut self) -> NodeMessage {
        let message = timeout(TIMEOUT, self.receiver.receive()).await.expect("no timeout");
        message.expect("decode the message").expect("the session is open")
    }

    /// Waits for the next reports, and responds to heartbeats meanwhile.
    async fn reports(&mut self) -> (u64, Vec<TaskReport>) {
        loop {
            match self.receive().await {
                NodeMessage::Reports { sequence, reports } => return (sequence, reports),
                NodeMessage::Heartbeat { number, .. } => self.ack_heartbeat(number).await,
                _ => {}
            }
        }
    }

    /// Waits for the next description, and responds to heartbeats meanwhile.
    async fn description(&mut self) -> NodeDescription {
        let described = async {
            loop {
                match self.receive().await {
                    NodeMessage::Describe(description) => return description,
                    NodeMessage::Heartbeat { number, .. } => self.ack_heartbeat(number).await,
                    _ => {}
                }
            }
        };
        timeout(TIMEOUT, described).await.expect("the change is sent")
    }

    async fn ack_heartbeat(&mut self, number: u64) {
        let now = Timestamp::from_millis(1_000_000);
        let quorum_age = Duration::ZERO;
        self.send(LeaderMessage::HeartbeatAnswer { number, now, quorum_age }).await;
    }

    async fn heartbeat(&mut self) -> u64 {
        loop {
            if let NodeMessage::Heartbeat { number, .. } = self.receive().await {
                return number;
            }
        }
    }
}

fn report(id: u128, state: TaskState) -> TaskReport {
    let status = TaskStatus { state, ..TaskStatus::default() };
    TaskReport { id: TaskId::from_random(id), status }
}

fn assignment(term: u64, version: u64) -> LeaderMessage {
    let generation = Generation { term, version: Version(version) };
    let assignment = Assignment { generation, ..Assignment::default() };
    LeaderMessage::Assignment(Box::new(assignment.change_from(None)))
}

#[tokio::test]
async fn any_manager_redirects_to_the_leader() {
    let mut fixture = fixture(3, 99);
    let mut follower = fixture.accept(1).await;
    assert_eq!(follower.hello.instance, 77);
    let redirect = LeaderMessage::NotLeader { leader: Some(peer(3)), managers: Vec::new() };
    follower.send(redirect).await;
    let _session = fixture.accept_as_leader(3, 1).await;
    fixture.wait_for_leader(3).await;
    assert_eq!(fixture.managers.borrow().leader, Some(NodeId::from_random(3)));
}

#[tokio::test]
async fn an_unknown_leader_is_found_through_a_redirect() {
    let mut fixture = fixture(2, 99);
    fixture.managers.send_modify(|known| known.peers.truncate(1));
    let mut follower = fixture.accept(1).await;
    follower.send(LeaderMessage::NotLeader { leader: Some(peer(2)), managers: Vec::new() }).await;
    let _session = fixture.accept_as_leader(2, 1).await;
    fixture.wait_for_leader(2).await;
}

#[tokio::test]
async fn unresponsive_managers_add_little_delay() {
    let mut fixture = fixture(3, 99);
    drop(std::mem::replace(&mut fixture.nodes[0].incoming, mpsc::channel(1).1));
    let started = Instant::now();
    let _silent = fixture.accept(2).await;
    let _session = fixture.accept_as_leader(3, 1).await;
    fixture.wait_for_leader(3).await;
    assert!(started.elapsed() < Duration::from_millis(2_500), "{:?}", started.elapsed());
}

#[tokio::test]
async fn a_broken_session_reconnects_and_resends_reports() {
    let mut fixture = fixture(1, 99);
    let mut session = fixture.accept_as_leader(1, 1).await;
    fixture.outbox.put(report(1, TaskState::Running), Instant::now());
    fixture.outbox.put(report(2, TaskState::Running), Instant::now());
    let (sequence, reports) = session.reports().await;
    if reports.len() == 2 {
        session.send(LeaderMessage::ReportsTaken { sequence: sequence + 5 }).await;
    }
    drop(session);
    let mut session = fixture.accept_as_leader(1, 1).await;
    let (sequence, reports) = session.reports().await;
    assert_eq!((sequence, reports.len()), (1, 2), "nothing was acknowledged");
    session.send(LeaderMessage::ReportsTaken { sequence }).await;
    drop(session);
    let mut session = fixture.accept_as_leader(1, 1).await;
    fixture.outbox.put(report(3, TaskState::Failed), Instant::now());
    let (_, reports) = session.reports().await;
    assert_eq!(reports.len(), 1, "acknowledged reports are not resent: {reports:?}");
}

#[tokio::test]
async fn reports_are_resent_until_acknowledged() {
    let mut fixture = fixture(1, 99);
    let mut session = fixture.accept_as_leader(1, 1).await;
    fixture.outbox.put(report(1, TaskState::Running), Instant::now());
    assert_eq!(session.reports().await.0, 1);
    let (sequence, reports) = session.reports().await;
    assert_eq!((sequence, reports.len()), (2, 1));
    session.send(LeaderMessage::ReportsTaken { sequence }).await;
    session.heartbeat().await;
    session.heartbeat().await;
    assert!(fixture.outbox.is_empty());
}

#[tokio::test]
async fn a_deposed_leader_redirects_the_node() {
    let mut fixture = fixture(2, 99);
    let mut first = fixture.accept(1).await;
    let mut second = fixture.accept(2).await;
    second.send(LeaderMessage::NotLeader { leader: Some(peer(1)), managers: Vec::new() }).await;
    let now = Timestamp::from_millis(1_000_000);
    let welcome = Welcome { leader: peer(1).id, term: 1, now, managers: Vec::new() };
    first.send(LeaderMessage::Welcome(welcome)).await;
    fixture.wait_for_leader(1).await;
    first.send(LeaderMessage::NotLeader { leader: Some(peer(2)), managers: Vec::new() }).await;
    let _session = fixture.accept_as_leader(2, 2).await;
    fixture.wait_for_leader(2).await;
}

#[tokio::test]
async fn a_silent_leader_is_replaced_as_soon_as_another_answers() {
    let mut fixture = fixture(2, 99);
    fixture.managers.send_modify(|known| known.leader = Some(peer(1).id));
    let mut first = fixture.accept_as_leader(1, 1).await;
    fixture.wait_for_leader(1).await;
    let number = first.heartbeat().await;
    first.ack_heartbeat(number).await;
    let silent_since = Instant::now();
    // The node also redials the old leader, which still does not respond.
    let _redial = fixture.accept(1).await;
    let _second = fixture.accept_as_leader(2, 2).await;
    fixture.wait_for_leader(2).await;
    let elapsed = silent_since.elapsed();
    assert!(elapsed < Duration::from_millis(1_000), "{elapsed:?}");
    assert!(elapsed > Duration::from_millis(400), "too early: {elapsed:?}");
}

#[tokio::test]
async fn a_leader_that_responds_again_is_kept() {
    let mut fixture = fixture(2, 99);
    fixture.managers.send_modify(|known| known.leader = Some(peer(1).id));
    let mut first = fixture.accept_as_leader(1, 1).await;
    fixture.wait_for_leader(1).await;
    let _redial = fixture.accept(1).await;
    let other = fixture.accept(2).await;
    // Catch up with every heartbeat: the search is dropped, and with it the other connections.
    for _ in 0..4 {
        let number = first.heartbeat().await;
        first.ack_heartbeat(number).await;
    }
    let LeaderSession { mut receiver, .. } = other;
    let received = timeout(TIMEOUT, receiver.receive()).await.expect("no timeout");
    assert!(matches!(received, Ok(None)), "{received:?}");
    assert_eq!(fixture.assignments.subscribe().borrow().leader, Some(peer(1).id));
}

#[tokio::test]
async fn a_session_that_a_slow_leader_replaces_needs_no_further_connection() {
    let mut fixture = fixture(1, 99);
    let mut first = fixture.accept_as_leader(1, 1).await;
    let number = first.heartbeat().await;
    let mut second = fixture.accept(1).await;
    first.ack_heartbeat(number).await;
    // Messages are handled in order, so this one shows that the response has ended the search.
    first.send(LeaderMessage::ImagesTaken { sequence: 7 }).await;
    fixture.listed.wait_for(|listed| *listed == 7).await.expect("the session runs");
    drop(first);
    let now = Timestamp::from_millis(1_000_000);
    let welcome = Welcome { leader: peer(1).id, term: 1, now, managers: Vec::new() };
    second.send(LeaderMessage::Welcome(welcome)).await;
    assert_eq!(second.heartbeat().await, 1);
}

#[tokio::test]
async fn a_slow_leader_learns_of_a_change_that_an_abandoned_search_carried() {
    let mut fixture = fixture(1, 99);
    let mut leader = fixture.accept_as_leader(1, 1).await;
    leader.heartbeat().await;
    fixture.description.send_modify(|description| description.hostname = "renamed".to_owned());
    let search = fixture.accept(1).await;
    assert_eq!(search.hello.description.hostname, "renamed");
    fixture.sensor_readings.send_modify(|_| {});
    assert_eq!(leader.description().await.hostname, "renamed");
}

#[tokio::test]
async fn new_capabilities_do_not_wait_for_the_next_sensor_readings() {
    let mut fixture = fixture(1, 99);
    let mut leader = fixture.accept_as_leader(1, 1).await;
    let number = leader.heartbeat().await;
    leader.ack_heartbeat(number).await;
    let own = bramble_cluster::format::SchemaCapabilities::own();
    fixture.description.send_modify(|description| description.capabilities = own.clone());
    fixture.capability_changes.send_replace(());
    assert_eq!(leader.description().await.capabilities, *own);
}

#[tokio::test]
async fn a_heartbeat_response_overrides_other_leader_hints() {
    let mut fixture = fixture(2, 99);
    let mut session = fixture.accept_as_leader(1, 1).await;
    fixture.wait_for_leader(1).await;
    let mut managers = fixture.managers.subscribe();
    fixture.managers.send_modify(|known| known.leader = Some(peer(2).id));
    let number = session.heartbeat().await;
    session.ack_heartbeat(number).await;
    let is_first = |known: &Managers| known.leader == Some(peer(1).id);
    timeout(TIMEOUT, managers.wait_for(is_first))
        .await
        .expect("no timeout")
        .expect("the channel is open");
}

#[tokio::test]
async fn a_stale_assignment_is_rejected_from_any_leader() {
    let mut fixture = fixture(1, 99);
    let mut session = fixture.accept_as_leader(1, 2).await;
    session.send(assignment(2, 10)).await;
    let mut current = fixture.assignments.subscribe();
    let is_second =
        |current: &crate::assignment::AssignmentSnapshot| current.assignment.generation.term == 2;
    timeout(TIMEOUT, current.wait_for(is_second))
        .await
        .expect("no timeout")
        .expect("the channel is open");
    drop(session);
    let mut deposed = fixture.accept_as_leader(1, 1).await;
    deposed.send(assignment(1, 99)).await;
    deposed.send(assignment(2, 11)).await;
    let is_eleventh = |current: &crate::assignment::AssignmentSnapshot| {
        let generation = current.assignment.generation;
        assert_eq!(generation.term, 2, "a stale assignment was accepted");
        generation.version == Version(11)
    };
    timeout(TIMEOUT, current.wait_for(is_eleventh))
        .await
        .expect("no timeout")
        .expect("the channel is open");
}

#[tokio::test]
async fn a_heartbeat_response_confirms_the_send_time() {
    let mut fixture = fixture(1, 99);
    let mut session = fixture.accept_as_leader(1, 1).await;
    let before = fixture.assignments.now();
    let first = session.heartbeat().await;
    let second = session.heartbeat().await;
    assert_eq!((first, second), (1, 2));
    assert_eq!(fixture.assignments.confirmed_at(), None);
    let now = Timestamp::from_millis(5_000_000);
    let quorum_age = Duration::from_millis(30);
    session.send(LeaderMessage::HeartbeatAnswer { number: 2, now, quorum_age }).await;
    session.heartbeat().await;
    let confirmed_at = fixture.assignments.confirmed_at().expect("the node is confirmed");
    let after = confirmed_at.since(before - quorum_age);
    assert!((150..400).contains(&after.as_millis()), "{after:?}");
    assert!(fixture.assignments.cluster_time(fixture.assignments.now()) >= now);
}

#[tokio::test]
async fn a_leaving_node_notifies_every_leader() {
    let mut fixture = fixture(1, 99);
    let mut session = fixture.accept_as_leader(1, 1).await;
    fixture.is_leaving.send_replace(true);
    while session.receive().await != NodeMessage::Leaving {}
    drop(session);
    let mut session = fixture.accept_as_leader(1, 1).await;
    while session.receive().await != NodeMessage::Leaving {}
}

#[tokio::test]
async fn images_are_reported_initially_and_on_change() {
    let mut fixture = fixture(1, 99);
    let mut session = fixture.accept_as_leader(1, 1).await;
    while session.receive().await != (NodeMessage::Images { sequence: 0, images: Vec::new() }) {}
    let image = Image {
        digest: bramble_cluster::Digest::from_bytes([1; 32]),
        names: ["whoami".to_owned()].into(),
        size: 10,
        named_at: Timestamp::default(),
        holders: [].into(),
    };
    let images = vec![image];
    fixture.images.send_replace(ImageListing { number: 3, images: Arc::new(images.clone()) });
    while session.receive().await != (NodeMessage::Images { sequence: 3, images: images.clone() }) {
    }
    session.send(LeaderMessage::ImagesTaken { sequence: 3 }).await;
    timeout(TIMEOUT, fixture.listed.wait_for(|listed| *listed == 3))
        .await
        .expect("no timeout")
        .expect("the channel is open");
}
