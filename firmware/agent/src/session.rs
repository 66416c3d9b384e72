//! The node's end of its session with the leader.
//!
//! The session is reopened whenever it breaks or times out. It receives assignments, fenced by
//! their generation, and sends reports until they are committed. Nothing blocks on it: without a
//! leader, the node keeps its last assignment.

mod open;
mod search;
pub(crate) mod witness;

use std::sync::Arc;

use bramble_cluster::{Image, NodeDescription, NodeId, Peer, SensorReadings};
use bramble_peering::{Dial, session::Hello};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use self::{
    open::{ActiveSession, SessionEnd},
    search::{LeaderConnection, find},
};
use crate::{assignment::AssignmentState, devices::Devices, outbox::Outbox, prefetch::Prefetches};

/// Returns this node's current description.
pub type Describe = Arc<dyn Fn() -> NodeDescription + Send + Sync>;

/// The managers to contact when searching for the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Managers {
    /// The last known leader.
    pub leader: Option<NodeId>,
    /// The last known managers.
    pub peers: Vec<Peer>,
}

impl Managers {
    /// Updates the leader and the managers, ignoring empty values. Returns whether anything
    /// changed.
    pub(crate) fn update(&mut self, leader: Option<NodeId>, peers: Vec<Peer>) -> bool {
        let before = self.clone();
        if !peers.is_empty() {
            self.peers = peers;
        }
        self.leader = leader.or(self.leader);
        *self != before
    }
}

/// This node's images as of the store's change `number`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ImageListing {
    pub(crate) number: u64,
    pub(crate) images: Arc<Vec<Image>>,
}

/// The session's inputs and outputs.
pub(crate) struct Session {
    pub(crate) dial: Dial,
    /// A random ID, generated at each daemon start.
    pub(crate) instance: u128,
    pub(crate) managers: watch::Sender<Managers>,
    pub(crate) outbox: Outbox,
    pub(crate) prefetches: Prefetches,
    pub(crate) assignments: AssignmentState,
    pub(crate) describe: Describe,
    pub(crate) capability_changes: watch::Receiver<()>,
    pub(crate) images: watch::Receiver<ImageListing>,
    /// The number of the last committed image listing.
    pub(crate) listed: watch::Sender<u64>,
    pub(crate) sensor_readings: watch::Receiver<SensorReadings>,
    pub(crate) devices: Devices,
    pub(crate) is_leaving: watch::Receiver<bool>,
}

type Search = BoxFuture<'static, LeaderConnection>;

impl Session {
    /// Maintains a session with the current leader.
    pub(crate) async fn run(mut self) -> ! {
        let mut connection = self.search().await;
        loop {
            let leader = connection.welcome.leader;
            tracing::info!(%leader, term = connection.welcome.term, "session opened");
            let end = ActiveSession::new(&mut self, connection).run().await;
            self.assignments.session_closed();
            connection = match end {
                SessionEnd::Replaced(connection) => *connection,
                SessionEnd::TimedOut(search) => {
                    tracing::warn!(%leader, "the leader is unreachable; closing the session");
                    search.await
                }
                SessionEnd::Closed(reason) => {
                    tracing::info!(%leader, reason, "session ended");
                    self.search().await
                }
            };
        }
    }

    fn search(&self) -> Search {
        let hello = Hello { instance: self.instance, description: (self.describe)() };
        Box::pin(find(Arc::clone(&self.dial), hello, self.managers.clone()))
    }
}

#[cfg(test)]
mod tests;
