//! A stub leader that acknowledges heartbeats and reports, and sends assignments.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bramble_cluster::{
    AssignedTask, Assignment, Generation, Image, NodeId, TaskId, TaskState, TaskStatus, Timestamp,
    Version,
};
use bramble_peering::session::{
    LeaderMessage, NodeMessage, Receiver, Sender, Welcome, leader_side,
};
use tokio::{
    io::DuplexStream,
    sync::{mpsc, watch},
    task::JoinHandle,
    time::timeout,
};

use crate::test_node::TIMEOUT;

/// The listener for the agent's sessions.
pub(crate) struct SessionListener {
    pub(crate) incoming: mpsc::Receiver<DuplexStream>,
}

/// A session with the agent, served in the background.
pub(crate) struct Leader {
    outgoing: mpsc::Sender<LeaderMessage>,
    pub(crate) reported: watch::Receiver<BTreeMap<TaskId, TaskStatus>>,
    pub(crate) images: watch::Receiver<Vec<Image>>,
    pub(crate) is_leaving: watch::Receiver<bool>,
    /// Whether heartbeats are answered.
    pub(crate) acks_heartbeats: Arc<AtomicBool>,
    term: u64,
    version: u64,
    server: JoinHandle<()>,
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// The state that the serving task shares with the test.
struct ReceivedState {
    reported: watch::Sender<BTreeMap<TaskId, TaskStatus>>,
    images: watch::Sender<Vec<Image>>,
    is_leaving: watch::Sender<bool>,
    acks_heartbeats: Arc<AtomicBool>,
}

impl Leader {
    /// Accepts the agent's next session.
    pub(crate) async fn accept(listener: &mut SessionListener) -> Self {
        Self::accept_in_term(listener, 1).await
    }

    /// Accepts the agent's next session in `term`.
    pub(crate) async fn accept_in_term(listener: &mut SessionListener, term: u64) -> Self {
        let stream = timeout(TIMEOUT, listener.incoming.recv())
            .await
            .expect("no timeout")
            .expect("the channel is open");
        let (mut sender, mut receiver) = leader_side(stream);
        let hello =
            receiver.receive().await.expect("decode the message").expect("receive the hello");
        assert!(matches!(hello, NodeMessage::Hello(_)), "{hello:?}");
        let now = Timestamp::from_millis(1_000_000);
        let welcome = Welcome { leader: NodeId::from_random(1), term, now, managers: Vec::new() };
        sender.send(LeaderMessage::Welcome(welcome)).await.expect("send the welcome");
        let (outgoing, queue) = mpsc::channel(64);
        let (reported_sender, reported) = watch::channel(BTreeMap::new());
        let (images_sender, images) = watch::channel(Vec::new());
        let (leaving_sender, is_leaving) = watch::channel(false);
        let acks_heartbeats = Arc::new(AtomicBool::new(true));
        let received = ReceivedState {
            reported: reported_sender,
            images: images_sender,
            is_leaving: leaving_sender,
            acks_heartbeats: Arc::clone(&acks_heartbeats),
        };
        let server = tokio::spawn(serve(sender, receiver, queue, received));
        Self { outgoing, reported, images, is_leaving, acks_heartbeats, term, version: 0, server }
    }

    /// Sends an assignment with these tasks.
    pub(crate) async fn assign(&mut self, tasks: &[AssignedTask]) {
        self.version += 1;
        self.assign_with_version(self.version, tasks).await;
    }

    /// Sends an assignment with an explicit state version.
    pub(crate) async fn assign_with_version(&mut self, version: u64, tasks: &[AssignedTask]) {
        self.version = version;
        let generation = Generation { term: self.term, version: Version(version) };
        let mut tasks = tasks.to_vec();
        tasks.sort_by_key(|task| task.id);
        for task in &mut tasks {
            // Echo the reported status, as a real leader does.
            if let Some(status) = self.reported.borrow().get(&task.id) {
                task.status = status.clone();
            }
        }
        let assignment = Assignment { generation, tasks, ..Assignment::default() };
        self.send(LeaderMessage::Assignment(Box::new(assignment.change_from(None)))).await;
    }

    pub(crate) async fn send(&self, message: LeaderMessage) {
        self.outgoing.send(message).await.expect("the session is open");
    }

    /// Waits until each of these tasks has reported this state.
    pub(crate) async fn wait_for_state(&self, tasks: &[AssignedTask], state: TaskState) {
        let mut reported = self.reported.clone();
        let all = reported.wait_for(|reported| {
            tasks.iter().all(|task| reported.get(&task.id).is_some_and(|it| it.state == state))
        });
        if timeout(TIMEOUT, all).await.is_err() {
            panic!("not all are {state:?}: {:?}", self.reported.borrow());
        }
    }

    /// Waits until a task reports an error.
    pub(crate) async fn wait_for_error(&self, task: &AssignedTask) -> String {
        let mut reported = self.reported.clone();
        let has_error = |status: &TaskStatus| !status.error.is_empty();
        let failed = reported.wait_for(|reported| reported.get(&task.id).is_some_and(has_error));
        timeout(TIMEOUT, failed).await.expect("no timeout").expect("the channel is open")[&task.id]
            .error
            .to_string()
    }

    pub(crate) fn status(&self, task: &AssignedTask) -> TaskStatus {
        self.reported.borrow().get(&task.id).cloned().expect("the task was reported")
    }
}

async fn serve(
    mut sender: Sender<LeaderMessage>,
    mut receiver: Receiver<NodeMessage>,
    mut queue: mpsc::Receiver<LeaderMessage>,
    received: ReceivedState,
) {
    loop {
        let response = tokio::select! {
            order = queue.recv() => order,
            message = receiver.receive() => match message {
                Ok(Some(message)) => handle_message(&received, message),
                Ok(None) | Err(_) => return,
            },
        };
        if let Some(response) = response
            && sender.send(response).await.is_err()
        {
            return;
        }
    }
}

fn handle_message(received: &ReceivedState, message: NodeMessage) -> Option<LeaderMessage> {
    match message {
        NodeMessage::Heartbeat { number, .. } => received
            .acks_heartbeats
            .load(Ordering::SeqCst)
            .then_some(LeaderMessage::HeartbeatAnswer {
                number,
                now: Timestamp::from_millis(1_000_000),
                quorum_age: Duration::ZERO,
            }),
        NodeMessage::Reports { sequence, reports } => {
            received.reported.send_modify(|known| {
                for report in reports {
                    let status = known.entry(report.id).or_default();
                    assert!(status.state <= report.status.state, "{status:?} {report:?}");
                    *status = report.status;
                }
            });
            Some(LeaderMessage::ReportsTaken { sequence })
        }
        NodeMessage::Images { sequence, images } => {
            received.images.send_replace(images);
            Some(LeaderMessage::ImagesTaken { sequence })
        }
        NodeMessage::Leaving => {
            received.is_leaving.send_replace(true);
            None
        }
        NodeMessage::Prefetched(_) | NodeMessage::Describe(_) | NodeMessage::Hello(_) => None,
    }
}
