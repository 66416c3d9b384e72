//! The messages of `bramble-join/1`. Enum variants are append-only.

use bramble_cluster::{ClusterId, NodeDescription, NodeId, Peer, Role, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    PublicKey,
    trust::secrets::{ChannelBinding, Proof},
};

/// Maximum size of a request or response.
pub(crate) const JOIN_FRAME_BYTES: usize = 64 * 1_024;

/// The join request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum JoinRequest {
    V1 {
        credential: CredentialProof,
        node: NodeId,
        /// Unlike the rest of the message, this type gains fields over time.
        #[serde(with = "bramble_cluster::format::embedded")]
        description: NodeDescription,
        public_key: PublicKey,
        /// A signature of [`possession_message`], proving possession of the private key.
        possession: Vec<u8>,
    },
}

/// How the joining node authenticates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CredentialProof {
    /// Proof of the cluster key.
    Key(Proof),
    /// Proof of a join secret.
    Token(Proof),
    /// A TLS client certificate.
    Certificate,
    /// No credential: the administrator must approve the node.
    Nothing,
}

/// The join response.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum JoinResponse {
    Admitted(Box<Admitted>),
    Elsewhere(Elsewhere),
    Refused(JoinRefusal),
}

/// The response to an admitted node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Admitted {
    /// Proof that the responder also knows the secret.
    pub(crate) proof: Option<Proof>,
    pub(crate) cluster: ClusterId,
    #[serde(rename = "founded_at")]
    pub(crate) bootstrapped_at: Timestamp,
    pub(crate) certificate: Vec<u8>,
    pub(crate) authority: Vec<u8>,
    pub(crate) managers: Vec<Peer>,
    pub(crate) at: Timestamp,
}

/// A worker's redirect to the managers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Elsewhere {
    pub(crate) proof: Option<Proof>,
    pub(crate) managers: Vec<Peer>,
}

/// The reason for rejecting a join request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRefusal {
    /// Invalid proof: a wrong key, a wrong or rotated token, or a replay.
    #[error("wrong cluster key, or the join token is invalid or was rotated")]
    NotProven,
    /// The responder is a worker and cannot verify tokens.
    #[error("the node is a worker: use a manager's address")]
    NotManager,
    /// The responder is overloaded.
    #[error("the node is busy")]
    Busy,
    /// The node was removed from the cluster.
    #[error("the node was removed from the cluster")]
    Removed,
    /// The node's id belongs to another key.
    #[error("another node has this node ID")]
    SameIdentity,
    /// The admission was not committed, for example for lack of a quorum or because of a limit.
    #[error("{0}")]
    Failed(String),
    /// The node has no credential and is not approved yet.
    #[error("waiting for approval on the dashboard or with `bramble node approve`")]
    Waiting,
    /// [`Self::Waiting`], with a request to blink the LED. Only sent to nodes that report hardware.
    #[error("waiting for approval; the administrator asked this node to blink its LED")]
    Blink,
}

/// How a joining node was authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinMethod {
    /// By the cluster key.
    Key,
    /// By the join token for a role.
    Token(Role),
    /// By its certificate, for a renewal.
    Certificate,
    /// By the administrator's approval.
    Consent,
}

/// The message that a node signs to prove possession of its private key on this connection.
pub(crate) fn possession_message(binding: &ChannelBinding) -> Vec<u8> {
    [b"bramble join 1 possession".as_slice(), &binding.0].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::*;

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..500)) {
            let _ = postcard::from_bytes::<JoinRequest>(&bytes);
            let _ = postcard::from_bytes::<JoinResponse>(&bytes);
        }
    }

    #[test]
    fn the_wire_format_is_stable() -> anyhow::Result<()> {
        let request = JoinRequest::V1 {
            credential: CredentialProof::Token(Proof([1; 32])),
            node: NodeId::from_random(2),
            description: NodeDescription { hostname: "a".to_owned(), ..Default::default() },
            public_key: PublicKey([3; 32]),
            possession: vec![4, 5],
        };
        let ones = "01".repeat(32);
        let threes = "03".repeat(32);
        assert_eq!(
            hex::encode(postcard::to_vec(&request)?),
            format!("0001{ones}02 0401020161 {threes}020405").replace(' ', "")
        );
        let admitted = JoinResponse::Admitted(Box::new(Admitted {
            proof: Some(Proof([1; 32])),
            cluster: ClusterId::from_random(6),
            bootstrapped_at: Timestamp::from_millis(10),
            certificate: vec![7],
            authority: vec![8],
            managers: vec![],
            at: Timestamp::from_millis(9),
        }));
        assert_eq!(
            hex::encode(postcard::to_vec(&admitted)?),
            format!("0001{ones}060a01070108 0009").replace(' ', "")
        );
        let elsewhere = JoinResponse::Elsewhere(Elsewhere { proof: None, managers: vec![] });
        assert_eq!(postcard::to_vec(&elsewhere)?, [1, 0, 0]);
        let refused = JoinResponse::Refused(JoinRefusal::SameIdentity);
        assert_eq!(postcard::to_vec(&refused)?, [2, 4]);
        Ok(())
    }
}
