//! Address allocation on local networks. Does no I/O.

use std::{collections::BTreeSet, net::IpAddr};

use bramble_cluster::{Network, NetworkSpec, Subnet, SubnetSpec};

/// Docker's default address pools: base address, pool prefix length and subnet prefix length.
const POOLS: [([u8; 4], u8, u8); 2] = [([172, 16, 0, 0], 12, 16), ([192, 168, 0, 0], 16, 20)];
/// The part of the pools that Docker does not use.
const EXCLUDED_SUBNET: ([u8; 4], u8) = ([172, 16, 0, 0], 16);
/// The prefix length of an IPv6 subnet.
const IPV6_PREFIX: u8 = 64;

/// A subnet could not be allocated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubnetError {
    /// The subnet overlaps an existing one.
    #[error(
        "invalid pool request: Pool overlaps with other one on this address space: {subnet} and {other}"
    )]
    Taken {
        /// The requested subnet.
        subnet: Subnet,
        /// The existing subnet.
        other: Subnet,
    },
    /// The pools are exhausted.
    #[error(
        "could not find an available, non-overlapping IPv4 address pool among the defaults to \
         assign to the network: specify one with `--subnet`"
    )]
    Full,
}

/// An address could not be allocated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The address is outside the network's subnets.
    #[error(
        "invalid endpoint settings: no configured subnet or ip-range contain the IP address {ip}"
    )]
    Outside {
        /// The requested address.
        ip: IpAddr,
    },
    /// The address is in use.
    #[error("Address already in use: {ip}")]
    Taken {
        /// The requested address.
        ip: IpAddr,
    },
    /// The network has no free address.
    #[error("no available IPv4 addresses on this network's address pools: {network}")]
    Full {
        /// The network's name.
        network: String,
    },
}

/// Allocates a new network's subnets: the requested ones, or free ones. `random` is a random number.
pub(super) fn choose_subnets(
    spec: &NetworkSpec,
    taken: &[Subnet],
    random: u64,
) -> Result<Vec<Subnet>, SubnetError> {
    let mut subnets: Vec<Subnet> =
        spec.subnets.iter().map(|subnet_spec| subnet_spec.subnet).collect();
    for subnet in &subnets {
        if let Some(other) = taken.iter().find(|other| other.overlaps(*subnet)) {
            return Err(SubnetError::Taken { subnet: *subnet, other: *other });
        }
    }
    if !subnets.iter().any(|subnet| subnet.is_ipv4()) {
        let taken = [taken, &[Subnet::new(EXCLUDED_SUBNET.0.into(), EXCLUDED_SUBNET.1)]].concat();
        let free = POOLS.iter().find_map(|(first, bits, prefix)| {
            Subnet::new((*first).into(), *bits).free_subnet(*prefix, &taken)
        });
        subnets.insert(0, free.ok_or(SubnetError::Full)?);
    }
    if spec.has_ipv6 && subnets.iter().all(|subnet| subnet.is_ipv4()) {
        // A unique local prefix (RFC 4193).
        let bits = (0xfd << 120) | ((u128::from(random) << 64) & !(0xff << 120));
        subnets.push(Subnet::new(std::net::Ipv6Addr::from_bits(bits).into(), IPV6_PREFIX));
    }
    Ok(subnets)
}

