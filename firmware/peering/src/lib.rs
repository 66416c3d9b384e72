//! Node discovery, authentication and connections.
//!
//! This crate owns the node's identity, its cluster membership, the peer port and mDNS. It does not
//! decide when to join or bootstrap: `planner::bootstrap` does, and its caller watches
//! [`Peering::neighbours`] and calls [`Peering::join`], [`Peering::draft_cluster`] or
//! [`Peering::leave`]. Nor does it run consensus: the manager takes [`Peering::admissions`] and
//! admits nodes.
//!
//! # Terms
//! - **identity**: a key pair and node ID, generated at first boot. **instance**: one run of the
//!   daemon. **neighbour**: a node discovered by mDNS.
//! - **cluster key**: 32 bytes shared by a batch of SD cards. Nodes announce its **tag** to find
//!   others with the same key. **join token**: the equivalent for routed networks, one per role.
//! - **authority**: the cluster's certificate authority (CA), stored in the replicated state. It
//!   signs for nodes and for the Engine API (`trust/credential`). **membership**: the certificate that
//!   it issued to this node.
//! - **protocol**: the single purpose of a TLS connection; see [`Protocol`].
//! - **directory**: the known node addresses. **status**: this node's announced role.
//!
//! # Modules
//! - `discovery` finds nodes, `trust` holds the identity and verifies peers, and `connection` is a
//!   stream to a member. `dial` opens connections, `listen` accepts them, and `join` admits nodes.
//! - `protocol`, `hello`, `session` and `join/messages` define the wire format.
//! - [`Peering`] is the public interface, and `start` constructs it.
//!
//! # Invariants
//! - Addresses and mDNS discover peers and never authenticate them. Certificates identify nodes.
//! - A join never sends the cluster key or a token's secret. Both ends prove knowledge of it with
//!   an HMAC over the TLS exporter, so a proof is invalid on any other connection.
//! - Every protocol except `bramble-join/1` requires a certificate of this cluster on both sides. A
//!   certificate proves past membership; the [`MemberList`] holds the current members and keys. A
//!   client that is not listed needs an unexpired certificate. A removed node's connections close
//!   immediately.
//! - Everything that untrusted peers can send or cause is bounded: frames, pending handshakes,
//!   failures, neighbours, addresses and queues.
//! - In normal operation, the only disk writes are a new certificate, a changed manager or member
//!   list, and the time (with each certificate and at shutdown).
//!
//! # Example
//! ```no_run
//! # async fn example(
//! #     config: bramble_peering::PeeringConfig, cluster: bramble_cluster::Cluster,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use bramble_peering::{Membership, Peering, Protocol};
//!
//! let peering = Peering::start(config).await?;
//! let mut neighbours = peering.neighbours();
//! while *peering.membership().borrow() == Membership::Discovering {
//!     neighbours.changed().await?;
//!     let found = neighbours.borrow_and_update().clone();
//!     // planner::bootstrap::decide chooses the action. Here, join the first member:
//!     let Some(peer) = found.values().find(|found| found.announcement.cluster.is_some()) else {
//!         continue; // or bootstrap: draft_cluster, commit, adopt
//!     };
//!     peering.join(&peer.peer()).await?;
//! }
//! // On a manager: admit nodes.
//! let mut admissions = peering.admissions().ok_or("taken already")?;
//! while let Some(request) = admissions.recv().await {
//!     // Commit Command::AdmitNode(request.node.clone()), then:
//!     let admission = request.sign(&cluster, peering.clock().now())?;
//!     request.admit(admission);
//! }
//! // Talk to a member.
//! let mut stream = peering.connect_to(peering.node_id(), Protocol::Session).await?;
//! tokio::io::AsyncWriteExt::write_all(&mut stream, b"hello").await?;
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

pub mod session;

mod connection;
mod dial;
mod dialer;
mod discovery;
mod hello;
mod join;
mod listen;
mod peering;
mod problems;
mod protocol;
mod pulse;
mod start;
mod trust;

pub use connection::{
    PeerStream,
    frame::{ReceiveError, SendError},
    member_list::MemberList,
    table::{Instance, Refusal},
};
pub use dial::{AttemptError, Attempts, CONNECT_TIMEOUT, ConnectError};
pub use dialer::{BoxedStream, Dial, Stream};
pub use discovery::{
    announcement::{Announcement, ClusterFacts, MemberStatus, Neighbour, Neighbours},
    directory::Directory,
    interfaces::Interfaces,
};
pub use join::{
    JoinError, RESPONSE_TIMEOUT,
    messages::{JoinMethod, JoinRefusal},
    pending_nodes::PendingNode,
    server::{Admission, AdmissionRequest},
};
pub use peering::{BootstrapError, ClusterDraft, GrantedMembership, Peering};
pub use problems::Problem;
pub use protocol::Protocol;
pub use pulse::Pulse;
pub use start::{Discovery, PORT, PeeringConfig, StartError};
pub use trust::{
    Member, Membership, MembershipError, authority,
    certificate::{CertificateError, NodeCertificate},
    clock::Clock,
    credential, crypto_provider,
    disk_key::{DiskKey, SEAL_BYTES},
    identity::{Identity, IdentityError, PublicKey, forget_identity},
    lock::LogSecret,
    private_file::{self, StoreError},
    secrets::{ClusterKey, ClusterTag, JoinToken, JoinTokens, ParseTokenError},
};
