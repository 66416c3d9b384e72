//! The cluster itself: its identity, its settings and its certificate authority.

use std::{fmt, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ClusterId, Digest, Labels, NodeId, Subnet, Timestamp, Version, limits, settings::Settings,
};

/// The singleton cluster object of a [`crate::ClusterState`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The cluster's ID.
    pub id: ClusterId,
    /// The node that bootstrapped it.
    #[serde(rename = "founder")]
    pub bootstrap_node: NodeId,
    /// The entry that last changed it.
    pub version: Version,
    /// When it was bootstrapped.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// Its spec.
    pub spec: ClusterSpec,
    /// The CA that signs node certificates.
    pub authority: CertificateAuthority,
    /// The secrets with which nodes join over a routed network.
    pub join_secrets: JoinSecrets,
    /// The previous CAs, newest first.
    pub former_authorities: Vec<FormerAuthority>,
    /// The key that encrypts the managers' keys, if autolock is enabled.
    pub unlock_key: Option<UnlockKey>,
}

/// The spec of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// The number of terminal tasks retained per slot.
    pub task_history_limit: u32,
    /// The pools from which subnets are allocated; empty selects the defaults.
    pub address_pools: Vec<Subnet>,
    /// The prefix length of allocated subnets; 0 means 24.
    pub subnet_prefix: u8,
    /// The floating IP on the LAN, held by one live node at a time; none by default.
    #[serde(rename = "shared_address")]
    pub floating_ip: Option<IpAddr>,
    /// Whether `docker swarm init` created the cluster. It then counts as in use even while empty.
    #[serde(rename = "is_by_hand")]
    pub is_manually_initialized: bool,
    /// The lifetime of node certificates; `None` means 30 days.
    pub certificate_lifetime: Option<Duration>,
    /// Docker-specific settings, by their path in the swarm object. Bramble only echoes them back.
    pub docker_settings: Labels,
    /// The cluster key for discovery and joining, if it has replaced the one on the SD cards.
    pub key: Option<SharedClusterKey>,
    /// Whether service and OS updates are on hold. Running tasks continue, and a replacement task
    /// uses its service's current spec.
    pub holds_updates: bool,
    /// `--dispatcher-heartbeat`, if it was set: a node is down after three missed heartbeats.
    pub heartbeat_period: Option<Duration>,
    /// The settings for all nodes. See [`crate::Feature::Settings`].
    pub settings: Settings,
    /// The keys of the pending nodes that the administrator rejected, oldest first.
    pub rejected_nodes: Vec<Digest>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            task_history_limit: limits::TASK_HISTORY_DEFAULT,
            address_pools: Vec::new(),
            subnet_prefix: 0,
            floating_ip: None,
            is_manually_initialized: false,
            certificate_lifetime: None,
            docker_settings: Labels::new(),
            key: None,
            holds_updates: false,
            heartbeat_period: None,
            settings: Settings::default(),
            rejected_nodes: Vec::new(),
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

/// A CA that has been rotated out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerAuthority {
    /// Its certificate, DER.
    pub certificate: Vec<u8>,
    /// The SHA-256 of its successor's certificate.
    pub replaced_by: Digest,
    /// The successor's certificate, cross-signed by this CA for peers that trust only this one.
    pub successor: Vec<u8>,
    /// Whether its node certificates are still accepted.
    pub is_trusted: bool,
}

/// The cluster key, shared by all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedClusterKey(pub [u8; 32]);

impl fmt::Debug for SharedClusterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SharedClusterKey(..)")
    }
}

/// The key that a starting manager needs to decrypt its own keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnlockKey(pub [u8; 32]);

impl fmt::Debug for UnlockKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("UnlockKey(..)")
    }
}

impl Cluster {
    /// Whether a CA rotation is in progress, so nodes may still use a previous CA's certificates.
    pub fn is_authority_changing(&self) -> bool {
        self.former_authorities.iter().any(|former| former.is_trusted)
    }

    /// The SHA-256 of the current CA certificate; `None` if the CA was never rotated.
    pub fn authority_digest(&self) -> Option<Digest> {
        self.former_authorities.first().map(|former| former.replaced_by)
    }
}

/// The join token secrets, one per role and rotated independently.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSecrets {
    /// The secret for workers.
    pub worker: [u8; 16],
    /// The secret for managers.
    pub manager: [u8; 16],
}

impl fmt::Debug for JoinSecrets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JoinSecrets(..)")
    }
}
