//! The node agent: runs the tasks assigned to this node and reports their status.
//!
//! This crate owns the session with the leader, the current assignment, and the reconcilers that
//! turn it into containers. Decisions are made by `planner::plan_node`, from the assignment and the
//! observed state. Containers belong to the supervisor and outlive the daemon.
//!
//! # Terms
//! - **session**: the single connection to the leader, reopened when lost.
//! - **assignment**: the tasks to run. The last one is saved in the run directory, so that it stays
//!   in effect after a daemon restart and without a leader.
//! - **outbox**: the latest status report of each task, held until it is committed.
//! - **task tracker**: local task state, which combines the supervisor's view with the jobs in progress.
//! - **job**: one background operation on one task. The loop never waits for it.
//! - **node clock** (`NodeClock`): monotonic. Reports convert its timestamps to cluster time.
//!
//! # Invariants
//! - A stale assignment is rejected regardless of its sender, even after a daemon restart.
//! - Nothing blocks on the leader: without one, tasks keep running unless their service is
//!   configured to stop.
//! - Loops wake on a change or a deadline instead of polling. An idle agent writes nothing to disk.
//! - A report is resent until it is committed.

#![forbid(unsafe_code)]

mod assignment;
mod blobs;
mod clock;
mod cold_start;
mod content;
mod devices;
mod error;
mod handle;
mod images;
mod ingress;
mod jobs;
mod layers;
mod lease;
mod links;
mod manager_list;
mod outbox;
mod prefetch;
mod reconciler;
mod reloads;
mod saved_logs;
mod secrets_and_configs;
mod sensors;
mod session;
mod stop_requests;
mod task_tracker;
mod tasks;
mod template;
mod transport;
mod volumes;

pub use clock::LoadClockError;
pub use cold_start::COLD_START_FILE;
pub use error::{AgentError, StartError};
pub use handle::{Agent, AgentConfig, LINKS, LocalContainer, RESOLV_CONF};
pub use layers::layers_with_data;
pub use secrets_and_configs::expand;
pub use session::{Describe, Managers, witness::run_witness_session};
pub use stop_requests::{StopOptions, StopRequest};
pub use transport::{LocalSession, Transport};
