//! The CLI: an ordinary client of a node's API, plus the SD card tools.
//!
//! This crate owns argument parsing and output. All cluster information comes from the API, so its
//! behaviour cannot diverge from that of the `docker` client.
//!
//! # Terms
//! - **address**: a node's API endpoint; only `address` opens connections.
//! - **command**: a resource and a verb, one module per resource (`command`).
//! - **card**: a node's SD card or disk image, accessed from another computer (`card`).
//!
//! # Invariants
//! - Appliance firmware has no CLI and does not include this crate.
//! - It also compiles for macOS and Windows, without `card` and other code gated on `target_os =
//!   "linux"`.

#![forbid(unsafe_code)]

/// Replaces the standard macro, which panics on a closed pipe (`2>&1 | head`). That would abandon a
/// command between two of its steps.
macro_rules! eprint {
    ($($argument:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($argument)*));
    }};
}

/// Replaces the standard macro for the same reason.
macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($argument:tt)*) => { eprint!("{}\n", format_args!($($argument)*)) };
}

mod address;
mod api;
#[cfg(target_os = "linux")]
mod card;
mod command;
mod context;
mod disconnect;
mod docker_login;

pub use api::{Client, Query};
#[cfg(target_os = "linux")]
pub use command::write_whoami_image;
pub use command::{Command, Connection, exit_code, load_image, parse, print, run};
