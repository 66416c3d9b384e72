//! The board as a machine: being its operating system, what it is, and what its sensors say.
//!
//! Owns process 1's work up to the daemon ([`boot::run`]) and after it ([`power`]): mounts, kernel
//! modules, the clock, the disk, memory, the watchdog, the light. Owns every look into `/proc` and
//! `/sys` that is not about a container or a network.
//!
//! # Terms
//! - **sources**: the folders that are read, `/proc` and `/sys` but for tests.
//! - **places**: the sources and every other folder that booting uses.
//! - **vitals**: sensor values of the moment, [`bramble_cluster::Vitals`].
//! - **phase**: a named part of booting, with its time. There are twelve, always in one order.
//! - **problem**: a sentence for the owner about something that is not as it should be, with which
//!   the board runs on.
//! - **card**: the disk whose first partition is a FAT named `BRAMBLE`, whatever its kind.
//! - **slot**: one of the card's two partitions that a board can boot from, [`slot::Slot`].
//! - **data partition**: the card's fourth, the only thing that is written in operation.
//! - **profile**: what is known of a kind of board, a file in `hardware/`.
//!
//! # Invariants
//! - Booting does not fail and does not panic. What goes wrong becomes a problem.
//! - Nothing found on a disk is believed: every number is bounded before it is used.
//! - The data partition is formatted only if it is blank, or once at the administrator's request.
//! - A power cut at any moment leaves a card that boots: what makes a new file system whole is
//!   written last.
//! - Process 1 has one thread whenever a phase ends: the keeper that it becomes starts programs,
//!   which is only safe without others.
//! - A sensor that is missing is left out; it is never an error and never a made-up value.

#![deny(unsafe_code)]

mod announcements;
mod board;
pub mod boot;
pub mod clock;
pub mod consoles;
pub mod daemon_log;
pub mod data;
pub mod devices;
pub mod disk;
pub mod fat32;
mod findings;
pub mod hardware;
mod ioctl;
pub mod kernel_log;
pub mod led;
pub mod listeners;
pub mod mailbox;
pub mod memory;
mod metrics;
pub mod modules;
pub mod neighbour;
pub mod node_log;
mod panics;
mod places;
pub mod power;
pub mod profile;
pub mod programs;
pub mod room;
mod sensors;
pub mod slot;
pub mod status_file;
mod sysctls;
pub mod update;
pub mod watchdog;

pub use announcements::Announcements;
pub use board::{
    ReadBoardError, Sources, boot_id, description, hostname, model, platform, resources, uptime,
};
pub use metrics::metrics;
pub use places::Places;
pub use sensors::{Sensors, card_wear};
