//! Answers DNS questions from the network map, without I/O.
//!
//! Names resolve as in Docker, on the networks of the querying container:
//!
//! | name | means |
//! |---|---|
//! | `web`, or an alias of it | the virtual address of the service; without one, its tasks |
//! | `tasks.web` | its tasks |
//! | `web.2`, `web.2.ID` | the task in its second slot |
//! | `shop`, or an alias of it | a standalone container |
//! | `app-web-2` | the second replica of `web` in the Compose project `app` |
//! | a task's host name | that task, unless the name has one of the meanings above |
//! | each with `.NETWORK` | the same, on that network alone |

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use bramble_cluster::{
    Address, MappedAttachedContainer, MappedNetwork, MappedTask, NetworkId, NetworkMap, ServiceId,
    Slot, TaskId,
};
use domain::base::iana::Rtype;

/// A DNS question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Question {
    /// The name without its trailing dot.
    pub(super) name: String,
    /// The record type.
    pub(super) kind: Rtype,
}

/// The result of a lookup in the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// The name exists, possibly without records of the requested type.
    Known(Vec<Record>),
    /// The address is in a cluster subnet but has no visible name.
    NxDomain,
    /// The name is not in the cluster. An upstream resolver may know it.
    Foreign {
        /// Whether the map has all of the client's networks. If not, the map is stale and the name
        /// may still belong to the cluster.
        is_certain: bool,
    },
}

/// A DNS record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    /// An A or AAAA record.
    Address(IpAddr),
    /// A PTR record.
    Name(String),
}

/// Answers a container that is on `networks`.
pub(super) fn answer(question: &Question, networks: &[NetworkId], map: &NetworkMap) -> Answer {
    let name = question.name.to_ascii_lowercase();
    let is_certain = networks.iter().all(|id| map.networks.contains_key(id));
    let foreign = Answer::Foreign { is_certain };
    if let Some(ip) = parse_reverse_name(&name) {
        return reverse_lookup(ip, question.kind, networks, map).unwrap_or(foreign);
    }
    let shared = || {
        let known = networks.iter().filter_map(|id| Some((*id, map.networks.get(id)?)));
        known.filter(|(_, network)| !network.is_ingress)
    };
    let unqualified = shared().map(|(id, _)| (id, name.as_str()));
    let qualified =
        shared().filter_map(|(id, network)| Some((id, without_network(&name, network)?)));
    let candidates: Vec<(NetworkId, &str)> = unqualified.chain(qualified).collect();
    let known = |found: Vec<IpAddr>| {
        let matching = found.into_iter().filter(|ip| matches_type(question.kind, *ip));
        Answer::Known(matching.map(Record::Address).collect())
    };
    let mut is_known = false;
    // Use only the first network with a match, so that unrelated services are not mixed.
    for &(network, name) in &candidates {
        let Some(found) = addresses(name, network, map) else { continue };
        if !found.is_empty() {
            return known(found);
        }
        is_known = true;
    }
    if is_known {
        return Answer::Known(Vec::new());
    }
    candidates.iter().find_map(|&(network, name)| hosts(name, network, map)).map_or(foreign, known)
}

/// The addresses of the tasks with this host name on a network. Serving tasks hide the others.
fn hosts(name: &str, network: NetworkId, map: &NetworkMap) -> Option<Vec<IpAddr>> {
    let is_named =
        |task: &&MappedTask| !name.is_empty() && task.hostname.eq_ignore_ascii_case(name);
    [true, false].into_iter().find_map(|is_serving| {
        let tasks = map.tasks.values().filter(is_named).filter(|it| it.is_serving == is_serving);
        let all = tasks.flat_map(|task| &task.addresses);
        let found: Vec<_> = all.filter(|it| it.network == network).map(|it| it.ip).collect();
        (!found.is_empty()).then_some(found)
    })
}

pub(super) fn matches_type(kind: Rtype, ip: IpAddr) -> bool {
    kind == Rtype::ANY || kind == if ip.is_ipv4() { Rtype::A } else { Rtype::AAAA }
}

/// Strips the network suffix: `web.backend` becomes `web` on the network `backend`.
fn without_network<'name>(name: &'name str, network: &MappedNetwork) -> Option<&'name str> {
    let (first, last) = name.split_at_checked(name.len().checked_sub(network.name.len())?)?;
    first.strip_suffix('.').filter(|_| last.eq_ignore_ascii_case(&network.name))
}

