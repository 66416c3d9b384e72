//! The uplink's settings and status.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

/// A node's network settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// How the address is assigned.
    pub method: Method,
    /// The wired interface to use. The default is all that have a carrier.
    pub interface: Option<String>,
    /// The node's VLAN ID (IEEE 802.1Q).
    pub vlan: Option<u16>,
    /// DNS servers that override those from DHCP.
    pub dns: Vec<IpAddr>,
    /// The host name sent to DHCP servers.
    pub hostname: String,
    /// The wireless network to join, if any.
    pub wifi: Option<Wifi>,
    /// The path of `resolv.conf`.
    pub resolv_conf: PathBuf,
    /// The directory that keeps DHCP leases across reboots.
    pub leases: Option<PathBuf>,
}

impl Settings {
    /// The defaults: DHCP on all wired interfaces.
    pub fn new(hostname: &str) -> Self {
        Self {
            method: Method::Dhcp,
            interface: None,
            vlan: None,
            dns: Vec::new(),
            hostname: hostname.to_owned(),
            wifi: None,
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            leases: None,
        }
    }
}

/// Where a node's IPv4 address comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// From a DHCP server, or link-local while there is none.
    Dhcp,
    /// From the node's configuration.
    Static {
        /// The node's address.
        address: Ipv4Addr,
        /// The prefix length.
        prefix: u8,
        /// The default gateway.
        gateway: Option<Ipv4Addr>,
    },
}

/// A wireless network.
#[derive(Clone, PartialEq, Eq)]
pub struct Wifi {
    /// The network's name.
    pub ssid: String,
    /// The passphrase, or the key as 64 hexadecimal digits. `None` for an open network.
    pub passphrase: Option<String>,
    /// The two-letter regulatory domain.
    pub country: Option<String>,
    /// Whether the SSID is hidden.
    pub hidden: bool,
}

impl std::fmt::Debug for Wifi {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wifi")
            .field("ssid", &self.ssid)
            .field("country", &self.country)
            .field("hidden", &self.hidden)
            .finish_non_exhaustive()
    }
}

/// A node's network status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// The interface with the default gateway, or else the first that has an address.
    pub interface: Option<String>,
    /// The addresses of interfaces with a carrier, starting with the gateway's interface.
    pub addresses: Vec<Address>,
    /// The default gateway.
    pub gateway: Option<Ipv4Addr>,
    /// The DNS servers.
    pub dns: Vec<IpAddr>,
    /// The time servers from DHCP.
    pub time_servers: Vec<IpAddr>,
    /// Health warnings for the administrator.
    pub problems: Vec<String>,
}

/// An address of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The interface name.
    pub interface: String,
    /// The address.
    pub address: IpAddr,
    /// The prefix length.
    pub prefix: u8,
    /// How the address was assigned.
    pub origin: Origin,
}

/// How an address was assigned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The node's configuration.
    Static,
    /// A DHCP server.
    Dhcp,
    /// An earlier DHCP lease that no server has confirmed.
    LastLease,
    /// Link-local selection by the node.
    LinkLocal,
    /// IPv6 autoconfiguration from router advertisements.
    Autoconfiguration,
}
