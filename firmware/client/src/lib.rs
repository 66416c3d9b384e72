//! The command line: a client of a board's API like any other, and what prepares cards.
//!
//! This crate owns what people type and read. Everything about a cluster is a request to a board;
//! nothing here knows more than the API tells, so what the `docker` client does and what this does
//! cannot drift apart.
//!
//! # Terms
//! - **address**: where a board's API is reached (`address`, the one place that knows how).
//! - **command**: a noun and a verb, one file a noun (`command`).
//! - **card**: what a board boots from, as another machine holds it (`card`).
//!
//! # Invariants
//! - No board carries this crate: a card's firmware has no command line.
//! - It compiles for macOS and Windows as well, without `card` and what else stands behind
//!   `target_os = "linux"`.

#![forbid(unsafe_code)]

mod address;
mod api;
#[cfg(target_os = "linux")]
mod card;
mod command;
mod context;
mod disconnect;

pub use api::{Client, Query};
#[cfg(target_os = "linux")]
pub use command::write_whoami_image;
pub use command::{Command, Connection, exit_code, load_image, print, run};
