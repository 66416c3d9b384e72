//! The kernel side of a replicated volume: one node's copy, on DRBD 8.4.
//!
//! A copy is a stack of ext4, DRBD, an error guard, a loop device and an image file. This crate
//! builds and operates the stack. The caller decides which copy writes and which are current.
//!
//! Invariants:
//! - While the peer is up to date, a write completes only when it is durable on both nodes.
//! - A primary that loses such a peer *freezes* until [`Replica::resume_alone`], or until the same
//!   link reconnects. There is no fence-peer helper, so freezing depends on no process.
//! - A disk error stalls I/O. DRBD would otherwise continue on the other copy without freezing.
//! - The kernel and the image files hold all state. Every operation can be repeated after a crash.
//!
//! All functions block. One that a stall would catch returns an error instead.

#![deny(unsafe_code)]

mod error;
mod file_system;
mod guard;
mod image;
#[expect(unsafe_code, reason = "loop, device-mapper and ext4 requests have no safe wrappers")]
mod ioctl;
mod kernel;
mod link;
mod processes;
mod program;
mod replica;
mod status;

pub use self::{
    error::{DriverError, Unavailable},
    file_system::{Usage, used_percent},
    image::{Content, MAX_BYTES, MIN_BYTES},
    kernel::{load_module, prepare as load_driver, probe},
    link::Link,
    replica::{Replica, active, teardown::shut_down},
    status::{Connection, Disk, Status},
};
