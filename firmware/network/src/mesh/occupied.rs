//! Proxy ports on which a host process listens. The proxy leaves them alone, unlike a port that the
//! administrator published, so the first route cannot cut off an existing web server.

use std::{
    collections::BTreeSet,
    fs,
    future::pending,
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use socket2::{Domain, Socket, Type};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The LISTEN state in `/proc/net/tcp`.
const LISTEN_STATE: &str = "0A";

/// The TCP ports among `ports` on which another process listens.
pub(super) fn among(ports: &BTreeSet<u16>) -> BTreeSet<u16> {
    ports.iter().copied().filter(|port| has_listener(*port) && !is_own_listener(*port)).collect()
}

/// Waits until the occupied ports differ from `known`.
pub(super) async fn changed(ports: &BTreeSet<u16>, known: &BTreeSet<u16>) {
    if ports.is_empty() {
        pending::<()>().await;
    }
    while among(ports) == *known {
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether this process, and no other, listens on a TCP port.
pub fn is_own_listener(port: u16) -> bool {
    let files = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let own: BTreeSet<PathBuf> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();
    let suffix = format!(":{port:04X}");
    let mut sockets = Vec::new();
    for name in ["tcp", "tcp6"] {
        let table = fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default();
        for line in table.lines().skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            if let [_, local, _, state, _, _, _, _, _, inode, ..] = fields.as_slice()
                && local.ends_with(&suffix)
                && *state == LISTEN_STATE
            {
                sockets.push(PathBuf::from(format!("socket:[{inode}]")));
            }
        }
    }
    !sockets.is_empty() && sockets.iter().all(|socket| own.contains(socket))
}

/// The test socket never listens, so a server with `SO_REUSEADDR` can bind at the same moment.
fn has_listener(port: u16) -> bool {
    let bound = Socket::new(Domain::IPV4, Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())
    });
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}
