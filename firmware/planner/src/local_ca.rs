//! Decides which certificates the local CA issues, and for which dates.
//!
//! No outside CA checks the leader's clock here, so a wrong one must neither spoil a good
//! certificate at boot nor leave a bad one behind after it is corrected.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use bramble_cluster::{
    ClusterState, Subnet, Timestamp,
    acme::{Certificate, LocalCa},
};

/// The only domain for which the CA is valid.
pub const DOMAIN: &str = "local";
/// The only addresses for which it is valid. The dashboard does not listen on IPv6.
pub const RANGES: [(IpAddr, u8); 3] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
];
/// The CA's validity, 2025 to 2075. It is installed once, so it does not depend on any clock.
pub const CA_VALIDITY: [Timestamp; 2] =
    [Timestamp::from_millis(1_735_689_600_000), Timestamp::from_millis(3_313_526_400_000)];
/// Apple's limit for a CA that the user installed is 825 days.
const LIFETIME: Duration = Duration::from_secs(820 * 86_400);
/// Allows for clients whose clock is behind the leader's.
const BACKDATING: Duration = Duration::from_secs(30 * 86_400);
/// How long a new leader may take to reach a time server.
const CLOCK_GRACE: Duration = Duration::from_secs(300);

/// The host names and addresses that each certificate must cover, by its name.
pub type Subjects = BTreeMap<String, BTreeSet<String>>;

/// The leader's time sources.
#[derive(Debug, Clone, Copy)]
pub struct Clocks {
    /// The system time, which may be wrong in either direction.
    pub wall: Timestamp,
    /// The cluster time, which one node cannot advance, but which no correction sets back.
    pub cluster: Timestamp,
    /// How long this node has been the leader.
    pub leading_for: Duration,
}

/// The changes that the certificates need.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The certificates to sign, with the start and end of their validity.
    pub issue: Vec<(String, BTreeSet<String>, [Timestamp; 2])>,
    /// The certificates to discard.
    pub forget: Vec<String>,
}

/// One certificate for each `.local` route, because clients reject `*.local`, and the dashboard's.
pub fn subjects(state: &ClusterState) -> Subjects {
    let mut dashboard = BTreeSet::from([LocalCa::DASHBOARD.to_owned()]);
    let mut addresses = Vec::from_iter(state.cluster().and_then(|it| it.spec.floating_ip));
    for node in state.nodes().values().filter(|it| !it.has_left && !it.description.is_witness) {
        dashboard.extend(local_name(&node.description.hostname));
        addresses.extend(node.description.addresses.iter().map(|address| address.ip()));
    }
    // One name outside the constraints would invalidate the whole certificate.
    let ranges = RANGES.map(|(first, prefix)| Subnet::new(first, prefix));
    addresses.retain(|address| ranges.iter().any(|range| range.contains(*address)));
    dashboard.extend(addresses.iter().map(ToString::to_string));
    let routes = state.routes().into_iter().filter(|route| route.is_local());
    let routes = routes.map(|route| (route.host.clone(), BTreeSet::from([route.host])));
    routes.chain([(LocalCa::DASHBOARD.to_owned(), dashboard)]).collect()
}

/// Plans the certificates of `subjects`. Nothing is issued while neither clock is plausible.
pub fn plan(ca: &LocalCa, subjects: Subjects, clocks: Clocks) -> Plan {
    let is_unused = |name: &&String| !ca.is_enabled || !subjects.contains_key(*name);
    let forget = ca.certificates.keys().filter(is_unused).cloned().collect();
    let mut plan = Plan { forget, issue: Vec::new() };
    // A certificate that is dated too early still works, so the earlier clock is the safer one.
    let plausible = CA_VALIDITY[0] + BACKDATING..CA_VALIDITY[1] - LIFETIME;
    let now = [clocks.wall, clocks.cluster].into_iter().filter(|it| plausible.contains(it)).min();
    let Some(now) = now.filter(|_| ca.is_enabled) else { return plan };
    for (name, names) in subjects {
        let is_current = ca.certificates.get(&name).is_some_and(|(covered, certificate)| {
            let is_postdated = now < certificate.not_before && clocks.leading_for >= CLOCK_GRACE;
            names.is_subset(covered) && now < renew_at(certificate) && !is_postdated
        });
        if !is_current {
            plan.issue.push((name, names, [now - BACKDATING, now - BACKDATING + LIFETIME]));
        }
    }
    plan
}

/// When a certificate is replaced.
pub fn renew_at(certificate: &Certificate) -> Timestamp {
    certificate.not_after - LIFETIME / 3
}

/// A node's mDNS name. A Linux host's name may have a domain, or be no DNS name at all.
fn local_name(hostname: &str) -> Option<String> {
    let label = hostname.split('.').next()?.to_ascii_lowercase();
    let is_valid = (1..=63).contains(&label.len())
        && label.trim_matches('-') == label
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid.then(|| format!("{label}.{DOMAIN}"))
}

#[cfg(test)]
mod tests;
