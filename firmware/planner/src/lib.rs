//! What should happen next.
//!
//! This crate owns every decision of a bramble that is not made by a person: what the leader does
//! with the cluster ([`plan_cluster`]), what a board does with its tasks ([`plan_node`]), who founds
//! a cluster that is not there yet ([`founding`]), the steps of an OS rollout ([`os_update`]), and when a
//! container that is one board's alone runs again ([`restart`]). It also says [`why`] things are as they are,
//! and what would become of them if boards were lost ([`rehearsal`]).
//! It touches nothing: time, observations and ids come in as arguments, and what should be done goes
//! out as data.
//!
//! # The cluster's plan
//! The leader calls [`plan_cluster`] with the state, what it has [`Heard`] and the time; proposes the
//! [`Plan`]'s commands as one entry; and calls again until the plan is empty, then at
//! [`Plan::wake_at`] or when anything changes. The steps, one module each:
//! 1. `liveness` judges who is there. The steps after it go on from its verdicts, so that a lost
//!    board's tasks are replaced in the very plan that finds it down.
//! 2. `allocator` gives boards numbers, networks and services addresses and ports.
//!    [`volumes`] advances migrations.
//! 3. `orchestrator` decides for each slot of each service which task ends and which is wanted:
//!    scaling, replacement under the restart policy, roll-outs, leaving boards, balance.
//! 4. `scheduler` finds a board for what is wanted, or says in one line why there is none.
//! 5. `history` forgets ended tasks beyond those kept to look at.
//! 6. `authority` ends the trust in a former certificate authority.
//! 7. `membership` chooses who votes.
//!
//! A leader keeps a [`Planner`], which makes the same plans from what changed: it has a `tally` of all tasks, and an
//! `agenda` of the services that are not at rest.
//!
//! [`assignment()`] then says what one node should have, and [`network_map()`] who is where.
//!
//! # Terms
//! - **claim**: a task whose desired state is Running; it claims its slot. Two claims of one slot are
//!   a task and its **successor** that starts first; the newest wins when it runs.
//! - **vacant**: a slot in which nothing runs any more, as far as anybody can know.
//! - **dirty**: a task that runs something else than its service wants by now.
//! - **busy**: a slot that a roll-out has begun to change and that does not run again yet.
//! - **open**: a board that takes tasks: Ready, active, and not about to leave.
//! - **lost**: a task on a board that is down; another takes its place at once.
//! - **draft**: a plan in the making; **view**: the state as a plan looks at it.
//!
//! # Invariants
//! - Planning is a function of its arguments and has no errors: it returns what can be done, with
//!   [`Reason`]s in the operator's words for what is done and for what can not be.
//! - It converges: applying a plan and planning again at the same instant reaches the empty plan in
//!   a bounded number of rounds, whatever the state (a property test tries).
//! - Everything follows from the state and what was heard: a new leader goes on where the old one
//!   stopped, back-off and roll-outs included.
//! - Planned commands carry the version of what they were planned against; a plan changes the
//!   version of an object only after all of its commands that were planned against it.

#![forbid(unsafe_code)]

pub mod backup;
pub mod certificates;
pub mod founding;
pub mod health;
pub mod ingress;
pub mod node;
pub mod operation;
pub mod os_update;
pub mod prefetch;
pub mod references;
pub mod rehearsal;
pub mod restart;
pub mod revision;
pub mod timing;
pub mod volumes;
pub mod why;

mod agenda;
mod allocator;
mod assignment;
mod authority;
mod cluster;
mod draft;
mod grouping;
mod heard;
mod history;
mod liveness;
mod membership;
mod network_map;
mod orchestrator;
mod plan;
mod scheduler;
mod sidecars;
mod tally;
mod view;
#[cfg(test)]
mod world;

pub use assignment::{assignment, detached_task, may_alter_assignment};
pub use cluster::{Planner, plan_cluster};
pub use heard::{Contact, Heard};
pub use membership::standby;
pub use network_map::{may_alter_map, network_map};
pub use node::plan_node;
pub use plan::{Plan, Reason, Subject};
pub use scheduler::filter::meets;
