//! The event loop of an established session.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use bramble_cluster::{Assignment, NetworkMap, NodeDescription, TaskReport, Timestamp};
use bramble_peering::{
    Pulse,
    session::{LeaderMessage, NodeMessage, Receiver, Sender, SessionError, Welcome},
};
use bramble_planner::timing::HEARTBEAT;
use tokio::time::{Instant, sleep_until, timeout};

use super::{ImageListing, LeaderConnection, Search, Session, search::update};

/// After this long without a heartbeat response, other managers are tried in parallel.
const SEARCH_AFTER: Duration = Duration::from_millis(500);

/// How long a search is kept, without being polled, once the leader has responded again.
const SUSPENSION: Duration = Duration::from_secs(1);

/// How long after the connection's end the welcome of the session that replaces it may arrive.
const WELCOME_TIMEOUT: Duration = Duration::from_millis(200);

/// After this long without a response, the connection is closed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A message that cannot be sent for this long ends the session.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of outstanding heartbeats that are tracked.
const MAX_PENDING_HEARTBEATS: usize = 50;

/// How a session ended.
pub(super) enum SessionEnd {
    /// A new leader has already opened a session.
    Replaced(Box<LeaderConnection>),
    /// The leader timed out. The search in progress continues.
    TimedOut(Search),
    /// The connection failed or the peer lost leadership.
    Closed(String),
}

/// A search that is no longer needed, but whose hello the leader may yet accept.
struct SuspendedSearch {
    search: Search,
    since: Instant,
}

/// An established session.
pub(super) struct ActiveSession<'a> {
    session: &'a mut Session,
    welcome: Welcome,
    /// The description that this leader last received.
    sent_description: NodeDescription,
    sender: Sender<NodeMessage>,
    receiver: Receiver<LeaderMessage>,
    /// The last heartbeat's number. `sent` holds the send times of outstanding heartbeats.
    number: u64,
    sent: VecDeque<(u64, Timestamp)>,
    last_response_at: Instant,
    search: Option<Search>,
    suspended: Option<SuspendedSearch>,
    /// The last assignment received, which is the base for the next delta.
    assignment: Arc<Assignment>,
    map: Arc<NetworkMap>,
}

enum Event {
    Received(Result<Option<LeaderMessage>, SessionError>),
    Heartbeat(io::Result<()>),
    Reports,
    Images,
    Description,
    Leaving,
    LeaderFound(Box<LeaderConnection>),
}

impl<'a> ActiveSession<'a> {
    pub(super) fn new(session: &'a mut Session, connection: LeaderConnection) -> Self {
        Self {
            session,
            welcome: connection.welcome,
            sent_description: connection.description,
            sender: connection.sender,
            receiver: connection.receiver,
            number: 0,
            sent: VecDeque::new(),
            last_response_at: Instant::now(),
            search: None,
            suspended: None,
            assignment: Arc::default(),
            map: Arc::default(),
        }
    }

    /// Runs until the session ends.
    pub(super) async fn run(mut self) -> SessionEnd {
        let pulse = match Pulse::every(HEARTBEAT) {
            Ok(pulse) => pulse,
            Err(error) => return closed(error),
        };
        if let Err(end) = self.send_initial_state().await {
            return end;
        }
        loop {
            let event = self.next(&pulse).await;
            let is_message = matches!(event, Event::Received(Ok(Some(_))));
            let outcome = match event {
                Event::LeaderFound(connection) => return SessionEnd::Replaced(connection),
                Event::Received(Ok(Some(message))) => self.handle_message(message),
                Event::Received(Ok(None)) => Err(closed("the leader closed the connection")),
                Event::Received(Err(error)) => Err(closed(error)),
                Event::Heartbeat(Ok(())) => self.beat().await,
                Event::Heartbeat(Err(error)) => Err(closed(error)),
                Event::Reports => self.report().await,
                Event::Images => self.report_images().await,
                Event::Description => self.describe().await,
                Event::Leaving => self.announce_leaving().await,
            };
            match outcome {
                Ok(()) => {}
                Err(end) if is_message => return end,
                Err(end) => return self.replacement().await.unwrap_or(end),
            }
        }
    }

