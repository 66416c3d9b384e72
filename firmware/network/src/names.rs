//! The name server of containers: services and tasks by name, on the networks that the one who asks
//! is on; all other names by the resolvers of the board.
//!
//! One server for all containers of a board. It knows them by their addresses, and answers from the
//! map of the cluster's network as it is at that moment: nothing is kept, and clients are told to
//! keep nothing either. What the map holds is never denied, and what it does not hold is never
//! said.

mod answer;
mod message;
mod own;
mod places;
mod relay;
mod resolvers;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{ContainerId, NetworkId, NetworkMap};
use bramble_threads::JoinSet;
use domain::base::iana::Rcode;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::watch,
    time::{sleep, timeout},
};

use crate::random::Random;
use answer::{Answer, Record, answer};
use message::{QUERY_BYTES_MAX, Query, Transport};
pub use own::OwnNames;
use places::{Place, Places};

/// How long a connection may be without a question, and an answer without being read.
const IDLE: Duration = Duration::from_secs(10);
/// The pause after the kernel gave us nothing, for want of memory or files.
const BREATH: Duration = Duration::from_millis(100);

/// The containers of this board that may ask, by each of their addresses. One belongs here before
/// its first process starts: others are refused.
pub type Askers = BTreeMap<IpAddr, Asker>;

/// A container that may ask for names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asker {
    /// Which one.
    pub container: ContainerId,
    /// The networks that it is on. Where two of them have the same name for somebody, the first
    /// counts.
    pub networks: Vec<NetworkId>,
    /// Its own resolvers; without any, the board's are asked.
    pub resolvers: Vec<SocketAddr>,
    /// Whether it may reach what is outside of the cluster. One that may not has no resolvers
    /// either: questions would carry out what it must keep.
    pub has_way_out: bool,
    /// Who is who on the networks that are this board's alone.
    pub own_names: Arc<OwnNames>,
    /// What it calls others there: a name of its own, and theirs.
    pub links: Vec<(String, String)>,
}

/// Names cannot be answered at this address.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve DNS for containers on {address}")]
pub struct NamesError {
    /// The address.
    pub address: SocketAddr,
    #[source]
    source: io::Error,
}

/// Answers the containers of this board.
#[derive(Debug)]
pub struct NameServer {
    datagrams: UdpSocket,
    connections: TcpListener,
    address: SocketAddr,
}

/// What each answer follows from.
#[derive(Debug, Clone)]
struct Sources {
    askers: watch::Receiver<Arc<Askers>>,
    map: watch::Receiver<Arc<NetworkMap>>,
    resolv_conf: PathBuf,
    /// Our own address, which is no resolver.
    own: IpAddr,
    places: Places,
}

/// What follows from a query.
enum Step {
    /// An answer of our own.
    Answer(Vec<u8>),
    /// Others have to be asked.
    Relay(Relay),
}

/// A question on its way to resolvers.
struct Relay {
    query: Query,
    asker: Asker,
    /// Whether the name is certainly none of the cluster's.
    is_certain: bool,
}