/// Resolves a name on one network. Returns `None` if it is unknown there.
fn addresses(name: &str, network: NetworkId, map: &NetworkMap) -> Option<Vec<IpAddr>> {
    let services = services(name, network, map);
    if !services.is_empty() {
        return Some(services.into_iter().flat_map(|id| frontends(id, network, map)).collect());
    }
    if let Some(service) = name.strip_prefix("tasks.") {
        let services = self::services(service, network, map);
        if !services.is_empty() {
            return Some(services.iter().flat_map(|id| serving(*id, network, map)).collect());
        }
    }
    // A service name can contain dots, so the slot follows either of the last two.
    let mut dots = name.rmatch_indices('.').take(2);
    dots.find_map(|(dot, _)| task_addresses(&name[..dot], &name[dot + 1..], network, map))
        .or_else(|| attached_containers(name, network, map))
        .or_else(|| compose_replica(name, network, map))
}

/// Resolves `PROJECT-SERVICE-NUMBER`.
fn compose_replica(name: &str, network: NetworkId, map: &NetworkMap) -> Option<Vec<IpAddr>> {
    let (name, slot) = name.rsplit_once('-').filter(|(name, _)| !name.is_empty())?;
    let mut named =
        map.endpoints.iter().filter(|(_, it)| it.compose_name.eq_ignore_ascii_case(name));
    named.find_map(|(id, _)| task_addresses(map.services.get(id)?, slot, network, map))
}

/// Whether a service name or alias resolves to any replica but this one.
pub(super) fn is_shared(
    name: &str,
    network: NetworkId,
    replica: (ServiceId, Slot),
    map: &NetworkMap,
) -> bool {
    let mut all = services(name, network, map).into_iter().flat_map(|id| tasks(id, network, map));
    all.any(|(_, task, _)| task.is_serving && (task.service, task.slot) != replica)
}

/// The addresses of the standalone containers with this name on a network. Several may share it.
fn attached_containers(name: &str, network: NetworkId, map: &NetworkMap) -> Option<Vec<IpAddr>> {
    let has_name = |attached: &&MappedAttachedContainer| {
        let mut names = attached.names.get(&network).into_iter().flatten();
        attached.is_node_up && names.any(|known| known.eq_ignore_ascii_case(name))
    };
    let attachments = map
        .attached_containers
        .values()
        .filter(has_name)
        .flat_map(|attached| &attached.attachments);
    let found: Vec<_> = attachments.filter(|it| it.network == network).map(|it| it.ip).collect();
    (!found.is_empty()).then_some(found)
}

/// The services of that name or alias on a network.
fn services(name: &str, network: NetworkId, map: &NetworkMap) -> Vec<ServiceId> {
    let has_name = |(id, own): &(&ServiceId, &String)| {
        let aliases = map.endpoints.get(id).and_then(|endpoint| endpoint.names.get(&network));
        if own.eq_ignore_ascii_case(name) {
            // A service that changed networks has tasks on the old one until all are replaced.
            return aliases.is_some() || tasks(**id, network, map).next().is_some();
        }
        aliases.is_some_and(|all| all.iter().any(|alias| alias.eq_ignore_ascii_case(name)))
    };
    map.services.iter().filter(has_name).map(|(id, _)| *id).collect()
}

/// A service's virtual IPs, or its tasks' addresses if it has none.
fn frontends(service: ServiceId, network: NetworkId, map: &NetworkMap) -> Vec<IpAddr> {
    let endpoint = map.endpoints.get(&service);
    let all = endpoint.into_iter().flat_map(|endpoint| &endpoint.addresses);
    let found: Vec<_> = all.filter(|it| it.network == network).map(|it| it.ip).collect();
    if found.is_empty() { serving(service, network, map).collect() } else { found }
}

/// The addresses of a service's tasks that take new connections.
fn serving(
    service: ServiceId,
    network: NetworkId,
    map: &NetworkMap,
) -> impl Iterator<Item = IpAddr> {
    tasks(service, network, map).filter(|(_, task, _)| task.is_serving).map(|(_, _, ip)| ip)
}

