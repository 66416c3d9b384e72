//! IP subnets.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A CIDR subnet, such as `10.0.1.0/24`.
///
/// The fields are the stored encoding, which differs from that of [`IpNet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subnet {
    /// Its first address.
    first: IpAddr,
    /// The prefix length.
    prefix: u8,
}

/// The text is not a subnet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid subnet `{text}`: expected CIDR notation, such as 10.0.1.0/24")]
pub struct ParseSubnetError {
    /// The input.
    pub text: String,
}

impl Subnet {
    /// The subnet of length `prefix` that contains an address. The length is clamped to the address
    /// size.
    pub fn new(address: IpAddr, prefix: u8) -> Self {
        let network = IpNet::new(address, prefix).unwrap_or_else(|_| address.into());
        Self { first: network.network(), prefix: network.prefix_len() }
    }

    /// Its first address.
    pub const fn first(self) -> IpAddr {
        self.first
    }

    /// The prefix length.
    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    /// Whether its addresses are IPv4.
    pub const fn is_ipv4(self) -> bool {
        self.first.is_ipv4()
    }

    /// The number of addresses, saturating at `u64::MAX`.
    pub const fn size(self) -> u64 {
        let bits = if self.first.is_ipv4() { 32 } else { 128 } - self.prefix as u32;
        if bits >= 64 { u64::MAX } else { 1 << bits }
    }

    /// The address at an offset; `None` if out of range.
    pub fn address(self, offset: u64) -> Option<IpAddr> {
        if offset >= self.size() {
            return None;
        }
        Some(match self.first {
            IpAddr::V4(first) => {
                Ipv4Addr::from_bits(first.to_bits() | u32::try_from(offset).ok()?).into()
            }
            IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() | u128::from(offset)).into(),
        })
    }

    /// The offset of an address; `None` if out of range.
    pub fn offset_of(self, address: IpAddr) -> Option<u64> {
        match (self.first, address) {
            _ if !self.contains(address) => None,
            (IpAddr::V4(first), IpAddr::V4(address)) => {
                Some(u64::from(address.to_bits() - first.to_bits()))
            }
            (IpAddr::V6(first), IpAddr::V6(address)) => {
                u64::try_from(address.to_bits() - first.to_bits()).ok()
            }
            _ => None,
        }
    }

    /// Whether it contains an address.
    pub fn contains(self, address: IpAddr) -> bool {
        Self::new(address, self.prefix).first == self.first
    }

    /// Whether the subnets share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.first) || other.contains(self.first)
    }

    /// The first subnet of length `prefix` within it that overlaps none of `taken`.
    pub fn free_subnet(self, prefix: u8, taken: &[Self]) -> Option<Self> {
        let mut offset = 0;
        loop {
            let candidate = Self::new(self.address(offset)?, prefix);
            let Some(other) = taken.iter().find(|other| other.overlaps(candidate)) else {
                return Some(candidate).filter(|candidate| self.contains_subnet(*candidate));
            };
            // Skip past the larger of the two.
            let larger = if other.contains_subnet(candidate) { *other } else { candidate };
            offset = (offset / larger.size() + 1) * larger.size();
        }
    }

    /// Whether it contains all of another subnet.
    pub fn contains_subnet(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.first)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.first, self.prefix)
    }
}

impl FromStr for Subnet {
    type Err = ParseSubnetError;

    fn from_str(text: &str) -> Result<Self, ParseSubnetError> {
        let parse = || {
            let (address, prefix) = text.split_once('/')?;
            let network = IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()?;
            Some(Self::new(network.addr(), network.prefix_len()))
        };
        parse().ok_or_else(|| ParseSubnetError { text: text.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().expect("a valid subnet")
    }

    proptest! {
        #[test]
        fn a_subnet_round_trips_and_contains_only_its_addresses(bits in any::<u32>(), prefix in 0_u8..=32) {
            let address = IpAddr::from(Ipv4Addr::from_bits(bits));
            let subnet = Subnet::new(address, prefix);
            prop_assert_eq!(subnet.to_string().parse(), Ok(subnet));
            prop_assert_eq!(subnet.contains(address), true);
            let last = subnet.address(subnet.size() - 1);
            prop_assert_eq!(last.map(|last| subnet.contains(last)), Some(true));
            prop_assert_eq!(subnet.address(subnet.size()), None);
            let offset = subnet.offset_of(address);
            prop_assert_eq!(offset.and_then(|offset| subnet.address(offset)), Some(address));
        }
    }

    #[test]
    fn subnets_overlap_if_one_is_in_the_other() {
        let (wide, narrow) = (subnet("10.0.0.0/16"), subnet("10.0.7.0/24"));
        assert!(wide.overlaps(narrow) && narrow.overlaps(wide));
        assert!(wide.contains_subnet(narrow) && !narrow.contains_subnet(wide));
        assert!(!narrow.overlaps(subnet("10.0.8.0/24")));
        assert!(!narrow.overlaps(subnet("fd00::/64")));
        assert_eq!(subnet("10.0.7.9/24"), narrow);
        assert_eq!(subnet("fd00::/64").size(), u64::MAX);
    }

    #[test]
    fn invalid_subnets_are_rejected() {
        for text in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0/24", "fd00::/129", "/24"] {
            assert!(text.parse::<Subnet>().is_err(), "{text}");
        }
    }
}