impl NameServer {
    /// Takes the address, for datagrams and for connections.
    ///
    /// # Errors
    /// If the board does not have the address, or somebody else listens there.
    pub async fn bind(address: SocketAddr) -> Result<Self, NamesError> {
        let fail = |source| NamesError { address, source };
        let datagrams = UdpSocket::bind(address).await.map_err(fail)?;
        // The port may have been left to the kernel.
        let address = datagrams.local_addr().map_err(fail)?;
        let connections = TcpListener::bind(address).await.map_err(fail)?;
        Ok(Self { datagrams, connections, address })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Answers, until the returned future is dropped. `resolv_conf` names the board's resolvers.
    pub async fn serve(
        self,
        askers: watch::Receiver<Arc<Askers>>,
        map: watch::Receiver<Arc<NetworkMap>>,
        resolv_conf: PathBuf,
    ) -> Infallible {
        let own = self.address.ip();
        let sources = Sources { askers, map, resolv_conf, own, places: Places::default() };
        tokio::select! {
            never = answer_datagrams(Arc::new(self.datagrams), sources.clone()) => never,
            never = answer_connections(self.connections, sources) => never,
        }
    }
}

async fn answer_datagrams(socket: Arc<UdpSocket>, sources: Sources) -> Infallible {
    let mut relays = JoinSet::new();
    // One byte more than is read, so that a longer query is not taken for its beginning.
    let mut bytes = [0; QUERY_BYTES_MAX + 1];
    loop {
        tokio::select! {
            received = socket.recv_from(&mut bytes) => {
                let Ok((length, from)) = received else {
                    sleep(BREATH).await;
                    continue;
                };
                match sources.decide(&bytes[..length], from.ip(), Transport::Udp) {
                    None => {}
                    // An answer that cannot be sent at once is lost, as datagrams may be.
                    Some(Step::Answer(answer)) => drop(socket.try_send_to(&answer, from)),
                    Some(Step::Relay(relay)) => {
                        let Some(place) = sources.places.take(Some(relay.asker.container)) else {
                            drop(socket.try_send_to(&relay.failure(Transport::Udp), from));
                            continue;
                        };
                        let (socket, sources) = (Arc::clone(&socket), sources.clone());
                        // Bounded by the places.
                        relays.spawn(async move {
                            let answer = sources.relay(relay, Transport::Udp).await;
                            let _ = socket.send_to(&answer, from).await;
                            drop(place);
                        });
                    }
                }
            }
            Some(_) = relays.join_next(), if !relays.is_empty() => {}
        }
    }
}

async fn answer_connections(listener: TcpListener, sources: Sources) -> Infallible {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((stream, from)) = accepted else {
                    sleep(BREATH).await;
                    continue;
                };
                let container = sources.askers.borrow().get(&from.ip()).map(|it| it.container);
                // Bounded by the places.
                if let Some(place) = sources.places.take(container) {
                    connections.spawn(attend(stream, from.ip(), sources.clone(), place));
                }
            }
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

/// Answers the questions of one connection, one after the other, until there are no more.
async fn attend(mut stream: TcpStream, from: IpAddr, sources: Sources, _place: Place) {
    while let Ok(Ok(query)) = timeout(IDLE, relay::read(&mut stream, QUERY_BYTES_MAX)).await {
        let answer = match sources.decide(&query, from, Transport::Tcp) {
            None => return,
            Some(Step::Answer(answer)) => answer,
            Some(Step::Relay(relay)) => sources.relay(relay, Transport::Tcp).await,
        };
        if !matches!(timeout(IDLE, relay::write(&mut stream, &answer)).await, Ok(Ok(()))) {
            return;
        }
    }
}

impl Sources {
    /// What is to be done about a message; `None` if it is no query.
    fn decide(&self, bytes: &[u8], from: IpAddr, transport: Transport) -> Option<Step> {
        let query = Query::read(bytes)?;
        let Some(asker) = self.askers.borrow().get(&from).cloned() else {
            return Some(Step::Answer(query.answer(Rcode::REFUSED, &[], transport)));
        };
        let found = query.question().map(|question| {
            if let Some(answer) = asker.own_names.answer(&question, &asker) {
                return answer;
            }
            let map = Arc::clone(&self.map.borrow());
            let shared = asker.networks.iter().filter(|id| !asker.own_names.has(**id));
            answer(&question, &shared.copied().collect::<Vec<_>>(), &map)
        });
        let ours = |code, records| Some(Step::Answer(query.answer(code, records, transport)));
        let is_certain = match found {
            Some(Answer::Known(records)) => return ours(Rcode::NOERROR, &shuffled(records)),
            Some(Answer::Nobody) => return ours(Rcode::NXDOMAIN, &[]),
            Some(Answer::Foreign { is_certain }) => is_certain,
            // No look-up: what it is, resolvers may know.
            None => true,
        };
        if !asker.has_way_out {
            return ours(Rcode::SERVFAIL, &[]);
        }
        Some(Step::Relay(Relay { query, asker, is_certain }))
    }

    /// What resolvers answer, or word that none does.
    async fn relay(&self, relay: Relay, transport: Transport) -> Vec<u8> {
        let mut resolvers = relay.asker.resolvers.clone();
        if resolvers.is_empty() {
            resolvers = resolvers::read(&self.resolv_conf).await;
        }
        resolvers.retain(|resolver| resolver.ip() != self.own);
        match relay::relay(&relay.query, &resolvers, transport).await {
            // They do not know the cluster's names, and we do not know all of them yet.
            Some(answer) if answer.code == Rcode::NXDOMAIN && !relay.is_certain => {
                relay.failure(transport)
            }
            Some(answer) => answer.bytes,
            None => relay.failure(transport),
        }
    }
}

/// The same in an order left to chance, so that clients which take the first spread.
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
