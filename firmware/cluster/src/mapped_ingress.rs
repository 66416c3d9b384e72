//! The part of the network map that nodes need for ingress.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{ServiceId, Subnet};

/// Upstream addresses are in 240.0.0.0/5, which is reserved and so overlaps no real network.
const UPSTREAM_BASE: u32 = 0xf000_0000;
const UPSTREAM_PREFIX: u8 = 5;
const UPSTREAM_MASK: u32 = u32::MAX >> UPSTREAM_PREFIX;

/// How the proxy reaches services, and how clients find the proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedIngress {
    /// The proxy's service, if it exists.
    pub proxy: Option<ServiceId>,
    /// The virtual IP at which the proxy, and no other container, reaches each routed service.
    pub upstreams: BTreeMap<ServiceId, IpAddr>,
    /// The names to announce by mDNS, such as `photos.local`.
    pub local_names: BTreeSet<String>,
    /// Subnets that the administrator added to the [`crate::Lan`].
    pub trusted: Vec<Subnet>,
    /// The local CA's revision. When it changes, nodes request the dashboard's certificate.
    pub local_ca: Option<u64>,
}

impl MappedIngress {
    /// A bind mount of this path gets the node's dashboard certificate and socket.
    pub const DASHBOARD_DIR: &str = "/run/bramble-dashboard";

    /// How long the proxy keeps an unused connection to a task. Many servers close theirs after 5 s,
    /// which would fail a request that is sent at that moment.
    pub const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
    /// While [`Self::DASHBOARD_DIR`] has a file with this prefix and an upstream address, the proxy
    /// reuses no connection to that address.
    pub const UNPOOLED_PREFIX: &str = "unpooled-";

    /// The range of all upstream addresses.
    pub fn upstream_range() -> Subnet {
        Subnet::new(Ipv4Addr::from_bits(UPSTREAM_BASE).into(), UPSTREAM_PREFIX)
    }

    /// A distinct virtual IP for each service. It derives from the service's ID, so a proxy whose
    /// configuration is older than the map does not reach a different service.
    pub fn upstream_addresses(services: &BTreeSet<ServiceId>) -> BTreeMap<ServiceId, IpAddr> {
        let mut used = BTreeSet::new();
        let assign = |id: &ServiceId| {
            let mut offset = fnv1a(id.to_string().as_bytes()) & UPSTREAM_MASK;
            while !used.insert(offset) {
                offset = (offset + 1) & UPSTREAM_MASK;
            }
            (*id, Ipv4Addr::from_bits(UPSTREAM_BASE | offset).into())
        };
        services.iter().map(assign).collect()
    }
}

fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(count: u32) -> BTreeMap<ServiceId, IpAddr> {
        let ids = (0..count).map(|number| ServiceId::from_random(number.into()));
        MappedIngress::upstream_addresses(&ids.collect())
    }

    #[test]
    fn a_service_keeps_its_address_when_others_are_added() {
        let many = addresses(100);
        assert!(addresses(10).iter().all(|(id, address)| many[id] == *address));
    }

    #[test]
    fn addresses_are_distinct_and_reserved() {
        let distinct = BTreeSet::from_iter(addresses(100_000).into_values());
        assert_eq!(distinct.len(), 100_000);
        let reserved = Subnet::new([240, 0, 0, 0].into(), 5);
        assert!(distinct.iter().all(|address| reserved.contains(*address)));
    }
}
