//! The Docker Engine API of a node, and Bramble's own endpoints.
//!
//! This crate owns the paths, parameters, status codes and connections. Each resource has a module
//! whose `routes` function declares its paths; handlers call `bramble_control`.
//!
//! # Invariants
//! - Every route declares which node serves it and whether it changes anything. Every request
//!   passes `admit`, which refuses changes from read-only credentials. Other nodes and local users
//!   have full access.
//! - Every JSON response to read-only credentials passes `redaction`, which removes applications'
//!   passwords and stacks' mounted files.
//! - Without a leader, a manager's response carries the age of its state in seconds
//!   (`Bramble-State-Age`). Changes fail and report how many managers are missing.
//! - Bodies are bounded: JSON at 2 MiB, archives by the image store's limits.

#![forbid(unsafe_code)]

// Infrastructure shared by all resources.
mod admission;
mod body;
mod detach;
mod error;
mod forward;
mod hijack;
mod leader;
mod messages;
mod parameters;
mod partial;
mod prefix;
mod redaction;
mod routes;
mod streams;
mod view;
mod vpn;
mod websocket;

// The resources. Each also has a line in `router`.
mod absent;
mod acme;
mod admin;
mod apps;
mod backups;
mod build;
mod certificate;
mod cluster_backup;
mod containers;
mod credential;
mod diagnostics;
mod disks;
mod events;
mod exec;
mod images;
mod ingress;
mod live;
mod logs;
mod metrics;
mod networks;
mod nodes;
mod notifications;
mod operations;
mod os;
mod overview;
mod protection;
mod registries;
mod rehearsal;
mod secrets_and_configs;
mod services;
mod settings;
mod shared_folders;
mod stacks;
mod swarm;
mod system;
mod tasks;
mod trace;
mod trash;
mod usage;
mod volumes;
mod why;

#[cfg(any(test, feature = "fixture"))]
#[expect(missing_debug_implementations, reason = "test support")]
pub mod fixture;

// Listeners and connections.
mod connections;
pub mod listener;
mod remote;
mod router;
mod server;
mod tls;

pub use axum::Router;
pub use connections::{Client, ConnectionGuard, Connections, Limits, OpenConnection, Upload};
pub use credential::token::bearer_token;
pub use error::ApiError;
pub use metrics::Prefix;
pub use parameters::Parameters;
pub use remote::{Remote, client_credentials, restrict, restrict_to_metrics};
pub use router::router;
pub use routes::{Routes, Target};
pub use server::{ServeError, Socket};
pub use tls::{accept, redirect_to_https, serve_tls};
