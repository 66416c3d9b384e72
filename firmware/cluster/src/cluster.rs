//! The cluster itself: its identity, its settings and its certificate authority.

use std::{fmt, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{ClusterId, Digest, Labels, NodeId, Subnet, Timestamp, Version, limits};

/// The one object of its kind in a [`crate::ClusterState`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Which cluster this is.
    pub id: ClusterId,
    /// Who founded it.
    pub founder: NodeId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was founded.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// What people want of it.
    pub spec: ClusterSpec,
    /// Who signs its nodes' certificates.
    pub authority: CertificateAuthority,
    /// What a machine shows to join over a routed network.
    pub join_secrets: JoinSecrets,
    /// The authorities before the present one, the latest first.
    pub former_authorities: Vec<FormerAuthority>,
    /// What managers' own keys are locked with, if they are.
    pub unlock_key: Option<UnlockKey>,
}

/// What people want of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// How many ended tasks of a slot are kept to look at.
    pub task_history_limit: u32,
    /// Where networks get their addresses from if nobody names them; none is 10.0.0.0/8.
    pub address_pools: Vec<Subnet>,
    /// How many bits the addresses of such a network share; 0 is 24.
    pub subnet_prefix: u8,
    /// The address in the home that always one board has, whichever is there; none by default.
    pub shared_address: Option<IpAddr>,
    /// Whether a person began it, by `docker swarm init`. It is in use from then on, though nothing was
    /// created in it yet.
    pub is_by_hand: bool,
    /// How long a node's certificate holds; `None` is thirty days.
    pub certificate_lifetime: Option<Duration>,
    /// Settings of Docker's own machinery, by their path in its swarm object. Bramble has no use for
    /// them: they are shown again as they were set.
    pub docker_settings: Labels,
    /// The key by which boards find each other and are let in, if it has taken the place of the one on their
    /// cards.
    pub key: Option<BoardKey>,
    /// Whether updates wait: what runs goes on, and no service or board is changed to something newer.
    /// A task that has to start anew is made as its service is now.
    pub holds_updates: bool,
    /// `--dispatcher-heartbeat`, if it was set: a node is down after three silent periods.
    pub heartbeat_period: Option<Duration>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            task_history_limit: limits::TASK_HISTORY_DEFAULT,
            address_pools: Vec::new(),
            subnet_prefix: 0,
            shared_address: None,
            is_by_hand: false,
            certificate_lifetime: None,
            docker_settings: Labels::new(),
            key: None,
            holds_updates: false,
            heartbeat_period: None,
        }
    }
}

/// The cluster's own certificate authority. Every manager holds it, so that any may sign.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// The self-signed certificate, DER.
    pub certificate: Vec<u8>,
    /// Its private key, PKCS #8 DER.
    pub private_key: Vec<u8>,
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("CertificateAuthority(..)")
    }
}

/// An authority that another one has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerAuthority {
    /// Its certificate, DER.
    pub certificate: Vec<u8>,
    /// The SHA-256 of the certificate of the one after it.
    pub replaced_by: Digest,
    /// The certificate of the one after it, signed by this one: who knows this one alone believes that one
    /// all the same.
    pub successor: Vec<u8>,
    /// Whether nodes are still known by certificates of it.
    pub is_trusted: bool,
}

/// What the boards of a cluster have in common.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardKey(pub [u8; 32]);

impl fmt::Debug for BoardKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BoardKey(..)")
    }
}

/// What a manager that starts must be told before it can read its keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnlockKey(pub [u8; 32]);

impl fmt::Debug for UnlockKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("UnlockKey(..)")
    }
}

impl Cluster {
    /// Whether some nodes may still be known by certificates of a former authority.
    pub fn is_authority_changing(&self) -> bool {
        self.former_authorities.iter().any(|former| former.is_trusted)
    }

    /// The SHA-256 of the present authority's certificate; `None` if the cluster never had another.
    pub fn authority_digest(&self) -> Option<Digest> {
        self.former_authorities.first().map(|former| former.replaced_by)
    }
}

/// The secrets in the join tokens, one a role; rotated one by one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSecrets {
    /// For boards that only run tasks.
    pub worker: [u8; 16],
    /// For boards that may manage.
    pub manager: [u8; 16],
}

impl fmt::Debug for JoinSecrets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JoinSecrets(..)")
    }
}
