//! The event loop of an established session.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use bramble_cluster::{Assignment, NetworkMap, NodeDescription, TaskReport, Timestamp};
use bramble_peering::{
    Pulse,
    session::{LeaderMessage, NodeMessage, Receiver, Sender, SessionError, Welcome},
};
use bramble_planner::timing::HEARTBEAT;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Found, Listing, Search, Session, search::learn};

/// After this long without a heartbeat response, other managers are tried in parallel.
const SEARCH_AFTER: Duration = Duration::from_millis(500);

/// After this long without a response, the connection is closed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A message that cannot be sent for this long ends the session.
const SEND: Duration = Duration::from_secs(2);

/// The maximum number of outstanding heartbeats that are tracked.
const HEARTBEATS_KEPT: usize = 50;

/// How a session ended.
pub(super) enum Ended {
    /// A new leader has already opened a session.
    Replaced(Box<Found>),
    /// The leader timed out. The search in progress continues.
    Silent(Search),
    /// The connection failed or the peer lost leadership.
    Closed(String),
}

/// An established session.
pub(super) struct Open<'a> {
    session: &'a mut Session,
    welcome: Welcome,
    /// The description that this leader last received.
    described: NodeDescription,
    sender: Sender<NodeMessage>,
    receiver: Receiver<LeaderMessage>,
    /// The last heartbeat's number. `sent` holds the send times of outstanding heartbeats.
    number: u64,
    sent: VecDeque<(u64, Timestamp)>,
    answered_at: Instant,
    search: Option<Search>,
    /// The last assignment received, which is the base for the next delta.
    assignment: Arc<Assignment>,
    map: Arc<NetworkMap>,
}

enum Event {
    Received(Result<Option<LeaderMessage>, SessionError>),
    Heartbeat(io::Result<()>),
    Reports,
    Images,
    Devices,
    Leaving,
    Found(Box<Found>),
}

impl<'a> Open<'a> {
    pub(super) fn new(session: &'a mut Session, found: Found) -> Self {
        Self {
            session,
            welcome: found.welcome,
            described: found.description,
            sender: found.sender,
            receiver: found.receiver,
            number: 0,
            sent: VecDeque::new(),
            answered_at: Instant::now(),
            search: None,
            assignment: Arc::default(),
            map: Arc::default(),
        }
    }

    /// Runs until the session ends.
    pub(super) async fn run(mut self) -> Ended {
        let pulse = match Pulse::every(HEARTBEAT) {
            Ok(pulse) => pulse,
            Err(error) => return closed(error),
        };
        if let Err(ended) = self.begin().await {
            return ended;
        }
        loop {
            let event = self.next(&pulse).await;
            let outcome = match event {
                Event::Found(found) => return Ended::Replaced(found),
                Event::Received(Ok(Some(message))) => self.received(message),
                Event::Received(Ok(None)) => Err(closed("the leader closed the connection")),
                Event::Received(Err(error)) => Err(closed(error)),
                Event::Heartbeat(Ok(())) => self.beat().await,
                Event::Heartbeat(Err(error)) => Err(closed(error)),
                Event::Reports => self.report().await,
                Event::Images => self.report_images().await,
                Event::Devices => self.describe().await,
                Event::Leaving => self.leave().await,
            };
            if let Err(ended) = outcome {
                return ended;
            }
        }
    }

