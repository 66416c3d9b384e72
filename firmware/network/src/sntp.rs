//! An SNTP client (RFC 4330 and 5905). It queries several servers at once, and accepts a time only
//! if it is plausible and a majority of the responses agree.
//!
//! Nothing blocks on synchronization: callers continue with the current clock.
//!
//! # Terms
//! - **sample**: the clock offset according to one server, with its error bound.

mod datagram;
mod fallback;
mod policy;
mod vote;

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant, SystemTime},
};

use bramble_cluster::chain;
use bramble_threads::JoinSet;
use tokio::{net::UdpSocket, time::timeout};

pub use fallback::Fallback;
pub use policy::{Policy, PollDecision};
pub use vote::{Disagreement, Sample};

const PORT: u16 = 123;
/// Timeout for one server.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for further servers after a response.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(700);
/// Maximum servers queried at once.
const SERVERS_MAX: usize = 8;
/// Maximum addresses tried per host name.
const ADDRESSES_MAX: usize = 2;

/// No trustworthy time is available.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// No server returned a valid response.
    #[error("no time server returned a valid time ({})", reasons.join("; "))]
    NoValidResponse {
        /// Each server's error.
        reasons: Vec<String>,
    },
    /// The servers refused further requests.
    #[error("the time servers refused further requests")]
    KissOfDeath,
    /// The servers disagree.
    #[error(transparent)]
    Disagreement(#[from] Disagreement),
}

/// Why querying one server failed.
#[derive(Debug, thiserror::Error)]
enum ServerError {
    #[error("failed to query {server}")]
    Network { server: String, source: io::Error },
    #[error("{server} did not respond")]
    Timeout { server: String },
    #[error("rejected the response from {server}")]
    Response { server: String, source: datagram::ResponseError },
}

/// Queries all servers (names or addresses, with an optional port) and returns the majority's time.
///
/// # Errors
/// Fails if there is no valid response or no majority.
pub async fn query(servers: &[String]) -> Result<Sample, QueryError> {
    let mut queries = JoinSet::new();
    for server in servers.iter().take(SERVERS_MAX) {
        queries.spawn(query_name(server.clone()));
    }
    let mut samples = Vec::new();
    let mut reasons = Vec::new();
    let mut refused = 0;
    let mut time_limit = TIMEOUT * 2;
    while let Ok(Some(result)) = timeout(time_limit, queries.join_next()).await {
        match result {
            Ok(Ok(sample)) => {
                samples.push(sample);
                time_limit = STRAGGLER_TIMEOUT;
            }
            Ok(Err(error)) => {
                refused += u32::from(error.is_kiss_of_death());
                reasons.push(chain(&error));
            }
            // Cannot happen: the task is never aborted and does not panic.
            Err(error) => reasons.push(error.to_string()),
        }
    }
    if samples.is_empty() {
        let all_refused = refused > 0 && usize::try_from(refused) == Ok(reasons.len());
        return Err(if all_refused {
            QueryError::KissOfDeath
        } else {
            QueryError::NoValidResponse { reasons }
        });
    }
    Ok(vote::select_majority(&samples)?)
}

impl ServerError {
    fn is_kiss_of_death(&self) -> bool {
        matches!(self, Self::Response { source: datagram::ResponseError::KissOfDeath { .. }, .. })
    }
}

/// Tries a name's addresses in order until one returns a valid response.
async fn query_name(server: String) -> Result<Sample, ServerError> {
    let network = |source| ServerError::Network { server: server.clone(), source };
    let lookup = async {
        // An IPv6 address may come without brackets.
        if let Ok(address) = server.parse::<std::net::IpAddr>() {
            return Ok(vec![SocketAddr::new(address, PORT)]);
        }
        let with_port =
            server.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = with_port.unwrap_or((&server, PORT));
        let found = bramble_http::resolve(host, port).await?;
        io::Result::Ok(found.into_iter().take(ADDRESSES_MAX).collect())
    };
    let addresses = match timeout(TIMEOUT, lookup).await {
        Ok(found) => found.map_err(network)?,
        Err(_) => return Err(ServerError::Timeout { server }),
    };
    let mut last = ServerError::Timeout { server: server.clone() };
    for address in addresses {
        match query_address(&server, address).await {
            Ok(sample) => return Ok(sample),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn query_address(server: &str, address: SocketAddr) -> Result<Sample, ServerError> {
    let network = |source| ServerError::Network { server: server.to_owned(), source };
    let local: SocketAddr = if address.is_ipv4() {
        (std::net::Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (std::net::Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(local).await.map_err(network)?;
    // A connected socket ignores datagrams from other addresses.
    socket.connect(address).await.map_err(network)?;
    let mut nonce = [0; 8];
    getrandom::fill(&mut nonce).map_err(|error| network(io::Error::other(error.to_string())))?;
    let (sent_at, sent) = (SystemTime::now(), Instant::now());
    socket.send(&datagram::request(nonce)).await.map_err(network)?;
    let deadline = sent + TIMEOUT;
    let mut bytes = [0; 512];
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let Ok(received) = timeout(remaining, socket.recv(&mut bytes)).await else {
            return Err(ServerError::Timeout { server: server.to_owned() });
        };
        let length = received.map_err(network)?;
        match datagram::read(&bytes[..length], nonce, sent_at, sent.elapsed()) {
            // Possibly spoofed by an off-path attacker. Wait for the real response.
            Err(datagram::ResponseError::Mismatched) => {}
            Err(source) => return Err(ServerError::Response { server: server.to_owned(), source }),
            Ok(sample) => return Ok(sample),
        }
    }
}
