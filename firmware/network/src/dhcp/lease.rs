//! A validated DHCP lease: address, lifetime and options.

use std::{net::Ipv4Addr, time::Duration};

use super::message::{Reply, is_unicast_host, mask};

/// Shorter leases are rejected, because they would cause constant renewals.
const MIN_LEASE_TIME: Duration = Duration::from_secs(4);
/// Longer leases are capped, including `u32::MAX`, which means infinite.
const MAX_LEASE_TIME: Duration = Duration::from_secs(10 * 365 * 86_400);

/// A leased address and its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) address: Ipv4Addr,
    /// The prefix length.
    pub(crate) prefix: u8,
    /// The server that granted the lease.
    pub(crate) server: Ipv4Addr,
    /// Destination, prefix and router; the default route is one of them.
    pub(crate) routes: Vec<(Ipv4Addr, u8, Ipv4Addr)>,
    pub(crate) dns: Vec<Ipv4Addr>,
    /// The DNS search domain.
    pub(crate) domain: Option<String>,
    pub(crate) time_servers: Vec<Ipv4Addr>,
    /// The renewal time (T1).
    pub(crate) renew_after: Duration,
    /// The rebinding time (T2).
    pub(crate) rebind_after: Duration,
    /// The lease time.
    pub(crate) lease_time: Duration,
}

impl Lease {
    /// Extracts the lease from an offer or ACK. Returns `None` if it is invalid.
    pub(crate) fn new(reply: &Reply) -> Option<Self> {
        let server = reply.server?;
        let prefix = prefix(reply.mask, reply.address)?;
        let host_bits = reply.address.to_bits() & !mask(prefix);
        // The network and broadcast addresses are usable only in a /31 or /32.
        let is_reserved = prefix < 31 && (host_bits == 0 || host_bits == !mask(prefix));
        if !is_unicast_host(&reply.address) || is_reserved {
            return None;
        }
        let lease_time = Duration::from_secs(reply.lease_s?.into()).min(MAX_LEASE_TIME);
        if lease_time < MIN_LEASE_TIME {
            return None;
        }
        let (renew_after, rebind_after) = timers(reply, lease_time);
        Some(Self {
            address: reply.address,
            prefix,
            server,
            routes: routes(reply),
            dns: reply.dns.clone(),
            domain: reply.domain.clone(),
            time_servers: reply.time_servers.clone(),
            renew_after,
            rebind_after,
            lease_time,
        })
    }
}

/// The server's T1 and T2 if they are consistent, otherwise the defaults of RFC 2131.
fn timers(reply: &Reply, lease_time: Duration) -> (Duration, Duration) {
    let to_duration =
        |seconds: Option<u32>| seconds.map(|seconds| Duration::from_secs(seconds.into()));
    let renew = to_duration(reply.renewal_s).unwrap_or(lease_time / 2);
    let rebind = to_duration(reply.rebinding_s).unwrap_or(lease_time / 8 * 7);
    if renew >= Duration::from_secs(1) && renew < rebind && rebind < lease_time {
        (renew, rebind)
    } else {
        (lease_time / 2, lease_time / 8 * 7)
    }
}

/// Classless static routes override the router option (RFC 3442).
fn routes(reply: &Reply) -> Vec<(Ipv4Addr, u8, Ipv4Addr)> {
    if !reply.routes.is_empty() {
        return reply.routes.clone();
    }
    let default = |router: &Ipv4Addr| (Ipv4Addr::UNSPECIFIED, 0, *router);
    reply.routers.first().map(default).into_iter().collect()
}

/// The prefix length, or `None` for an invalid mask. Defaults to the classful mask.
fn prefix(netmask: Option<Ipv4Addr>, address: Ipv4Addr) -> Option<u8> {
    let Some(netmask) = netmask else {
        return Some(match address.octets()[0] {
            0..=127 => 8,
            128..=191 => 16,
            _ => 24,
        });
    };
    let prefix = u8::try_from(netmask.to_bits().leading_ones()).ok()?;
    (prefix > 0 && mask(prefix) == netmask.to_bits()).then_some(prefix)
}