    /// A slow leader closes the connection when it accepts a search's hello. The node must take that
    /// session, because another handshake can take a busy node longer than its heartbeat timeout.
    async fn replacement(&mut self) -> Option<SessionEnd> {
        let suspended = self.suspended.take().map(|suspended| suspended.search);
        let search = self.search.take().or(suspended)?;
        let connection = timeout(WELCOME_TIMEOUT, search).await.ok()?;
        Some(SessionEnd::Replaced(Box::new(connection)))
    }

    /// Sends all state that a new leader needs, even if an earlier leader received it.
    async fn send_initial_state(&mut self) -> Result<(), SessionEnd> {
        let managers = std::mem::take(&mut self.welcome.managers);
        let leader = Some(self.welcome.leader);
        self.session.managers.send_if_modified(|known| known.update(leader, managers));
        self.session.assignments.session_opened(&self.welcome);
        self.session.outbox.mark_all_unsent();
        self.session.prefetches.set_orders(Vec::new());
        // Heartbeat first: the leader's liveness timer depends on it.
        self.beat().await?;
        self.report_images().await?;
        self.announce_leaving().await
    }

    /// Waits for the next event. Every arm is cancel-safe.
    async fn next(&mut self, pulse: &Pulse) -> Event {
        let session = &mut *self.session;
        let due = session.outbox.next_due().map(Instant::from_std);
        let search = async {
            match &mut self.search {
                Some(search) => search.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            message = self.receiver.receive() => Event::Received(message),
            beat = pulse.beat() => Event::Heartbeat(beat),
            () = session.outbox.changed() => Event::Reports,
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => Event::Reports,
            Ok(()) = session.images.changed() => Event::Images,
            Ok(()) = session.devices.changed() => Event::Description,
            Ok(()) = session.capability_changes.changed() => Event::Description,
            Ok(()) = session.is_leaving.changed() => Event::Leaving,
            connection = search => Event::LeaderFound(Box::new(connection)),
        }
    }

    fn handle_message(&mut self, message: LeaderMessage) -> Result<(), SessionEnd> {
        match message {
            LeaderMessage::Assignment(change) => {
                let updated = self.assignment.changed(*change);
                let updated =
                    updated.ok_or_else(|| closed("missed an assignment from the leader"))?;
                self.assignment = Arc::new(updated);
                self.session.assignments.accept(Arc::clone(&self.assignment));
            }
            LeaderMessage::NetworkMap(change) => {
                let updated = self.map.changed(&change);
                let updated =
                    updated.ok_or_else(|| closed("missed a network map from the leader"))?;
                self.map = Arc::new(updated);
                self.session.assignments.accept_map(Arc::clone(&self.map));
            }
            LeaderMessage::ReportsTaken { sequence } => self.session.outbox.acknowledge(sequence),
            LeaderMessage::HeartbeatAnswer { number, now, quorum_age } => {
                self.handle_heartbeat_response(number, now, quorum_age);
            }
            LeaderMessage::ImagesTaken { sequence } => {
                self.session.listed.send_if_modified(|listed| {
                    let is_newer = sequence > *listed;
                    *listed = (*listed).max(sequence);
                    is_newer
                });
            }
            LeaderMessage::Prefetches(prefetches) => self.session.prefetches.set_orders(prefetches),
            LeaderMessage::MayLeave => self.session.assignments.allow_leave(),
            LeaderMessage::Managers(managers) => update(&self.session.managers, None, managers),
            LeaderMessage::NotLeader { leader, managers } => {
                update(&self.session.managers, leader, managers);
                return Err(closed("the manager is no longer the leader"));
            }
            LeaderMessage::Refused { reason } => {
                tracing::warn!(reason, "the leader refused the session");
                return Err(closed(reason));
            }
            LeaderMessage::Welcome(_) => return Err(closed("duplicate welcome message")),
        }
        Ok(())
    }

    fn handle_heartbeat_response(&mut self, number: u64, now: Timestamp, quorum_age: Duration) {
        while let Some((sent, at)) = self.sent.pop_front() {
            if sent == number {
                self.session.assignments.confirm(at, quorum_age, now);
                break;
            }
        }
        self.last_response_at = Instant::now();
        if let Some(search) = self.search.take() {
            self.suspended = Some(SuspendedSearch { search, since: Instant::now() });
        }
        // Repeat this on every response, since peers may have named another leader meanwhile.
        let leader = Some(self.welcome.leader);
        self.session.managers.send_if_modified(|known| known.update(leader, Vec::new()));
    }

    async fn beat(&mut self) -> Result<(), SessionEnd> {
        self.suspended.take_if(|suspended| suspended.since.elapsed() >= SUSPENSION);
        let since_response = self.last_response_at.elapsed();
        if since_response >= SEARCH_AFTER && self.search.is_none() {
            tracing::info!(leader = %self.welcome.leader, "the leader is not responding; trying other managers");
            self.suspended = None;
            self.search = Some(self.session.search());
        }
        if since_response >= RESPONSE_TIMEOUT
            && let Some(search) = self.search.take()
        {
            return Err(SessionEnd::TimedOut(search));
        }
        let is_first = self.number == 0;
        let sensor_readings = &mut self.session.sensor_readings;
        let has_changed = is_first || sensor_readings.has_changed().unwrap_or(false);
        let sensor_readings = has_changed.then(|| sensor_readings.borrow_and_update().clone());
        if sensor_readings.is_some() {
            self.describe().await?;
        }
        for report in self.session.prefetches.take_reports() {
            self.send(NodeMessage::Prefetched(report)).await?;
        }
        self.number += 1;
        self.sent.push_back((self.number, self.session.assignments.now()));
        if self.sent.len() > MAX_PENDING_HEARTBEATS {
            self.sent.pop_front();
        }
        self.send(NodeMessage::Heartbeat { number: self.number, sensor_readings }).await
    }

    /// Sends the node description if it has changed, for example its addresses.
    async fn describe(&mut self) -> Result<(), SessionEnd> {
        let description = (self.session.describe)();
        if description == self.sent_description {
            return Ok(());
        }
        self.sent_description.clone_from(&description);
        self.send(NodeMessage::Describe(description)).await
    }

    async fn report(&mut self) -> Result<(), SessionEnd> {
        let Some((sequence, mut reports)) = self.session.outbox.collect(std::time::Instant::now())
        else {
            return Ok(());
        };
        let state = &self.session.assignments;
        let in_cluster_time = |report: &mut TaskReport| {
            report.status.since = state.cluster_time(report.status.since);
        };
        reports.iter_mut().for_each(in_cluster_time);
        self.send(NodeMessage::Reports { sequence, reports }).await
    }

    async fn report_images(&mut self) -> Result<(), SessionEnd> {
        let ImageListing { number, images } = self.session.images.borrow_and_update().clone();
        self.send(NodeMessage::Images { sequence: number, images: images.to_vec() }).await
    }

    async fn announce_leaving(&mut self) -> Result<(), SessionEnd> {
        if *self.session.is_leaving.borrow_and_update() {
            self.send(NodeMessage::Leaving).await?;
        }
        Ok(())
    }

    async fn send(&mut self, message: NodeMessage) -> Result<(), SessionEnd> {
        match timeout(SEND_TIMEOUT, self.sender.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(closed(error)),
            Err(_) => Err(closed("timed out sending a message")),
        }
    }
}

fn closed(reason: impl ToString) -> SessionEnd {
    SessionEnd::Closed(reason.to_string())
}
