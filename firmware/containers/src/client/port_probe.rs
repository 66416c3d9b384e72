//! Probes a container's TCP ports from inside its network namespace, where no firewall applies.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    os::unix::fs::MetadataExt,
    thread,
    time::Duration,
};

use bramble_cluster::{ContainerId, operation::Check};
use nix::sched::{CloneFlags, setns};

use super::Supervisor;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How much of a response is read, so that the server sees no broken connection.
const RESPONSE_BYTES: u64 = 64 << 10;

impl Supervisor {
    /// The network checks that a container passes; `None` unless it runs. Each port has the host name
    /// for an HTTP request, or an empty one if it only has to listen.
    pub async fn probe_ports(
        &self,
        id: ContainerId,
        ports: BTreeMap<u16, String>,
    ) -> Option<BTreeSet<Check>> {
        let pid = self.pid(id)?;
        self.blocking(move |_| probe(pid, &ports).ok()).await
    }
}

/// The listening TCP sockets in the network namespace of a process.
pub fn tcp_listeners(pid: u32) -> Vec<SocketAddr> {
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/{pid}/net/{name}")));
    tables.iter().flatten().flat_map(|table| table.lines().filter_map(parse_listener)).collect()
}

fn probe(pid: u32, ports: &BTreeMap<u16, String>) -> io::Result<BTreeSet<Check>> {
    let (namespace, mut listeners) =
        (File::open(format!("/proc/{pid}/ns/net"))?, tcp_listeners(pid));
    listeners.retain(|address| !address.ip().to_canonical().is_loopback());
    let is_own = namespace.metadata()?.ino() != fs::metadata("/proc/self/ns/net")?.ino();
    let mut passed =
        BTreeSet::from_iter((is_own && !listeners.is_empty()).then_some(Check::Listens));
    thread::scope(|scope| {
        let mut requests = Vec::new();
        for (port, host) in ports {
            let Some(address) = listeners.iter().find(|address| address.port() == *port) else {
                continue;
            };
            passed.insert(Check::Tcp(*port));
            if !host.is_empty() {
                // The thread ends inside the namespace, so no other work inherits it.
                requests.push((
                    *port,
                    thread::Builder::new()
                        .spawn_scoped(scope, || answers_http(&namespace, *address, host))?,
                ));
            }
        }
        for (port, request) in requests {
            passed.extend(matches!(request.join(), Ok(Ok(true))).then_some(Check::Http(port)));
        }
        Ok(passed)
    })
}

/// Linux connects an unspecified address to loopback.
fn answers_http(namespace: &File, address: SocketAddr, host: &str) -> io::Result<bool> {
    setns(namespace, CloneFlags::CLONE_NEWNET)?;
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT).or_else(|_| {
        TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, address.port()).into(), TIMEOUT)
    })?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {host}\r\nUser-Agent: bramble-update\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut start = [0; "HTTP/1.1 2".len()];
    stream.read_exact(&mut start)?;
    stream.set_read_timeout(Some(Duration::from_millis(50)))?;
    let _ = io::copy(&mut stream.take(RESPONSE_BYTES), &mut io::sink());
    Ok(start.starts_with(b"HTTP/") && matches!(start[9], b'1'..=b'4'))
}

/// The kernel prints an address as 32-bit words in its own byte order.
fn parse_listener(line: &str) -> Option<SocketAddr> {
    let [_, local, _, "0A", ..] = Vec::from_iter(line.split_whitespace())[..] else { return None };
    let (words, port) = local.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip: IpAddr = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => bytes.into(),
        Err(bytes) => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).into(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}