/// A service's running tasks, once for each address that they have on the network.
fn tasks(
    service: ServiceId,
    network: NetworkId,
    map: &NetworkMap,
) -> impl Iterator<Item = (TaskId, &MappedTask, IpAddr)> {
    let all = map.tasks.iter().filter(move |(_, task)| task.service == service);
    all.flat_map(move |(id, task)| {
        let on_network = task.addresses.iter().filter(move |address| address.network == network);
        on_network.map(move |address| (*id, task, address.ip))
    })
}

/// Resolves a task name such as `web.2` or `web.2.ID`. The name exists even if the task is not
/// running, because it may be about to start.
fn task_addresses(
    service: &str,
    rest: &str,
    network: NetworkId,
    map: &NetworkMap,
) -> Option<Vec<IpAddr>> {
    let (slot, id) = rest.split_once('.').map_or((rest, None), |(slot, id)| (slot, Some(id)));
    let slot = slot.parse().map(Slot::Node).or_else(|_| slot.parse().map(Slot::Replica)).ok()?;
    let id = id.map(str::parse::<TaskId>).transpose().ok()?;
    let services = services(service, network, map);
    let all = services.iter().flat_map(|service| tasks(*service, network, map));
    let mut found: Vec<_> = all
        .filter(|(task_id, task, _)| task.slot == slot && id.is_none_or(|id| id == *task_id))
        .collect();
    // While a task is replaced there may be two in its slot.
    if found.iter().any(|(_, task, _)| task.is_serving) {
        found.retain(|(_, task, _)| task.is_serving);
    }
    (!services.is_empty()).then(|| found.into_iter().map(|(_, _, ip)| ip).collect())
}

/// Reverse lookup. Returns `None` for an address outside the cluster.
fn reverse_lookup(
    ip: IpAddr,
    kind: Rtype,
    networks: &[NetworkId],
    map: &NetworkMap,
) -> Option<Answer> {
    let contains_ip = |network: &MappedNetwork| network.subnets.iter().any(|it| it.contains(ip));
    let (id, network) = map.networks.iter().find(|(_, network)| contains_ip(network))?;
    // Other LAN addresses are left to the upstream resolver.
    let not_found = (!network.driver.is_lan()).then_some(Answer::NxDomain);
    if network.is_ingress || !networks.contains(id) {
        return not_found;
    }
    let address = Address { network: *id, ip };
    let task = map.tasks.iter().find(|(_, task)| task.addresses.contains(&address));
    let task = task.and_then(|(id, task)| {
        let service = map.services.get(&task.service)?;
        Some(match task.slot {
            Slot::Replica(number) => format!("{service}.{number}.{id}"),
            Slot::Node(node) => format!("{service}.{node}.{id}"),
        })
    });
    let service = || {
        let service = map.endpoints.iter().find(|(_, it)| it.addresses.contains(&address));
        service.and_then(|(id, _)| map.services.get(id)).cloned()
    };
    let attached = || {
        let has_ip = |attached: &&MappedAttachedContainer| {
            attached.attachments.iter().any(|attachment| attachment.ip == ip)
        };
        map.attached_containers.values().find(has_ip)?.names.get(id)?.first().cloned()
    };
    let Some(name) = task.or_else(service).or_else(attached) else { return not_found };
    let matches_type = kind == Rtype::PTR || kind == Rtype::ANY;
    let record = matches_type.then(|| Record::Name(format!("{name}.{}", network.name)));
    Some(Answer::Known(record.into_iter().collect()))
}

/// Parses a reverse name such as `5.1.0.10.in-addr.arpa`, or its `ip6.arpa` equivalent.
pub(super) fn parse_reverse_name(name: &str) -> Option<IpAddr> {
    if let Some(numbers) = name.strip_suffix(".in-addr.arpa") {
        let numbers: Vec<_> = numbers.rsplit('.').collect();
        return numbers.join(".").parse::<Ipv4Addr>().ok().map(IpAddr::V4);
    }
    let digits: Vec<_> = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
    let are_digits = digits.len() == 32 && digits.iter().all(|digit| digit.len() == 1);
    let bits = u128::from_str_radix(&digits.concat(), 16).ok().filter(|_| are_digits);
    bits.map(|bits| Ipv6Addr::from_bits(bits).into())
}

#[cfg(test)]
mod tests;
