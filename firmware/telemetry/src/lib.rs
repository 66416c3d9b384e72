//! MQTT: publishes the state of the nodes and the cluster, and accepts a fixed set of commands.
//!
//! This crate owns the broker connection, the topics and payloads, and the built-in broker. It
//! changes the cluster only through the operations of `bramble_control`.
//!
//! # Terms
//! - **node topics** `bramble/board/<node id>/…`: each node publishes `state` every 10 s, and
//!   `availability` (`online`, or `offline` from its last will or the leader, which notices first).
//!   Command: `set/reboot`.
//! - **cluster topics** `bramble/cluster/<cluster id>/…`: the leader publishes `state`, `event`,
//!   `board/<id>/state`, `service/<id>/state` and `volume/<id>/state`. Commands: `set/updates`,
//!   `board/<id>/set/tasks`, `service/<id>/set/replicas`, `…/set/restart`, and `…/set/update` for
//!   both nodes and services.
//! - **discovery** `homeassistant/device/…/config`: registers a node, a service or the cluster as a
//!   Home Assistant device.
//! - **outbox**: unacknowledged messages. It holds the latest state of each topic and a queue of
//!   events, which drops the oldest when it is full.
//!
//! # Invariants
//! - The cluster never depends on the broker: an outage blocks nothing, and the outbox is bounded.
//! - The leader clears the retained topics of removed nodes and services, including those that an
//!   earlier leader published.
//! - Commands are accepted only if the administrator has enabled them, and never if retained.
//! - No password is ever logged.

#![forbid(unsafe_code)]

mod broker;
mod builtin_broker;
mod commands;
mod connection;
mod discovery;
mod events;
mod leader;
mod offers;
mod outbox;
mod report;
mod reporter;
#[cfg(test)]
mod sample;
mod sources;
mod tasks;
mod topics;
mod updates;
mod volumes;

pub use sources::Sources;
pub use tasks::run;
