//! Name resolution. The C library of a static binary has no mDNS, so `.local` is handled here.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, SocketAddrV6, ToSocketAddrs},
    sync::{Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use mdns_sd::{HostnameResolutionEvent, IfKind, IfPredicate, ScopedIp, ServiceDaemon};

/// Lets `/etc/hosts` and a router that serves `.local` take precedence over mDNS.
const UNICAST_HEAD_START: Duration = Duration::from_millis(100);
/// Covers three queries, sent after 0, 1 and 3 seconds.
const MDNS_TIMEOUT: Duration = Duration::from_millis(3_500);
/// The wait for the other address family, which may arrive in a separate response.
const GATHER_TIME: Duration = Duration::from_millis(150);
/// Responders repeat a record at most once a second, and a pull opens several connections.
const CACHE_TIME: Duration = Duration::from_secs(10);
/// Prefixes of interfaces that lead to containers, which must not answer for hosts on the LAN.
const CONTAINER_INTERFACES: [&str; 4] = ["brv-", "bramble", "docker", "veth"];

static CACHE: Mutex<BTreeMap<String, (Instant, Vec<SocketAddr>)>> = Mutex::new(BTreeMap::new());

/// Resolves a name or an IP address to at least one address, alternating between families.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let host = host.to_owned();
    let lookup = bramble_threads::spawn_blocking(move || resolve_blocking(&host, port));
    lookup.await.map_err(io::Error::other)?
}

/// Like [`resolve`], but blocks.
pub fn resolve_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_matches(['[', ']']);
    let mut addresses = match mdns_name(host) {
        Some(name) => resolve_local(host, name)?,
        None => unicast(host)?,
    };
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(interleave(addresses))
}

/// Resolves a `.local` name by mDNS alone. It blocks for up to 3.5 s.
pub fn resolve_multicast(host: &str) -> io::Result<Vec<SocketAddr>> {
    let name = mdns_name(host).ok_or(io::ErrorKind::InvalidInput)?;
    cached(&name).map_or_else(|| multicast(&name).inspect(|found| remember(name, found)), Ok)
}

fn cached(name: &str) -> Option<Vec<SocketAddr>> {
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.retain(|_, (time, _)| time.elapsed() < CACHE_TIME);
    cache.get(name).map(|(_, addresses)| addresses.clone())
}

fn remember(name: String, addresses: &[SocketAddr]) {
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.insert(name, (Instant::now(), addresses.to_vec()));
}

fn mdns_name(host: &str) -> Option<String> {
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let is_valid = name.split('.').all(|label| (1..64).contains(&label.len()));
    (is_valid && name.ends_with(".local")).then(|| name + ".")
}

fn unicast(host: &str) -> io::Result<Vec<SocketAddr>> {
    let addresses: Vec<_> = (host, 0).to_socket_addrs()?.collect();
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("{host} has no address")));
    }
    Ok(addresses)
}

/// Queries DNS and mDNS concurrently, so that a dead DNS server causes no delay.
fn resolve_local(host: &str, name: String) -> io::Result<Vec<SocketAddr>> {
    if let Some(addresses) = cached(&name) {
        return Ok(addresses);
    }
    let (sender, results) = mpsc::sync_channel(2);
    let (unicast_sender, unicast_host) = (sender.clone(), host.to_owned());
    thread::Builder::new().spawn(move || drop(unicast_sender.send(unicast(&unicast_host))))?;
    let mut reasons = Vec::new();
    match results.recv_timeout(UNICAST_HEAD_START) {
        Ok(Ok(addresses)) => return Ok(addresses),
        Ok(Err(error)) => reasons.push(error.to_string()),
        Err(_) => {}
    }
    let query = name.clone();
    thread::Builder::new().spawn(move || drop(sender.send(multicast(&query))))?;
    for result in results {
        match result {
            Ok(addresses) => {
                remember(name, &addresses);
                return Ok(addresses);
            }
            Err(error) => reasons.push(error.to_string()),
        }
    }
    let message = format!("cannot resolve {host}: {}", reasons.join("; "));
    Err(io::Error::new(io::ErrorKind::NotFound, message))
}

/// Each lookup has its own daemon, which sees the current interfaces and costs nothing afterwards.
fn multicast(name: &str) -> io::Result<Vec<SocketAddr>> {
    let daemon = ServiceDaemon::new().map_err(io::Error::other)?;
    let addresses = query(&daemon, name);
    // This fails only if the daemon has already stopped.
    let _ = daemon.shutdown();
    let mut addresses = addresses.map_err(io::Error::other)?;
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "no mDNS response"));
    }
    // IPv4 sorts first.
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}

fn query(daemon: &ServiceDaemon, name: &str) -> mdns_sd::Result<Vec<SocketAddr>> {
    daemon.disable_interface(IfKind::Predicate(IfPredicate::new(|interface| {
        interface.is_loopback()
            || CONTAINER_INTERFACES.iter().any(|prefix| interface.name.starts_with(prefix))
    })))?;
    let events = daemon.resolve_hostname(name, None)?;
    let mut deadline = Instant::now() + MDNS_TIMEOUT;
    let mut addresses = Vec::new();
    while let Ok(event) = events.recv_deadline(deadline) {
        if let HostnameResolutionEvent::AddressesFound(_, found) = event {
            addresses.extend(found.iter().map(|ip| match ip {
                ScopedIp::V6(ip) if ip.addr().is_unicast_link_local() => {
                    SocketAddr::V6(SocketAddrV6::new(*ip.addr(), 0, 0, ip.scope_id().index))
                }
                ip => SocketAddr::new(ip.to_ip_addr(), 0),
            }));
            deadline = deadline.min(Instant::now() + GATHER_TIME);
        }
    }
    Ok(addresses)
}

/// Alternates between families, starting with that of the first address (RFC 8305).
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let starts_with_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == starts_with_ipv6);
    let pairs = 0..preferred.len().max(others.len());
    pairs.flat_map(|index| [preferred.get(index), others.get(index)]).flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::{SocketAddr, interleave, mdns_name, resolve_blocking};

    #[test]
    fn only_valid_local_names_use_mdns() {
        for host in ["nas.local", "NAS.Local."] {
            assert_eq!(mdns_name(host).as_deref(), Some("nas.local."));
        }
        for host in ["local", ".local", "nas.local.example", &("x".repeat(64) + ".local")] {
            assert_eq!(mdns_name(host), None, "{host}");
        }
    }

    #[test]
    fn literals_pass_through_and_families_alternate() {
        let [a, b, c, d]: [SocketAddr; 4] =
            ["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1"].map(|text| text.parse().unwrap());
        assert_eq!(resolve_blocking("[::1]", 1).unwrap(), [a]);
        assert_eq!(interleave(vec![a, b, c, d]), [a, d, b, c]);
    }
}
