//! What the API needs to bring the board into a cluster, and out of it.

use std::net::SocketAddr;

use async_trait::async_trait;
use bramble_cluster::{Availability, ClusterSpec, Digest, UnlockKey};
use bramble_peering::{Applicant, JoinError, JoinToken};

use crate::board::BoardError;

/// How the board stands with clusters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Standing {
    /// It is in none and looks for none. Its own images, containers, volumes and networks need none.
    #[default]
    Apart,
    /// It looks for one.
    Seeking,
    /// It is a member of one.
    Member,
}

impl Standing {
    /// As Docker writes it.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Apart => "inactive",
            Self::Seeking => "pending",
            Self::Member => "active",
        }
    }
}

/// How the board comes into a cluster and out of it.
#[async_trait]
pub trait Membership: Send + Sync + 'static {
    /// How it stands with clusters now.
    fn standing(&self) -> Standing;

    /// The boards that have asked this one to be let in, and have nothing to show.
    fn applicants(&self) -> Vec<Applicant>;

    /// Lets the one with this key in; whether there is one.
    fn consent(&self, key: Digest) -> bool;

    /// Whether the board is a manager that waits for the unlock key.
    fn is_locked(&self) -> bool;

    /// Whether what the board keeps as a manager is locked with the key that its state names.
    fn has_its_lock(&self) -> bool;

    /// Unlocks it; whether the key is the right one.
    async fn unlock(&self, key: UnlockKey) -> Result<bool, BoardError>;

    /// Founds a cluster, with the board as its only member. [`BoardError::InUse`] if it is in one.
    async fn found(&self, spec: ClusterSpec, availability: Availability) -> Result<(), BoardError>;

    /// Joins the cluster of a token through one of its managers. A cluster of its own is given up; the
    /// board answers again when that is done.
    async fn join(&self, token: JoinToken, managers: Vec<SocketAddr>) -> Result<(), JoinError>;

    /// Makes the board its cluster's only manager, because the others are lost for good.
    async fn go_on_alone(&self) -> Result<(), BoardError>;

    /// Takes the board out of its cluster: its tasks stop, and it forgets what it was told. The cluster
    /// knows already. The board answers again when that is done.
    async fn leave(&self) -> Result<(), BoardError>;
}
