//! Typed operations on the cluster and the local node, for every front end: the HTTP API, the
//! registry, the dashboard and MQTT.
//!
//! Each subject has a module of functions that take the [`Control`] context. Unless its
//! documentation says otherwise, an operation on cluster objects reads this node's state and must
//! run on the leader. [`leader::run`] gets it there from any node.
//!
//! Nodes call each other through the HTTP API ([`peer`]), whose routes every release understands.
//! A node never calls its own API.
//!
//! # Invariants
//! - A request is forwarded at most once, and a change is never sent twice.
//! - An option that Bramble does not support is refused or named in a warning, never dropped.

#![forbid(unsafe_code)]

pub mod acme;
pub mod admin;
pub mod app_stores;
pub mod apps;
pub mod backups;
pub mod buildkit;
pub mod buildkit_state;
pub mod certificate;
pub mod cluster;
pub mod cluster_backup;
pub mod confidential;
pub mod containers;
pub mod credentials;
pub mod diagnostics;
pub mod disks;
pub mod events;
pub mod exec;
pub mod filters;
pub mod health;
pub mod images;
pub mod ingress;
pub mod leader;
pub mod leader_loop;
pub mod live;
pub mod live_view;
pub mod local_ca;
pub mod local_node;
pub mod logs;
pub mod lookup;
pub mod membership;
pub mod metrics;
pub mod networks;
pub mod nodes;
pub mod notifications;
pub mod operating_system;
pub mod operations;
pub mod os;
pub mod os_offer;
pub mod os_rollout;
pub mod password;
pub mod peer;
pub mod pool;
pub mod protection;
pub mod random;
pub mod redaction;
pub mod rehearsal;
pub mod secrets_and_configs;
pub mod service_cache;
pub mod services;
pub mod sessions;
pub mod settings;
pub mod shared_folders;
pub mod shared_moves;
pub mod stacks;
pub mod swarm;
pub mod trace;
pub mod transfers;
pub mod trash;
pub mod update_checks;
pub mod usage;
pub mod usage_history;
pub mod volume_survey;
pub mod volumes;
pub mod vpn;
pub mod why;

mod call;
mod context;
mod error;

pub use context::Control;
pub use error::{ControlError, NodeError};
