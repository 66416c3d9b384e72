//! The operating system layer: boot, shutdown, host information and sensors.
//!
//! This crate owns the work of PID 1 before the daemon ([`boot::run`]) and after it ([`power`]):
//! mounts, kernel modules, clock, disk, memory, watchdog and status LED. It also owns all access to
//! `/proc` and `/sys` that is not about containers or networking.
//!
//! # Terms
//! - **sources**: `/proc` and `/sys`, which tests replace.
//! - **system paths**: the sources and all other paths that boot uses.
//! - **sensor readings**: current measurements, [`bramble_cluster::SensorReadings`].
//! - **phase**: a named, timed part of the boot. The phases have a fixed order.
//! - **problem**: a health warning for the administrator. It does not stop the node.
//! - **card**: the boot disk, of any type. Its first partition is a FAT volume labelled `BRAMBLE`.
//! - **slot**: one of the two A/B boot partitions, [`slot::Slot`].
//! - **data partition**: the fourth partition, and the only one written in normal operation.
//! - **profile**: the description of a board model, a file in `hardware/`.
//!
//! # Invariants
//! - Boot neither fails nor panics. Faults become health warnings.
//! - Disk content is untrusted: every number is bounds-checked before use.
//! - The data partition is formatted only if it is blank, or once at the administrator's request.
//! - The disk stays bootable after a power cut at any point: a new superblock is written last.
//! - PID 1 is single-threaded at the end of each phase, because it becomes the supervisor, which
//!   can only then fork safely.
//! - A missing sensor is omitted. It never causes an error or an invented value.

#![deny(unsafe_code)]

pub mod block;
mod board;
pub mod boot;
pub mod card_file;
pub mod clock;
pub mod consoles;
pub mod daemon_log;
pub mod data;
pub mod devices;
pub mod disk;
pub mod disk_space;
pub mod fat32;
pub mod hardware;
mod ioctl;
pub mod kernel_log;
pub mod led;
pub mod listeners;
pub mod local_peer;
pub mod mailbox;
pub mod memory;
mod metrics;
pub mod modules;
pub mod node_log;
mod panics;
mod phase_output;
pub mod power;
pub mod profile;
pub mod programs;
pub mod self_test;
mod sensors;
pub mod slot;
pub mod status_file;
mod sysctls;
mod system_paths;
mod uevents;
pub mod update;
pub mod watchdog;

pub use board::{
    ReadHostError, Sources, boot_id, description, hostname, model, platform, resources, serial,
    uptime,
};
pub use metrics::metrics;
pub use sensors::{Sensors, card_wear};
pub use system_paths::SystemPaths;
pub use uevents::Uevents;