    /// Sends all state that a new leader needs, even if an earlier leader received it.
    async fn begin(&mut self) -> Result<(), Ended> {
        let managers = std::mem::take(&mut self.welcome.managers);
        let leader = Some(self.welcome.leader);
        self.session.managers.send_if_modified(|known| known.learn(leader, managers));
        self.session.orders.session_began(&self.welcome);
        self.session.outbox.start_over();
        self.session.prefetches.set_orders(Vec::new());
        // Heartbeat first: the leader's liveness timer depends on it.
        self.beat().await?;
        self.report_images().await?;
        self.leave().await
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
            Ok(()) = session.devices.changed() => Event::Devices,
            Ok(()) = session.is_leaving.changed() => Event::Leaving,
            found = search => Event::Found(Box::new(found)),
        }
    }

    fn received(&mut self, message: LeaderMessage) -> Result<(), Ended> {
        match message {
            LeaderMessage::Assignment(change) => {
                let told = self.assignment.changed(*change);
                let told = told.ok_or_else(|| closed("missed an assignment from the leader"))?;
                self.assignment = Arc::new(told);
                self.session.orders.take(Arc::clone(&self.assignment));
            }
            LeaderMessage::NetworkMap(change) => {
                let told = self.map.changed(&change);
                let told = told.ok_or_else(|| closed("missed a network map from the leader"))?;
                self.map = Arc::new(told);
                self.session.orders.take_map(Arc::clone(&self.map));
            }
            LeaderMessage::ReportsTaken { sequence } => self.session.outbox.acknowledge(sequence),
            LeaderMessage::HeartbeatAnswer { number, now, quorum_age } => {
                self.answered(number, now, quorum_age);
            }
            LeaderMessage::ImagesTaken { sequence } => {
                self.session.listed.send_if_modified(|listed| {
                    let is_newer = sequence > *listed;
                    *listed = (*listed).max(sequence);
                    is_newer
                });
            }
            LeaderMessage::Prefetches(orders) => self.session.prefetches.set_orders(orders),
            LeaderMessage::MayLeave => self.session.orders.let_leave(),
            LeaderMessage::Managers(managers) => learn(&self.session.managers, None, managers),
            LeaderMessage::NotLeader { leader, managers } => {
                learn(&self.session.managers, leader, managers);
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

    fn answered(&mut self, number: u64, now: Timestamp, quorum_age: Duration) {
        while let Some((sent, at)) = self.sent.pop_front() {
            if sent == number {
                self.session.orders.confirm(at, quorum_age, now);
                break;
            }
        }
        self.answered_at = Instant::now();
        self.search = None;
        // Repeat this on every response, since peers may have named another leader meanwhile.
        let leader = Some(self.welcome.leader);
        self.session.managers.send_if_modified(|known| known.learn(leader, Vec::new()));
    }

    async fn beat(&mut self) -> Result<(), Ended> {
        let silence = self.answered_at.elapsed();
        if silence >= SEARCH_AFTER && self.search.is_none() {
            tracing::info!(leader = %self.welcome.leader, "the leader is not responding; trying other managers");
            self.search = Some(self.session.search());
        }
        if silence >= RESPONSE_TIMEOUT
            && let Some(search) = self.search.take()
        {
            return Err(Ended::Silent(search));
        }
        let is_first = self.number == 0;
        let sensor_readings = &mut self.session.sensor_readings;
        let has_news = is_first || sensor_readings.has_changed().unwrap_or(false);
        let sensor_readings = has_news.then(|| sensor_readings.borrow_and_update().clone());
        if sensor_readings.is_some() {
            self.describe().await?;
        }
        for report in self.session.prefetches.take_reports() {
            self.send(NodeMessage::Prefetched(report)).await?;
        }
        self.number += 1;
        self.sent.push_back((self.number, self.session.orders.now()));
        if self.sent.len() > HEARTBEATS_KEPT {
            self.sent.pop_front();
        }
        self.send(NodeMessage::Heartbeat { number: self.number, sensor_readings }).await
    }

    /// Sends the node description if it has changed, for example its addresses.
    async fn describe(&mut self) -> Result<(), Ended> {
        let description = (self.session.describe)();
        if description == self.described {
            return Ok(());
        }
        self.described.clone_from(&description);
        self.send(NodeMessage::Describe(description)).await
    }

    async fn report(&mut self) -> Result<(), Ended> {
        let Some((sequence, mut reports)) = self.session.outbox.collect(std::time::Instant::now())
        else {
            return Ok(());
        };
        let orders = &self.session.orders;
        let in_cluster_time = |report: &mut TaskReport| {
            report.status.since = orders.cluster_time(report.status.since);
        };
        reports.iter_mut().for_each(in_cluster_time);
        self.send(NodeMessage::Reports { sequence, reports }).await
    }

    async fn report_images(&mut self) -> Result<(), Ended> {
        let Listing { number, images } = self.session.images.borrow_and_update().clone();
        self.send(NodeMessage::Images { sequence: number, images: images.to_vec() }).await
    }

    async fn leave(&mut self) -> Result<(), Ended> {
        if *self.session.is_leaving.borrow_and_update() {
            self.send(NodeMessage::Leaving).await?;
        }
        Ok(())
    }

    async fn send(&mut self, message: NodeMessage) -> Result<(), Ended> {
        match timeout(SEND, self.sender.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(closed(error)),
            Err(_) => Err(closed("timed out sending a message")),
        }
    }
}

fn closed(reason: impl ToString) -> Ended {
    Ended::Closed(reason.to_string())
}
