//! `bramble lab` and `bramble demo`: a cluster of virtual nodes on one Linux host.
//!
//! A virtual node is `bramble daemon` in its own network, mount, UTS, IPC and PID namespaces. Its
//! supervisor is PID 1 there, so killing it ends all of the node's processes, as a power cut does.
//! `bramble-network` provides the switch (`Segment`) and the route to the host (`Gateway`).
//!
//! # Invariants
//! - A lab has no process of its own: each command reads its state from the lab's directory.
//! - A node's link is up only while the node has power and its cable is plugged in.

#![forbid(unsafe_code)]

mod cgroup;
mod command;
mod demo;
mod directory;
mod mounts;
mod node;
mod overview;
mod power;
mod resolvers;
mod table;

pub use command::Lab;
pub use demo::Demo;