/// Allocates the requested address in a subnet, or else the first free one.
pub(super) fn choose_address(
    network: &Network,
    subnet: Subnet,
    requested: Option<IpAddr>,
    taken: &BTreeSet<IpAddr>,
) -> Result<IpAddr, AddressError> {
    let gateway = network.gateway(subnet);
    let subnet_spec = network.subnet_spec(subnet);
    let is_reserved =
        |ip: &IpAddr| subnet_spec.is_some_and(|it| it.reserved.values().any(|it| it == ip));
    let is_free = |ip: &IpAddr| !taken.contains(ip) && !is_reserved(ip) && Some(*ip) != gateway;
    if let Some(ip) = requested {
        return match subnet.contains(ip) {
            false => Err(AddressError::Outside { ip }),
            true if !is_free(&ip) => Err(AddressError::Taken { ip }),
            true => Ok(ip),
        };
    }
    let range =
        subnet_spec.and_then(|subnet_spec: &SubnetSpec| subnet_spec.range).unwrap_or(subnet);
    // Skip the network and broadcast addresses.
    let last = subnet.address(subnet.size() - 1).filter(|_| subnet.is_ipv4());
    let is_usable = |ip: &IpAddr| *ip != subnet.first() && Some(*ip) != last;
    let all = (0..range.size()).map_while(|index| range.address(index));
    let free = all.filter(is_usable).find(is_free);
    free.ok_or_else(|| AddressError::Full { network: network.spec.name.clone() })
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{NetworkId, Timestamp, Version};

    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().expect("parse the subnet")
    }

    #[test]
    fn networks_get_free_subnets_from_dockers_pools() {
        let spec = NetworkSpec::default();
        let choose = |taken: &[Subnet]| {
            choose_subnets(&spec, taken, 7).map(|subnets| subnets[0].to_string())
        };
        assert_eq!(choose(&[]).as_deref(), Ok("172.17.0.0/16"));
        assert_eq!(choose(&[subnet("172.17.5.0/24")]).as_deref(), Ok("172.18.0.0/16"));
        assert_eq!(choose(&[subnet("172.16.0.0/12")]).as_deref(), Ok("192.168.0.0/20"));
        assert_eq!(choose(&[subnet("128.0.0.0/1")]), Err(SubnetError::Full));
        let subnet_spec = SubnetSpec {
            subnet: subnet("10.9.0.0/24"),
            range: None,
            gateway: None,
            reserved: [].into(),
        };
        let spec =
            NetworkSpec { subnets: vec![subnet_spec], has_ipv6: true, ..NetworkSpec::default() };
        let chosen = choose_subnets(&spec, &[], 7).expect("allocation succeeds");
        assert_eq!(chosen, [subnet("10.9.0.0/24"), subnet("fd00:0:0:7::/64")]);
        assert!(choose_subnets(&spec, &[subnet("10.0.0.0/8")], 7).is_err());
    }

    #[test]
    fn containers_get_the_requested_or_first_free_address() {
        let all = subnet("172.18.0.0/29");
        let network = |range: Option<&str>| Network {
            id: NetworkId::default(),
            version: Version(0),
            created_at: Timestamp::default(),
            spec: NetworkSpec {
                subnets: vec![SubnetSpec {
                    subnet: all,
                    range: range.map(subnet),
                    gateway: None,
                    reserved: [("printer".to_owned(), IpAddr::from([172, 18, 0, 3]))].into(),
                }],
                ..NetworkSpec::default()
            },
            subnets: vec![all],
        };
        let choose = |range, requested: Option<&str>, taken: &[&str]| {
            let taken = taken.iter().map(|ip| ip.parse().expect("parse the address")).collect();
            let requested = requested.map(|ip| ip.parse().expect("parse the address"));
            choose_address(&network(range), all, requested, &taken).map(|ip| ip.to_string())
        };
        assert_eq!(choose(None, None, &[]).as_deref(), Ok("172.18.0.2"));
        assert_eq!(choose(None, None, &["172.18.0.2"]).as_deref(), Ok("172.18.0.4"));
        assert_eq!(choose(Some("172.18.0.4/31"), None, &[]).as_deref(), Ok("172.18.0.4"));
        assert!(choose(Some("172.18.0.6/31"), None, &["172.18.0.6"]).is_err(), "broadcast");
        assert_eq!(choose(None, Some("172.18.0.5"), &[]).as_deref(), Ok("172.18.0.5"));
        for requested in ["172.18.0.1", "172.18.0.3", "172.18.0.4", "10.0.0.1"] {
            assert!(choose(None, Some(requested), &["172.18.0.4"]).is_err(), "{requested}");
        }
    }
}
