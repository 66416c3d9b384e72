//! Tells the world how the boards are, by MQTT, and hears what it wants of them.
//!
//! This crate owns the connection to the broker and the words that go over it. It reads the state of the
//! board and of the cluster, and changes neither: what a message asks for becomes an [`Order`], which others
//! follow the way they follow every other.
//!
//! # Terms
//! - **board topics** `bramble/board/<node id>/…`: what every board says of itself: `availability` (`online`,
//!   or `offline` by itself, by last will, or by the leader, who knows first) and `state`, every 10 s. To it:
//!   `set/reboot`.
//! - **cluster topics** `bramble/cluster/<cluster id>/…`: what the leader says: `state`, `event` for what
//!   happened, `board/<node id>/state`, `service/<service id>/state`. To it: `set/updates`,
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
mod discovery;
mod events;
mod leading;
mod offers;
mod outbox;
mod report;
mod reporter;
#[cfg(test)]
mod sample;
mod topics;
mod wishes;

pub use broker::{BrokerConfig, BrokerConfigError};
pub use events::{Event, events_between};
pub use offers::Offers;
pub use report::{BoardReport, Power};
pub use reporter::{Reporter, Sources};
pub use wishes::Order;
