//! The DNS server for containers. It resolves services and tasks on the client's networks, and
//! forwards other queries to the node's resolvers, and those for `.local` names also to mDNS.
//!
//! One server handles all of a node's containers and identifies them by source address. It responds
//! from the current network map, caches nothing and tells clients not to cache. It never denies a
//! name that is in the map or invents one that is not.

mod answer;
mod local;
mod message;
mod own;
mod permits;
mod relay;
mod resolvers;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{ContainerId, NetworkId, NetworkMap};
use bramble_threads::JoinSet;
use domain::base::iana::{Rcode, Rtype};
use futures_util::future::{Either, select};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::watch,
    time::{sleep, timeout},
};

use crate::random::Random;
use answer::{Answer, Record, answer};
use message::{QUERY_BYTES_MAX, Query, RelayedResponse, Transport};
pub use own::OwnNames;
use permits::{Permit, Permits};

/// The timeout for reading a query or writing a response over TCP.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a socket error, such as a lack of memory or descriptors.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// The permitted clients, by each of their addresses. Register a container before it starts,
/// because unknown clients are refused.
pub type DnsClients = BTreeMap<IpAddr, DnsClient>;

/// A container that may send queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsClient {
    /// The container's ID.
    pub container: ContainerId,
    /// The container's networks. If a name exists on several, the first wins.
    pub networks: Vec<NetworkId>,
    /// The container's upstream resolvers; empty uses the node's.
    pub resolvers: Vec<SocketAddr>,
    /// Whether the container has egress. Without it, queries are not forwarded, because they could
    /// leak data.
    pub has_egress: bool,
    /// The names on this node's local networks.
    pub own_names: Arc<OwnNames>,
    /// The container's links, as pairs of alias and target name.
    pub links: Vec<(String, String)>,
}

/// The server cannot bind its address.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve DNS for containers on {address}")]
pub struct NamesError {
    /// The address.
    pub address: SocketAddr,
    #[source]
    source: io::Error,
}

/// The DNS server for this node's containers.
#[derive(Debug)]
pub struct NameServer {
    datagrams: UdpSocket,
    connections: TcpListener,
    address: SocketAddr,
}

/// The inputs for responses.
#[derive(Debug, Clone)]
struct Sources {
    clients: watch::Receiver<Arc<DnsClients>>,
    map: watch::Receiver<Arc<NetworkMap>>,
    resolv_conf: PathBuf,
    /// The server's address, which is never used as an upstream.
    own: IpAddr,
    permits: Permits,
}

/// How a query is handled.
enum Action {
    /// Respond locally.
    Answer(Vec<u8>),
    /// Forward it upstream.
    Relay(Relay),
}

/// A query to forward.
struct Relay {
    query: Query,
    client: DnsClient,
    /// Whether the name is known not to belong to the cluster.
    is_certain: bool,
}

impl NameServer {
    /// Binds the address for UDP and TCP.
    ///
    /// # Errors
    /// If the address is not local or is in use.
    pub async fn bind(address: SocketAddr) -> Result<Self, NamesError> {
        let fail = |source| NamesError { address, source };
        let datagrams = UdpSocket::bind(address).await.map_err(fail)?;
        // The kernel may have chosen the port.
        let address = datagrams.local_addr().map_err(fail)?;
        let connections = TcpListener::bind(address).await.map_err(fail)?;
        Ok(Self { datagrams, connections, address })
    }

    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until the future is dropped. `resolv_conf` lists the node's resolvers.
    pub async fn serve(
        self,
        clients: watch::Receiver<Arc<DnsClients>>,
        map: watch::Receiver<Arc<NetworkMap>>,
        resolv_conf: PathBuf,
    ) -> ! {
        let own = self.address.ip();
        let sources = Sources { clients, map, resolv_conf, own, permits: Permits::default() };
        tokio::select! {
            never = serve_udp(Arc::new(self.datagrams), sources.clone()) => never,
            never = serve_tcp(self.connections, sources) => never,
        }
    }
}

async fn serve_udp(socket: Arc<UdpSocket>, sources: Sources) -> ! {
    let mut relays = JoinSet::new();
    // The extra byte detects an oversized query that would otherwise be truncated silently.
    let mut bytes = [0; QUERY_BYTES_MAX + 1];
    loop {
        tokio::select! {
            received = socket.recv_from(&mut bytes) => {
                let Ok((length, from)) = received else {
                    sleep(ERROR_BACKOFF).await;
                    continue;
                };
                match sources.decide(&bytes[..length], from.ip(), Transport::Udp) {
                    None => {}
                    // A response that cannot be sent immediately is dropped, which UDP permits.
                    Some(Action::Answer(answer)) => drop(socket.try_send_to(&answer, from)),
                    Some(Action::Relay(relay)) => {
                        let Some(permit) = sources.permits.take(Some(relay.client.container)) else {
                            drop(socket.try_send_to(&relay.failure(Transport::Udp), from));
                            continue;
                        };
                        let (socket, sources) = (Arc::clone(&socket), sources.clone());
                        // Concurrency is bounded by the permits in `permits`.
                        relays.spawn(async move {
                            let answer = sources.relay(relay, Transport::Udp).await;
                            let _ = socket.send_to(&answer, from).await;
                            drop(permit);
                        });
                    }
                }
            }
            Some(_) = relays.join_next(), if !relays.is_empty() => {}
        }
    }
}

