//! The interface for joining and leaving clusters.

use std::net::SocketAddr;

use async_trait::async_trait;
use bramble_api_types::overview::LocalNodeState;
use bramble_cluster::{Availability, ClusterSpec, Digest, UnlockKey};
use bramble_peering::{JoinError, JoinToken, PendingNode};

use crate::NodeError;

/// A node's membership state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MembershipState {
    /// Not in a cluster. Local images, containers, volumes and networks still work.
    #[default]
    Standalone,
    /// Discovering a cluster.
    Discovering,
    /// A member of a cluster.
    Member,
}

impl From<MembershipState> for LocalNodeState {
    fn from(state: MembershipState) -> Self {
        match state {
            MembershipState::Standalone => Self::Inactive,
            MembershipState::Discovering => Self::Pending,
            MembershipState::Member => Self::Active,
        }
    }
}

/// Joins and leaves clusters.
#[async_trait]
pub trait Membership: Send + Sync + 'static {
    /// The current membership state.
    fn state(&self) -> MembershipState;

    /// Whether a member has refused this node as removed from the cluster.
    fn is_removed(&self) -> bool;

    /// The nodes without a key or token that asked this node for approval.
    fn pending_nodes(&self) -> Vec<PendingNode>;

    /// Approves the pending node with this key. Returns whether there is one.
    /// An empty `name` leaves the choice to the cluster.
    fn consent(&self, key: Digest, name: &str) -> bool;

    /// Asks the pending node with this key to blink its LED.
    fn blink(&self, key: Digest);

    /// Durably commits this node to starting as new, at [`Self::leave`] or its next start.
    fn begin_reset(&self) -> Result<(), NodeError>;

    /// Whether this node is a manager that waits for the unlock key.
    fn is_locked(&self) -> bool;

    /// Whether the manager's log is encrypted with the unlock key in its state.
    fn is_unlock_key_stored(&self) -> bool;

    /// Unlocks the manager. Returns whether the key is correct.
    async fn unlock(&self, key: UnlockKey) -> Result<bool, NodeError>;

    /// Bootstraps a cluster with this node as its only member. [`NodeError::InUse`] if it is in one.
    async fn bootstrap(
        &self,
        spec: ClusterSpec,
        availability: Availability,
    ) -> Result<(), NodeError>;

    /// Joins the cluster of a token through one of its managers. A node that is in another
    /// cluster leaves it and restarts its daemon.
    async fn join(&self, token: JoinToken, managers: Vec<SocketAddr>) -> Result<(), JoinError>;

    /// Makes this node the only manager, after the others were permanently lost.
    async fn force_new_cluster(&self) -> Result<(), NodeError>;

    /// Stops the tasks, forgets the cluster and restarts the daemon. The caller notifies the cluster
    /// first.
    async fn leave(&self) -> Result<(), NodeError>;
}
