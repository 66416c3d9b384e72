//! `[network]`, `[wifi]` and `[time]`: connectivity and time synchronization.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    str::FromStr,
};

use serde::Deserialize;

use super::validation::{country, interface, passphrase, servers, ssid, vlan};

/// `[network]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkConfig {
    /// The addressing method. Defaults to static if `address` is set, and otherwise to DHCP.
    pub method: Option<Method>,
    /// The static address.
    pub address: Option<CidrAddress>,
    /// The default gateway.
    pub gateway: Option<Ipv4Addr>,
    /// DNS servers, which override those from DHCP.
    pub dns: Vec<IpAddr>,
    /// The uplink interface; defaults to the first with a carrier.
    #[serde(deserialize_with = "interface")]
    pub interface: Option<String>,
    /// The 802.1Q VLAN ID.
    #[serde(deserialize_with = "vlan")]
    pub vlan: Option<u16>,
    /// The cluster's floating IP. Applies only if the cluster has none yet.
    pub address_shared: Option<Ipv4Addr>,
}

/// How a node gets its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    /// From a DHCP server.
    Dhcp,
    /// From the configuration.
    Static,
}

impl NetworkConfig {
    /// The effective method. [`Method::Static`] implies that `address` is set.
    pub fn method(&self) -> Method {
        let default = if self.address.is_some() { Method::Static } else { Method::Dhcp };
        self.method.unwrap_or(default)
    }

    /// Drops and reports conflicting or incomplete settings.
    pub(super) fn resolve_conflicts(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.method == Some(Method::Static) && self.address.is_none() {
            problems.push("[network] address: required when method is static".to_owned());
            self.method = None;
        }
        if self.method() == Method::Dhcp && self.address.take().is_some() {
            problems.push("[network] address: not used when method is dhcp".to_owned());
        }
        if let (Some(address), Some(shared)) = (self.address, self.address_shared)
            && address.address == shared
        {
            let message = "must differ from this node's own address: choose an unused address";
            problems.push(format!("[network] address_shared: {message}"));
            self.address_shared = None;
        }
        if let Some(gateway) = self.gateway {
            let message = match self.address {
                None => Some("requires `address`"),
                Some(address) if !address.is_same_subnet(gateway) => {
                    Some("must be in the same subnet as `address`")
                }
                Some(_) => None,
            };
            if let Some(message) = message {
                problems.push(format!("[network] gateway: {message}"));
                self.gateway = None;
            }
        }
        problems
    }
}

/// An IPv4 address with the length of its network's prefix: `192.168.1.10/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct CidrAddress {
    /// The address.
    pub address: Ipv4Addr,
    /// The prefix length, 1 to 32.
    pub prefix: u8,
}

impl CidrAddress {
    /// Whether `other` is another host of the same network.
    fn is_same_subnet(self, other: Ipv4Addr) -> bool {
        let mask = u32::MAX << (32 - u32::from(self.prefix));
        other != self.address && (other.to_bits() ^ self.address.to_bits()) & mask == 0
    }

    /// Whether this is a host address, and not a multicast, network or broadcast address.
    fn is_host_address(self) -> bool {
        let host_bits = 32 - u32::from(self.prefix);
        let host = self.address.to_bits() & !(u32::MAX << host_bits);
        let is_edge = host_bits > 1 && (host == 0 || host == !(u32::MAX << host_bits));
        let address = self.address;
        let is_special =
            address.is_unspecified() || address.is_loopback() || address.octets()[0] >= 224;
        !is_edge && !is_special
    }
}

/// The text is not a host address in CIDR notation.
#[derive(Debug, thiserror::Error)]
#[error("invalid address: expected a host address in CIDR notation, such as 192.168.1.10/24")]
pub struct ParseCidrError;

impl FromStr for CidrAddress {
    type Err = ParseCidrError;

    fn from_str(text: &str) -> Result<Self, ParseCidrError> {
        let (address, prefix) = text.split_once('/').ok_or(ParseCidrError)?;
        let address = address.parse().map_err(|_| ParseCidrError)?;
        let prefix = prefix.parse().map_err(|_| ParseCidrError)?;
        let cidr = Self { address, prefix };
        // Check the prefix first, because `is_host_address` shifts by it.
        if (1..=32).contains(&prefix) && cidr.is_host_address() {
            Ok(cidr)
        } else {
            Err(ParseCidrError)
        }
    }
}

impl TryFrom<String> for CidrAddress {
    type Error = ParseCidrError;

    fn try_from(text: String) -> Result<Self, ParseCidrError> {
        text.parse()
    }
}

/// `[wifi]`
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WifiConfig {
    /// The network's name, 1 to 32 bytes.
    #[serde(deserialize_with = "ssid")]
    pub ssid: String,
    /// Its password: 8 to 63 characters, or the WPA2 key as 64 hexadecimal digits. Without
    /// one the network is open.
    #[serde(deserialize_with = "passphrase")]
    pub password: Option<String>,
    /// The two-letter country code, which determines the allowed channels.
    #[serde(deserialize_with = "country")]
    pub country: Option<String>,
    /// Whether the network does not announce its name.
    pub hidden: bool,
}

impl fmt::Debug for WifiConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("WifiConfig").field("ssid", &self.ssid).finish_non_exhaustive()
    }
}

/// Drops a network without a password if the password may have been lost to one of the file's
/// errors. Otherwise a typo would make the node join any open network of the same name.
pub(super) fn refuse_downgrade(wifi: &mut Option<WifiConfig>, has_errors: bool) -> Option<String> {
    wifi.take_if(|wifi| has_errors && wifi.password.is_none() && !wifi.ssid.is_empty())?;
    Some("[wifi]: not used, because it has no valid password and the file has errors".to_owned())
}

/// `[time]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimeConfig {
    #[serde(skip)]
    pub(crate) initial_zone: Option<String>,
    /// Names or addresses of time servers; by default some public ones.
    #[serde(deserialize_with = "servers")]
    pub servers: Vec<String>,
}

impl TimeConfig {
    /// The time zone from Raspberry Pi Imager, for a new cluster.
    pub fn initial_zone(&self) -> Option<String> {
        self.initial_zone.clone()
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    #[test]
    fn a_lost_password_does_not_make_the_network_open() {
        for line in [
            "password = 'short'",
            "pasword = 'long enough'",
            "password = long enough",
            "[time]\npassword = 'long enough'",
        ] {
            let (config, problems) = Config::read_lenient(&format!("[wifi]\nssid = 'a'\n{line}\n"));
            assert_eq!(config.wifi, None, "{line}");
            assert!(problems[1].starts_with("[wifi]: not used"), "{problems:?}");
        }
        let (config, _) = Config::read_lenient("[wifi]\nssid = 'a'\n[network]\nvlan = 0\n");
        assert!(config.wifi.is_some_and(|wifi| wifi.password.is_none()));
    }
}