async fn serve_tcp(listener: TcpListener, sources: Sources) -> ! {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((stream, from)) = accepted else {
                    sleep(ERROR_BACKOFF).await;
                    continue;
                };
                let container = sources.clients.borrow().get(&from.ip()).map(|it| it.container);
                // Concurrency is bounded by the permits in `permits`.
                if let Some(permit) = sources.permits.take(container) {
                    connections.spawn(serve_connection(stream, from.ip(), sources.clone(), permit));
                }
            }
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

/// Serves a TCP connection's queries in order until it closes or times out.
async fn serve_connection(mut stream: TcpStream, from: IpAddr, sources: Sources, _permit: Permit) {
    while let Ok(Ok(query)) = timeout(IDLE_TIMEOUT, relay::read(&mut stream, QUERY_BYTES_MAX)).await
    {
        let answer = match sources.decide(&query, from, Transport::Tcp) {
            None => return,
            Some(Action::Answer(answer)) => answer,
            Some(Action::Relay(relay)) => sources.relay(relay, Transport::Tcp).await,
        };
        if !matches!(timeout(IDLE_TIMEOUT, relay::write(&mut stream, &answer)).await, Ok(Ok(()))) {
            return;
        }
    }
}

impl Sources {
    /// Decides how to handle a message; `None` if it is not a query.
    fn decide(&self, bytes: &[u8], from: IpAddr, transport: Transport) -> Option<Action> {
        let query = Query::read(bytes)?;
        let Some(client) = self.clients.borrow().get(&from).cloned() else {
            return Some(Action::Answer(query.answer(Rcode::REFUSED, &[], transport)));
        };
        let found = query.question().map(|question| {
            if let Some(answer) = client.own_names.answer(&question, &client) {
                return answer;
            }
            let map = Arc::clone(&self.map.borrow());
            if let Some(answer) = client.own_names.answer_own_name(&question, &client, &map) {
                return answer;
            }
            let shared = client.networks.iter().filter(|id| !client.own_names.has(**id));
            answer(&question, &shared.copied().collect::<Vec<_>>(), &map)
        });
        let respond = |code, records| Some(Action::Answer(query.answer(code, records, transport)));
        let is_certain = match found {
            Some(Answer::Known(records)) => return respond(Rcode::NOERROR, &shuffled(records)),
            Some(Answer::NxDomain) => return respond(Rcode::NXDOMAIN, &[]),
            Some(Answer::Foreign { is_certain }) => is_certain,
            // Not a name lookup: leave it to the upstream resolvers.
            None => true,
        };
        if !client.has_egress {
            return respond(Rcode::SERVFAIL, &[]);
        }
        Some(Action::Relay(Relay { query, client, is_certain }))
    }

    /// Queries the resolvers. For a `.local` name, also queries mDNS and uses the first response
    /// that resolves it.
    async fn look_up(
        &self,
        query: &Query,
        resolvers: &[SocketAddr],
        transport: Transport,
    ) -> Option<RelayedResponse> {
        let unicast = pin!(relay::relay(query, resolvers, transport));
        let Some(question) = query.question().filter(local::is_local) else { return unicast.await };
        let found = |records: Vec<Record>| RelayedResponse {
            bytes: query.answer(Rcode::NOERROR, &records, transport),
            code: Rcode::NOERROR,
            has_records: !records.is_empty(),
        };
        if let Some(records) = local::in_cluster(&question, &self.map.borrow()) {
            return Some(found(records));
        }
        match select(unicast, pin!(local::on_lan(&question))).await {
            // Most hosts have no AAAA record, and their clients must not wait for mDNS.
            Either::Left((Some(answer), _))
                if answer.code == Rcode::NOERROR
                    && (answer.has_records || question.kind == Rtype::AAAA) =>
            {
                Some(answer)
            }
            Either::Left((answer, multicast)) => multicast.await.map(found).or(answer),
            Either::Right((Some(records), _)) => Some(found(records)),
            Either::Right((None, unicast)) => unicast.await,
        }
    }

    /// Returns the upstream response, or SERVFAIL if there is none.
    async fn relay(&self, relay: Relay, transport: Transport) -> Vec<u8> {
        let mut resolvers = relay.client.resolvers.clone();
        if resolvers.is_empty() {
            resolvers = resolvers::read(&self.resolv_conf).await;
        }
        resolvers.retain(|resolver| resolver.ip() != self.own);
        match self.look_up(&relay.query, &resolvers, transport).await {
            // The name may be a cluster name that is not in the map yet, so do not deny it.
            Some(answer) if answer.code == Rcode::NXDOMAIN && !relay.is_certain => {
                relay.failure(transport)
            }
            Some(answer) => answer.bytes,
            None => relay.failure(transport),
        }
    }
}

/// Shuffles records to spread the load of clients that use the first.
fn shuffled(mut records: Vec<Record>) -> Vec<Record> {
    // Without randomness, every response has the same order.
    let mut random = Random::new(getrandom::u64().unwrap_or_default());
    records.sort_by_cached_key(|_| random.number());
    records
}

impl Relay {
    fn failure(&self, transport: Transport) -> Vec<u8> {
        self.query.answer(Rcode::SERVFAIL, &[], transport)
    }
}
