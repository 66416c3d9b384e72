//! Shapes networks: the uplink that joins a board to its owner's network, the Ethernet segment that
//! joins virtual boards, and the mesh that joins the containers of all boards. Answers containers that
//! look for each other by name.
//!
//! This crate owns every netlink message that Bramble sends.
//!
//! # Terms
//! - **segment**: one Ethernet switch with a cable to each board.
//! - **cable**: the link between a board's `eth0` and its port on the switch; it can be pulled.
//! - **gateway**: the machine that a lab runs on, as the router of its boards. Its terms are in
//!   `gateway.rs`.
//! - **uplink**: everything of a board that joins it to its owner's network. Its terms are in
//!   [`uplink`].
//! - **link**: a container's network namespace and its cable to the board.
//!   On a network of the home, which the boards are on themselves, it has an interface more.
//! - **mesh**: what joins containers and published ports of all boards. Its terms are in [`mesh`].
//! - **shared address**: the address in the home that always one board has. Its terms are in
//!   `shared_address.rs`.
//! - **name server**: what answers all containers of a board, as Docker's at 127.0.0.11 does.
//!   **asker**: a container that may ask it. **resolver**: a server outside of the cluster that knows
//!   other names; questions for those are *relayed* to it.
//!
//! # Invariants
//! - Protocols (DHCP, link-local addresses, SNTP) are pure: time, chance and datagrams come in,
//!   orders go out. Nothing that a network says can make them panic or grow.
//! - A name is answered from the network map of that moment: what the map holds is never denied, and
//!   what it does not hold is never said.
//! - A segment lives in a network namespace of its own. Nothing of the machine's network is touched
//!   but by the lab's gateway, which takes back all that it did.
//! - Nobody beyond the machine reaches a lab.

#![deny(unsafe_code)]

mod arp;
mod blocking;
mod container_links;
mod containers;
mod dhcp;
pub mod firewall;
mod gateway;
mod home_links;
mod link_local;
mod linked;
mod mdns;
pub mod mesh;
mod names;
mod netlink;
mod publish;
mod random;
mod segment;
mod shared_address;
mod silence;
pub mod sntp;
mod sysctl;
pub mod uplink;
mod wifi;

pub use container_links::{ContainerLinks, LinkError, is_assignable_link_local};
pub use containers::{CleanError, clean, serve_containers, serve_containers_alone};
pub use gateway::Gateway;
pub use home_links::HomeLinkError;
pub use linked::{
    BoardNetwork, BoardPort, LinkMap, LinkedContainer, LinkedContainers, PREFIX as LINK_PREFIX,
    RESOLVER_INSIDE,
};
pub use mdns::announce_local_names;
pub use names::{Asker, Askers, NameServer, NamesError, OwnNames};
pub use netlink::KernelError;
pub use segment::{Segment, SegmentError};
pub use shared_address::share_address;
