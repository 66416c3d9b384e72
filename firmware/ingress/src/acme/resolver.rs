//! The DNS queries of DNS-01: following CNAME records, and waiting for a TXT record.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use domain::{
    base::{
        Message, MessageBuilder, Name, ParsedName,
        iana::{Rcode, Rtype},
    },
    rdata::{A, Cname, Ns, Txt},
};
use futures_util::future::join_all;
use tokio::{
    net::UdpSocket,
    time::{Instant, sleep, timeout},
};

use super::failure::Failure;

const PORT: u16 = 53;
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const ALIASES_MAX: usize = 8;
const NAME_SERVERS_MAX: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(180);
/// The CA queries from several continents, whose anycast instances may lag behind the nearest.
const ANYCAST_DELAY: Duration = Duration::from_secs(30);

/// A set of recursive resolvers.
pub(super) struct Resolver(Vec<SocketAddr>);

impl Resolver {
    /// The configured resolvers, or else the node's.
    pub(super) async fn new(configured: &[SocketAddr]) -> Self {
        if !configured.is_empty() {
            return Self(configured.to_vec());
        }
        let text = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
        let servers = text.lines().filter_map(|line| {
            let address = line.strip_prefix("nameserver")?.split_whitespace().next()?;
            Some(SocketAddr::new(address.parse().ok()?, PORT))
        });
        Self(servers.collect())
    }

    /// A name, followed by the targets of its chain of CNAME records.
    pub(super) async fn aliases(&self, mut name: String) -> Result<Vec<String>, Failure> {
        let mut chain = Vec::new();
        while chain.len() < ALIASES_MAX {
            // Some name servers, such as DuckDNS's, fail this query for a name without an alias.
            let mut targets = self.look_up(&name, Rtype::CNAME).await.unwrap_or_else(|| {
                tracing::warn!(
                    name,
                    "failed to look up a CNAME record; assuming that there is none"
                );
                Vec::new()
            });
            chain.push(name);
            let Some(target) = targets.pop() else { return Ok(chain) };
            // The name becomes part of the provider's URLs.
            if !target.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it)) {
                break;
            }
            name = target.to_ascii_lowercase();
        }
        Err(Failure::new(format!("the CNAME record of {} loops or is invalid", chain[0]))
            .advise("correct it"))
    }

    /// Waits until every name server that responds has the value. It queries the zone's own
    /// servers, because a resolver caches the record's absence.
    pub(super) async fn wait_for_text(&self, name: &str, value: &str) -> bool {
        let (started, authorities) = (Instant::now(), self.name_servers(name).await);
        let (servers, delay) = match authorities.is_empty() {
            true => (&self.0, Duration::ZERO),
            false => (&authorities, ANYCAST_DELAY),
        };
        while started.elapsed() < PROPAGATION_TIMEOUT {
            let mut queries = Vec::new();
            for server in servers {
                queries.push(query(*server, name, Rtype::TXT));
            }
            let answers: Vec<Vec<String>> = join_all(queries).await.into_iter().flatten().collect();
            if !answers.is_empty() && answers.iter().all(|all| all.iter().any(|it| it == value)) {
                sleep(delay).await;
                return true;
            }
            sleep(POLL_INTERVAL.max(started.elapsed() / 10)).await;
        }
        false
    }

    /// The authoritative servers of the closest zone below a top-level domain.
    pub(super) async fn name_servers(&self, mut zone: &str) -> Vec<SocketAddr> {
        let (mut hosts, mut servers) = (Vec::new(), Vec::new());
        while hosts.is_empty() {
            let Some((_, parent)) = zone.split_once('.') else { break };
            hosts = self.look_up(zone, Rtype::NS).await.unwrap_or_default();
            zone = parent;
        }
        hosts.truncate(NAME_SERVERS_MAX);
        for host in hosts {
            let addresses = self.look_up(&host, Rtype::A).await.unwrap_or_default();
            let address = addresses.first().and_then(|it| it.parse().ok());
            servers.extend(address.map(|address| SocketAddr::new(address, PORT)));
        }
        servers
    }

    async fn look_up(&self, name: &str, kind: Rtype) -> Option<Vec<String>> {
        for server in &self.0 {
            if let Some(values) = query(*server, name, kind).await {
                return Some(values);
            }
        }
        None
    }
}

/// The values of a name's own records; `None` if the server gives no usable response.
async fn query(server: SocketAddr, name: &str, kind: Rtype) -> Option<Vec<String>> {
    let name: Name<Vec<u8>> = name.parse().ok()?;
    let (mut id, mut builder) = ([0; 2], MessageBuilder::new_vec().question());
    getrandom::fill(&mut id).ok()?;
    builder.header_mut().set_id(u16::from_ne_bytes(id));
    builder.header_mut().set_rd(true);
    builder.push((&name, kind)).ok()?;
    let question = builder.into_message();
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await.ok()?;
    socket.connect(server).await.ok()?;
    socket.send(question.as_slice()).await.ok()?;
    let mut bytes = vec![0_u8; 4_096];
    let length = timeout(QUERY_TIMEOUT, socket.recv(&mut bytes)).await.ok()?.ok()?;
    bytes.truncate(length);
    let answer = Message::from_octets(bytes).ok()?;
    let is_failure = [Rcode::SERVFAIL, Rcode::REFUSED].contains(&answer.header().rcode());
    if is_failure || !answer.is_answer(&question) { None } else { values(&answer, &name, kind) }
}

fn values(answer: &Message<Vec<u8>>, name: &Name<Vec<u8>>, kind: Rtype) -> Option<Vec<String>> {
    let mut values = Vec::new();
    for record in answer.answer().ok()? {
        let record = record.ok()?;
        if record.rtype() != kind || record.owner() != *name {
            continue;
        }
        values.push(if kind == Rtype::CNAME {
            record.to_record::<Cname<ParsedName<&[u8]>>>().ok()??.data().cname().to_string()
        } else if kind == Rtype::NS {
            record.to_record::<Ns<ParsedName<&[u8]>>>().ok()??.data().nsdname().to_string()
        } else if kind == Rtype::A {
            record.to_record::<A>().ok()??.data().addr().to_string()
        } else {
            let text = record.to_record::<Txt<&[u8]>>().ok()??;
            text.data().iter().map(String::from_utf8_lossy).collect::<String>()
        });
    }
    Some(values)
}
