//! MQTT: publishes the state of the nodes and the cluster, and accepts a fixed set of commands.
//!
//! This crate owns the broker connection, the topics and payloads, the check for updates and the built-in
//! broker. It changes the cluster only through the operations of `bramble_control`.
//!
//! # Terms
//! - **board topics** `bramble/board/<node id>/…`: what every board says of itself: `availability` (`online`,
//!   or `offline` by last will or by the leader, who knows first) and `state`, every 10 s. To it:
//!   `set/reboot`.
//! - **cluster topics** `bramble/cluster/<cluster id>/…`: what the leader says: `state`, `event` for what
//!   happened, `board/<node id>/state`, `service/<service id>/state`, `volume/<volume id>/state`. To it: `set/updates`,
//!   `board/<node id>/set/tasks`, `service/<service id>/set/replicas`, `…/set/restart`, and `…/set/update`
//!   for both.
//! - **discovery** `homeassistant/device/…/config`: what makes Home Assistant show a board, a service or the
//!   cluster as a device.
//! - **outbox**: what the broker has not confirmed yet. Of a state only the latest counts; events
//!   wait in order, and the oldest give way when the outbox is full.
//!
//! # Invariants
//! - The broker is never a part of the cluster: when it is away nothing waits for it, and the
//!   outbox stays bounded.
//! - The broker keeps nothing of a board or a service that is gone: the leader takes it back, also what an
//!   earlier leader had it keep.
//! - Nobody listens to commands unless the board's owner allowed them. One that the broker had kept is refused.
//! - No password is ever logged.

#![forbid(unsafe_code)]

mod broker;
mod builtin_broker;
mod commands;
mod connection;
mod discovery;
mod events;
mod leading;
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
