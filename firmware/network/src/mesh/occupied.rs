//! Proxy ports on which a host process listens. The proxy leaves them alone, unlike a port that the
//! administrator published, so the first route cannot cut off an existing web server.

use std::{
    collections::BTreeSet,
    future::pending,
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use socket2::{Domain, Socket, Type};
use tokio::time::sleep;

/// Short, because the dashboard closes its listeners just as the proxy starts.
const FIRST_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(2);

/// The TCP ports among `ports` that have a listener.
pub(super) fn among(ports: &BTreeSet<u16>) -> BTreeSet<u16> {
    ports.iter().copied().filter(|port| has_listener(*port)).collect()
}

/// Waits until the occupied ports differ from `known`.
pub(super) async fn changed(ports: &BTreeSet<u16>, known: &BTreeSet<u16>) {
    if ports.is_empty() {
        pending::<()>().await;
    }
    let mut interval = FIRST_INTERVAL;
    while among(ports) == *known {
        sleep(interval).await;
        interval = MAX_INTERVAL.min(interval * 2);
    }
}

/// The test socket never listens, so a server with `SO_REUSEADDR` can bind at the same moment.
fn has_listener(port: u16) -> bool {
    let bound = Socket::new(Domain::IPV4, Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())
    });
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}
