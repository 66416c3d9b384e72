//! Finds, trusts and talks to other boards.
//!
//! This crate owns a board's identity, its membership in a cluster, the one port on which boards
//! talk to each other, and mDNS. It decides nothing about when to join or to found: that is
//! `planner::founding`, driven by the wiring, which looks at [`Peering::neighbours`] and calls
//! [`Peering::join`], [`Peering::draft_founding`] or [`Peering::leave`]. It agrees on nothing: a
//! board is let in by the manager, which takes [`Peering::admissions`].
//!
//! # Terms
//! - **identity**: a key pair and a node id, made at the first boot; **instance**: one run of the
//!   firmware. **neighbour**: a board that mDNS found.
//! - **cluster key**: 32 bytes on every card of a batch; its **tag** is announced, so that equal keys
//!   find each other. **join token**: the same for routed networks, one a role.
//! - **authority**: the cluster's own certificate authority, in the replicated state. It signs for
//!   nodes, and for the Engine API (`trust/access`). **membership**:
//!   the certificate it signed for this board.
//! - **conversation**: one TLS connection with one purpose, named by its [`Protocol`].
//! - **directory**: the addresses at which nodes were found. **status**: what this board is in its
//!   cluster, as announced.
//!
//! # Where
//! - `discovery` finds boards; `trust` knows who this one is and whom to believe; `connection` is a
//!   stream to a member. `dial` opens one, `listen` takes those of others, `join` lets boards in.
//! - `protocol`, `hello`, `session` and `join/messages` are what goes over the wire.
//! - [`Peering`] is what the rest of the firmware sees; `start` puts it together.
//!
//! # Invariants
//! - Addresses and mDNS find, they never authenticate. A node is who its certificate says.
//! - Neither the cluster key nor a token's secret ever leaves a board. Both ends prove them by an
//!   HMAC over the TLS exporter, so that a proof is worth nothing on any other connection.
//! - Every conversation but `bramble-join/1` needs a certificate of our cluster on both sides that
//!   has not run out. It shows who was a member; who is one now, and with which key, the [`MemberList`] says.
//!   A removed node's connections end at once.
//! - Everything that strangers can send or cause is bounded: frames, handshakes under way, failures,
//!   neighbours, addresses, queues.
//! - Nothing is written in operation but a new certificate, a new list of managers or members, and the time
//!   with a certificate and at shutdown.
//!
//! # How it is driven
//! ```no_run
//! # async fn example(
//! #     config: bramble_peering::PeeringConfig, cluster: bramble_cluster::Cluster,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use bramble_peering::{Membership, Peering, Protocol};
//!
//! let peering = Peering::start(config).await?;
//! let mut neighbours = peering.neighbours();
//! while *peering.membership().borrow() == Membership::Seeking {
//!     neighbours.changed().await?;
//!     let found = neighbours.borrow_and_update().clone();
//!     // planner::founding::decide(..) says what to do; for instance join the first member:
//!     let Some(peer) = found.values().find(|found| found.announcement.cluster.is_some()) else {
//!         continue; // or: draft_founding, put it into the log, adopt
//!     };
//!     peering.join(&peer.peer()).await?;
//! }
//! // On a manager: let boards in.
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
    ANSWER_TIMEOUT, JoinError,
    applicants::Applicant,
    messages::{JoinMethod, JoinRefusal},
    server::{Admission, AdmissionRequest},
};
pub use peering::{FoundError, Founding, Peering, Place};
pub use problems::Problem;
pub use protocol::Protocol;
pub use pulse::Pulse;
pub use start::{Discovery, PORT, PeeringConfig, StartError};
pub use trust::{
    Member, Membership, MembershipError, access, authority,
    certificate::{CertificateError, NodeCertificate},
    clock::Clock,
    disk_key::{DiskKey, SEAL_BYTES},
    identity::{Identity, IdentityError, PublicKey, forget_identity},
    lock::LogSecret,
    private_file::{self, StoreError},
    secrets::{ClusterKey, ClusterTag, JoinToken, JoinTokens, ParseTokenError},
};
