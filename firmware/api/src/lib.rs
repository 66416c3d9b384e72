//! The Docker Engine API of a board, and Bramble's own endpoints beside it.
//!
//! This crate owns the HTTP door of a board: its paths, its JSON, its status codes and its words. It
//! keeps no state and decides nothing about services and nodes: a request becomes a look at the
//! replicated state or a command for it.
//!
//! # Terms
//! - **board**: what the API runs on ([`Board`]): its images, containers and logs. What is about
//!   these is answered by the board that was asked.
//! - **cluster**: what all boards share ([`Cluster`]). What is about it is answered by the leader,
//!   whichever board was asked; the board passes the request on (`leader`).
//! - **noun**: a file that says which paths it has (`routes`), what answers them, and, in its `json`,
//!   how Docker writes it. Nowhere else do Docker's vocabulary and the cluster's meet.
//!
//! # Invariants
//! - What a request asks for and Bramble cannot do is refused or named in a warning, never dropped.
//! - Every route says who answers it and whether it changes anything; every request passes `admit`,
//!   which refuses changes to an access that may only read. Boards and who sits at one may do all.
//! - A request is passed on once. Changes are never sent twice.
//! - Without a leader, what a manager answers from its own state says how old that is
//!   (`Bramble-State-Age`, in seconds); changes fail and say how many managers are missing.
//! - Bodies are bounded: JSON by [`JSON_BYTES`], archives by the image store's limits.

#![forbid(unsafe_code)]

// What all nouns share.
mod admission;
mod body;
mod detach;
mod error;
mod forward;
mod hijack;
mod leader;
mod messages;
mod own_board;
mod parameters;
mod prefix;
mod progress;
mod routes;
mod transfers;
mod websocket;

// The nouns. Each has a line in `router`, too.
mod absent;
mod access;
mod backups;
mod build;
mod certificate;
mod containers;
mod diagnostics;
mod documents;
mod events;
mod exec;
mod images;
mod live;
mod logs;
mod metrics;
mod networks;
mod nodes;
mod os;
mod overview;
mod owner;
mod registry;
mod rehearsal;
mod services;
mod stacks;
mod swarm;
mod system;
mod tasks;
mod trace;
mod volumes;
mod why;

#[cfg(any(test, feature = "fixture"))]
#[expect(missing_debug_implementations, reason = "test support")]
pub mod fixture;

// Who asks, and how.
mod connections;
mod remote;
mod router;
mod server;
mod tls;

pub use access::token::bearer_token;
pub use axum::Router;
pub use backups::backups;
pub use certificate::ServerCertificate;
pub use connections::{Client, Connections, Hold, Limits, Opened};
pub use error::ApiError;
pub use metrics::Prefix;
pub use registry::server::{IsTrusted, RegistryServer};
pub use remote::{Remote, restrict};
pub use router::router;
pub use routes::Routes;
pub use server::{ServeError, Socket};
pub use stacks::deploy_stack;
pub use tls::serve_tls;
pub use volumes::volume_reconciler;
