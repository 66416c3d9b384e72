//! The manager: Raft consensus and the leader's duties.
//!
//! This crate owns the replicated log with its storage and transport, the leader's loop and the
//! node sessions. It makes no decisions about services or nodes: it turns the plans of `planner`
//! into log entries.
//!
//! # Terms
//! - **manager**, **voter**: a node that holds the log and votes; the others are **workers**.
//! - **quorum**: a majority of the managers, required for every commit.
//! - **leader**: the manager that a quorum elected for a **term**; it alone appends to the log.
//! - **dormant**: the state of a node that has no log and does not run Raft.
//!
//! # Invariants
//! - An entry is acknowledged only after a quorum has flushed it to disk; no failure of fewer nodes
//!   than a quorum loses it.
//! - Only `consensus/` names openraft. None of its types go to disk or on the wire.
//! - An idle cluster writes nothing: heartbeats and sensor readings stay in memory.
//! - Without a reachable majority, proposals fail within about a second and report how many
//!   managers are reachable. Reads continue and report their staleness.
//! - Nothing on the consensus runtime waits for a disk or applies an entry. Blocking threads do.

#![forbid(unsafe_code)]

pub mod consensus;

mod admission;
mod clock;
mod consensus_handle;
mod contacts;
mod decisions;
mod directory;
mod dispatcher;
mod handle;
mod leader;
mod leadership;
mod locking;
mod membership;

pub use bramble_peering::{BoxedStream, Dial, DiskKey};
pub use handle::{BootstrapClusterError, Manager};
pub use leadership::Leadership;
