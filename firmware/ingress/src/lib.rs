//! Host names and HTTPS for services: the I/O around the managed Caddy service.
//!
//! The leader's [`deployer`] renders one configuration into a secret, and each node's [`reloader`]
//! hands new revisions to its own Caddy. [`acme`] and [`local_ca`] obtain the certificates. The
//! decisions are in `bramble_planner`.
//!
//! # Invariants
//! - No request to an application passes through the daemon.
//! - The configuration does not depend on tasks, and changing it restarts none.
//! - A proxy accepts no connection until it has its node's configuration, because a reload closes them.
//! - Without routes or a local CA, no timer runs and nothing is written.

#![forbid(unsafe_code)]

pub mod acme;
pub mod deployer;
pub mod local_ca;
pub mod reloader;

mod caddy;
