//! Networking: the node's uplink to the LAN, the virtual Ethernet segment of a lab, the mesh
//! between the containers of all nodes, and DNS for service discovery.
//!
//! This crate owns every netlink message that Bramble sends.
//!
//! # Terms
//! - **segment**: one Ethernet switch with a cable to each node.
//! - **cable**: the link between a node's `eth0` and its port on the switch; it can be pulled.
//! - **gateway**: a lab's host, acting as the router for its nodes. See `gateway.rs`.
//! - **uplink**: the interfaces and configuration that connect a node to the LAN. See [`uplink`].
//! - **link**: a container's network namespace and its veth pair to the node. Each macvlan or
//!   ipvlan network adds an interface on the LAN.
//! - **gate**: a filter in a task's namespace that admits only its own stack during an update.
//! - **mesh**: connects the containers and published ports of all nodes. See [`mesh`].
//! - **floating IP**: a LAN address that one node holds at a time. See `floating_ip.rs`.
//! - **name server**: the node's DNS server for containers, like Docker's at 127.0.0.11. **client**:
//!   a container that may query it. **resolver**: an upstream server, to which queries for other
//!   names are forwarded.
//!
//! # Invariants
//! - The DHCP, link-local and SNTP logic is pure: it takes time, randomness and datagrams, and
//!   returns actions. No network input can cause a panic or unbounded growth.
//! - DNS answers come from the current network map. A name in the map is never denied, and a record
//!   that is not in it is never returned.
//! - A segment has its own network namespace. Only the lab's gateway changes the host's network,
//!   and it reverts all its changes.
//! - A lab is not reachable from outside its host.

#![deny(unsafe_code)]

mod arp;
mod blocking;
mod container_links;
mod containers;
mod dhcp;
pub mod firewall;
mod floating_ip;
mod gateway;
mod lan_links;
mod link_local;
mod linked;
mod liveness;
mod mdns;
pub mod mesh;
mod names;
mod netlink;
mod publish;
mod random;
mod segment;
pub mod sntp;
mod sysctl;
pub mod uplink;
mod wifi;

pub use container_links::{ContainerLinks, LinkError, is_assignable_link_local};
pub use containers::{CleanError, clean, serve_containers, serve_containers_standalone};
pub use floating_ip::{release_floating_ip, run_floating_ip};
pub use gateway::Gateway;
pub use lan_links::LanLinkError;
pub use linked::{
    Identity, LinkMap, LinkedContainer, LinkedContainers, NodeNetwork, NodePort,
    PREFIX as LINK_PREFIX, RESOLVER_INSIDE,
};
pub use mdns::{announce_local_names, announce_node_name};
pub use names::{DnsClient, DnsClients, NameServer, NamesError, OwnNames};
pub use netlink::KernelError;
pub use segment::{Segment, SegmentError};
