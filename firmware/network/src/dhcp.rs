//! The DHCPv4 client (RFC 2131).
//!
//! `message` encodes and decodes datagrams, `lease` validates offers, and `client` is the state
//! machine. All three are pure; the uplink's port owns the socket.
//!
//! # Invariants
//! - A datagram must have our transaction ID, our MAC address and a server identifier. Any other is
//!   silently ignored.
//! - A lease ends only when it expires or a server revokes it, never because a server is
//!   unreachable. The port keeps using an expired address.

pub(crate) mod client;
pub(crate) mod lease;
pub(crate) mod message;
