//! Decides what happens next.
//!
//! This crate owns the automatic decisions: the leader's plan ([`plan_cluster`]), a node's plan for
//! its tasks ([`plan_node`]), cluster bootstrap ([`bootstrap`]), OS rollouts ([`os_update`]) and
//! restarts of standalone containers ([`restart`]). It also explains the current state ([`why`])
//! and simulates node failures ([`rehearsal`]). It does no I/O: time, observations and IDs are
//! arguments, and decisions are returned as data.
//!
//! # The cluster's plan
//! The leader calls [`plan_cluster`] with the state, its session data ([`SessionView`]) and the
//! time, and proposes the [`Plan`]'s commands as one entry. It repeats until the plan is empty,
//! then plans again at [`Plan::wake_at`] or on any change. The steps, in order:
//! - `liveness` determines which nodes are up. Later steps use its results, so the plan that marks
//!   a node down also replaces its tasks.
//! - `allocator` allocates node numbers, addresses and ports. [`volumes`] advances migrations.
//! - `orchestrator` decides which tasks stop and start in each slot: scaling, restarts, rollouts,
//!   drains and rebalancing.
//! - `scheduler` assigns tasks to nodes, or explains in one line why it cannot.
//! - `history` prunes terminal tasks.
//! - `authority` ends the trust in previous CAs.
//! - `membership` chooses the Raft voters.
//!
//! A leader keeps a [`Planner`], which produces the same plans incrementally from task counts
//! (`tally`) and a dirty set of services (`dirty_set`).
//!
//! [`assignment()`] builds a node's desired state, and [`network_map()`] the network map.
//!
//! # Terms
//! - **claim**: a task whose desired state is Running; it claims its slot. Two claims on one slot
//!   are a task and its start-first **successor**; the newest wins once it runs.
//! - **vacant**: a slot whose tasks are all terminal, unassigned or lost.
//! - **dirty**: a task whose spec differs from its service's.
//! - **busy**: a slot that a rollout has begun to update and that is not running again yet.
//! - **lost**: a task on a down node; it is replaced immediately.
//! - **draft**: a plan under construction; **view**: the state as indexed for planning.
//!
//! # Invariants
//! - Planning is pure and infallible. It returns what can be done, with human-readable [`Reason`]s
//!   for actions and obstacles.
//! - It converges: from any state, applying and replanning at the same instant reaches the empty
//!   plan in a bounded number of rounds (checked by a property test).
//! - Plans depend only on the state and session data, so a new leader continues where the old one
//!   stopped, including backoff and rollouts.
//! - Commands carry the version that they were planned against. A plan changes an object's version
//!   only after all its commands that name that version.

#![forbid(unsafe_code)]

pub mod backup;
pub mod bootstrap;
pub mod certificates;
pub mod claim;
pub mod clock;
pub mod container_action;
pub mod data;
pub mod disks;
pub mod health;
pub mod ingress;
pub mod layer;
pub mod local_ca;
pub mod node;
pub mod node_changes;
pub mod notifications;
pub mod operation;
pub mod os_update;
pub mod prefetch;
pub mod problems;
pub mod protection;
pub mod references;
pub mod rehearsal;
pub mod renumbering;
pub mod restart;
pub mod retirement;
pub mod revision;
pub mod self_test;
pub mod shared_folders;
pub mod stack_restart;
pub mod timing;
pub mod trash;
pub mod updates;
pub mod volumes;
pub mod waits;
pub mod why;

mod allocator;
mod assignment;
mod authority;
mod cluster;
mod dirty_set;
mod draft;
mod grouping;
mod history;
mod liveness;
mod membership;
mod network_map;
mod orchestrator;
mod plan;
mod rollout;
mod scheduler;
mod session_view;
mod sidecars;
mod tally;
mod view;
#[cfg(test)]
mod world;

pub use assignment::{assignment, detached_task, may_alter_assignment};
pub use cluster::{Planner, plan_cluster};
pub use membership::standby;
pub use network_map::{may_alter_map, network_map};
pub use node::plan_node;
pub use plan::{Plan, Reason, Subject};
pub use scheduler::{
    colocation::separations,
    filter::{meets, unplaceable},
};
pub use session_view::{Contact, SessionView};
