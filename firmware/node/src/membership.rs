//! Joining, unlocking and leaving a cluster, for `bramble_control`.

use std::{net::SocketAddr, path::PathBuf};

use async_trait::async_trait;
use bramble_cluster::{Availability, ClusterSpec, Digest, UnlockKey};
use bramble_containers::Supervisor;
use bramble_control::{
    NodeError,
    membership::{Membership, MembershipState},
};
use bramble_manager::{
    Manager,
    consensus::{ForceNewClusterError, UnlockError},
};
use bramble_peering::{JoinError, JoinToken, Membership as PeerMembership, Peering, PendingNode};
use tokio::sync::{mpsc, oneshot};

use crate::{CurrentAgent, discovery::Request, failed, leave};

/// This node's membership.
#[expect(missing_debug_implementations, reason = "holds a closure")]
pub struct NodeMembership {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Stores the membership.
    pub peering: Peering,
    /// Holds the Raft log.
    pub manager: Manager,
    /// The supervisor.
    pub supervisor: Supervisor,
    /// Runs the tasks.
    pub agent: CurrentAgent,
    /// Whether the node discovers a cluster automatically.
    pub discovers: bool,
    /// The queue of the discovery controller.
    pub requests: mpsc::Sender<Request>,
    /// Stops accepting API connections and restarts the daemon.
    pub restart: Box<dyn Fn() + Send + Sync>,
}

#[async_trait]
impl Membership for NodeMembership {
    fn state(&self) -> MembershipState {
        match *self.peering.membership().borrow() {
            PeerMembership::Member(_) => MembershipState::Member,
            PeerMembership::Discovering if self.discovers => MembershipState::Discovering,
            PeerMembership::Discovering => MembershipState::Standalone,
        }
    }

    fn is_removed(&self) -> bool {
        self.peering.problems().borrow().contains(&bramble_peering::Problem::Removed)
    }

    fn pending_nodes(&self) -> Vec<PendingNode> {
        self.peering.pending_nodes()
    }

    fn consent(&self, key: Digest, name: &str) -> bool {
        self.peering.consent(key, name)
    }

    fn blink(&self, key: Digest) {
        self.peering.blink(key);
    }

    fn begin_reset(&self) -> Result<(), NodeError> {
        leave::begin_reset(&self.data_dir).map_err(failed)
    }

    fn is_locked(&self) -> bool {
        self.manager.is_locked()
    }

    fn is_unlock_key_stored(&self) -> bool {
        self.manager.is_unlock_key_stored()
    }

    async fn unlock(&self, key: UnlockKey) -> Result<bool, NodeError> {
        match self.manager.unlock(&key).await {
            Ok(()) => Ok(true),
            Err(UnlockError::WrongKey) => Ok(false),
            Err(error @ UnlockError::NotLocked) => Err(NodeError::InUse(error.to_string())),
            Err(error @ (UnlockError::Corrupt | UnlockError::Start(_))) => Err(failed(error)),
        }
    }

    async fn bootstrap(
        &self,
        spec: ClusterSpec,
        availability: Availability,
    ) -> Result<(), NodeError> {
        let (done, result) = oneshot::channel();
        // If discovery has stopped, `done` is dropped.
        let _ = self.requests.send(Request::Bootstrap { spec, availability, done }).await;
        result.await.map_err(|_| NodeError::Failed("this node is shutting down".to_owned()))?
    }

    async fn join(&self, token: JoinToken, managers: Vec<SocketAddr>) -> Result<(), JoinError> {
        let (done, result) = oneshot::channel();
        let _ = self.requests.send(Request::Join { token, managers, done }).await;
        result.await.unwrap_or(Err(JoinError::NotMember))
    }

    async fn force_new_cluster(&self) -> Result<(), NodeError> {
        self.manager.force_new_cluster().await.map_err(|error| match error {
            ForceNewClusterError::HasLeader => NodeError::InUse(error.to_string()),
            ForceNewClusterError::NoLog => NodeError::Invalid(error.to_string()),
            ForceNewClusterError::Log(_) => failed(error),
        })
    }

    async fn leave(&self) -> Result<(), NodeError> {
        leave::begin(&self.data_dir).map_err(failed)?;
        if let Some(agent) = self.agent.get() {
            agent.shut_down();
        }
        leave::stop_tasks(&self.supervisor).await;
        (self.restart)();
        Ok(())
    }
}
