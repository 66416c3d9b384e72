//! Resolves `NAME.local` for containers, which multicast from the LAN does not reach.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bramble_cluster::NetworkMap;
use domain::base::iana::Rtype;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use super::answer::{Question, Record, matches_type};

/// Lets a DNS server that serves `.local` take precedence, as on the node itself.
const UNICAST_HEAD_START: Duration = Duration::from_millis(100);
/// With the lookup itself, this stays below a client's timeout of five seconds.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);
/// Each lookup takes two threads.
static LOOKUPS: Semaphore = Semaphore::const_new(16);

/// Whether mDNS can answer. Longer names, such as `host.corp.local`, belong to unicast DNS.
pub(super) fn is_local(question: &Question) -> bool {
    [Rtype::A, Rtype::AAAA, Rtype::ANY].contains(&question.kind)
        && question.name.split_once('.').is_some_and(|(_, it)| it.eq_ignore_ascii_case("local"))
}

/// The records of a route or a node.
pub(super) fn in_cluster(question: &Question, map: &NetworkMap) -> Option<Vec<Record>> {
    let name = question.name.to_ascii_lowercase();
    let node = match map.ingress.as_ref().filter(|it| it.local_names.contains(&name)) {
        Some(_) if map.floating_ip.is_some() => {
            return Some(records(question, map.floating_ip));
        }
        Some(ingress) => {
            let proxies =
                map.tasks.values().filter(|it| it.is_serving && Some(it.service) == ingress.proxy);
            let nodes = proxies.filter_map(|task| map.nodes.get(&task.node));
            nodes.min_by_key(|node| (!node.is_ready, node.number))
        }
        None => {
            let label = name.strip_suffix(".local")?;
            map.nodes.values().find(|node| node.hostname.eq_ignore_ascii_case(label))
        }
    };
    Some(records(question, node?.addresses.iter().map(SocketAddr::ip).find(IpAddr::is_ipv4)))
}

/// The records of a host on the LAN; `None` if it does not respond.
pub(super) async fn on_lan(question: &Question) -> Option<Vec<Record>> {
    sleep(UNICAST_HEAD_START).await;
    let permit = timeout(QUEUE_TIMEOUT, LOOKUPS.acquire()).await.ok()?.ok()?;
    let name = question.name.clone();
    let lookup = bramble_threads::spawn_blocking(move || {
        let _permit = permit;
        bramble_http::resolve_multicast(&name)
    });
    Some(records(question, lookup.await.ok()?.ok()?.iter().map(SocketAddr::ip)))
}

/// Omits addresses that are valid only on the node or its link.
fn records(question: &Question, ips: impl IntoIterator<Item = IpAddr>) -> Vec<Record> {
    let is_routed = |ip: &IpAddr| {
        !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
    };
    let matching = ips.into_iter().filter(is_routed).filter(|ip| matches_type(question.kind, *ip));
    matching.map(Record::Address).collect()
}
