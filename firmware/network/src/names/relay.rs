//! Forwards queries for external names to upstream resolvers.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use domain::base::iana::Rcode;
use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout, timeout_at},
};

use super::message::{Query, RelayedResponse, Transport};

/// The same limit as in C libraries.
const RESOLVERS_MAX: usize = 3;
/// Delay before the next resolver is also queried. The earlier one may still answer first.
const HEAD_START: Duration = Duration::from_secs(1);
/// Overall timeout. Clients retry after five seconds.
const TIMEOUT: Duration = Duration::from_millis(4_500);

/// Returns the first conclusive response, or else any error response.
///
/// Lost datagrams are not retransmitted. The client retries, as it would without a forwarder.
pub(super) async fn relay(
    query: &Query,
    resolvers: &[SocketAddr],
    transport: Transport,
) -> Option<RelayedResponse> {
    let deadline = Instant::now() + TIMEOUT;
    let mut next = resolvers.iter().take(RESOLVERS_MAX);
    let mut pending = FuturesUnordered::new();
    let mut error_response = None;
    loop {
        match next.next() {
            Some(resolver) => {
                pending.push(timeout_at(deadline, query_resolver(query, *resolver, transport)))
            }
            None if pending.is_empty() => return error_response,
            None => {}
        }
        match timeout(HEAD_START, pending.next()).await {
            Ok(Some(Ok(Ok(response)))) if is_conclusive(response.code) => return Some(response),
            Ok(Some(Ok(Ok(response)))) => error_response = Some(response),
            // The query failed, or its head start is over.
            _ => {}
        }
    }
}

/// Whether the response is conclusive, so that another resolver would likely agree.
fn is_conclusive(code: Rcode) -> bool {
    code == Rcode::NOERROR || code == Rcode::NXDOMAIN
}

async fn query_resolver(
    query: &Query,
    resolver: SocketAddr,
    transport: Transport,
) -> io::Result<RelayedResponse> {
    // An off-path attacker must guess both this ID and the source port.
    let mut id = [0; 2];
    getrandom::fill(&mut id).map_err(|error| io::Error::other(error.to_string()))?;
    let id = u16::from_ne_bytes(id);
    let request = query.with_id(id);
    match transport {
        Transport::Udp => {
            let local: SocketAddr = match resolver {
                SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
                SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
            };
            let socket = UdpSocket::bind(local).await?;
            // A connected socket ignores datagrams from other addresses.
            socket.connect(resolver).await?;
            socket.send(request.as_slice()).await?;
            loop {
                let response = receive(&socket).await?;
                if let Some(response) = query.accept_response(id, response) {
                    return Ok(response);
                }
            }
        }
        Transport::Tcp => {
            let mut stream = TcpStream::connect(resolver).await?;
            write(&mut stream, request.as_slice()).await?;
            let response = read(&mut stream, usize::from(u16::MAX)).await?;
            query.accept_response(id, response).ok_or_else(|| io::ErrorKind::InvalidData.into())
        }
    }
}

/// Allocates the buffer only when a datagram is ready, because many queries wait concurrently.
async fn receive(socket: &UdpSocket) -> io::Result<Vec<u8>> {
    loop {
        socket.readable().await?;
        let mut bytes = vec![0; usize::from(u16::MAX)];
        match socket.try_recv(&mut bytes) {
            Ok(length) => return Ok(bytes[..length].to_vec()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

/// Reads a length-prefixed message.
pub(super) async fn read(stream: &mut TcpStream, max_length: usize) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > max_length {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Writes a length-prefixed message in one call, because some clients read only once.
pub(super) async fn write(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
