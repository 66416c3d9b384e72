//! Uses the gateway as a resolver while no other one responds.
//!
//! It cannot be listed permanently: musl queries all resolvers at once and takes the first answer,
//! so the gateway would bypass a filtering resolver and deny its local names.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use bramble_threads::JoinSet;
use futures_util::future::join_all;
use tokio::{
    net::{TcpStream, UdpSocket},
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::resolvers::SERVERS_MAX;

const PORT: u16 = 53;
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(1);
/// A non-recursive query for the address of `localhost`. Any response counts.
const QUERY: &[u8] = b"br\0\0\0\x01\0\0\0\0\0\0\x09localhost\0\0\x01\0\x01";

/// Monitors the resolvers that were last passed to [`Self::apply`].
#[derive(Default)]
pub(super) struct FallbackResolver(Option<Monitor>);

struct Monitor {
    servers: Vec<IpAddr>,
    is_down: watch::Receiver<bool>,
    _task: JoinSet<!>,
}

impl FallbackResolver {
    /// Appends the gateway to `servers` if it is needed, and notifies `changed` when that changes.
    pub(super) fn apply(
        &mut self,
        servers: &mut Vec<IpAddr>,
        gateway: Option<Ipv4Addr>,
        changed: &Arc<Notify>,
    ) {
        servers.truncate(SERVERS_MAX);
        let gateway =
            gateway.map(IpAddr::V4).filter(|it| !it.is_unspecified() && !servers.contains(it));
        if servers.is_empty() {
            servers.extend(gateway);
            self.0 = None;
            return;
        }
        // A resolver on the internet does not depend on the cluster, and must not be polled.
        if gateway.is_none() || !servers.iter().all(is_local) {
            self.0 = None;
            return;
        }
        self.0.take_if(|monitor| monitor.servers != *servers);
        let monitor = self.0.get_or_insert_with(|| {
            let (sender, is_down) = watch::channel(false);
            let mut task = JoinSet::new();
            task.spawn(check(servers.clone(), sender, Arc::clone(changed)));
            Monitor { servers: servers.clone(), is_down, _task: task }
        });
        if *monitor.is_down.borrow() {
            servers.truncate(SERVERS_MAX - 1);
            servers.extend(gateway);
        }
    }
}

fn is_local(server: &IpAddr) -> bool {
    server.is_loopback()
        || match server {
            IpAddr::V4(ip) => ip.is_private(),
            IpAddr::V6(ip) => ip.is_unique_local(),
        }
}

async fn check(servers: Vec<IpAddr>, sender: watch::Sender<bool>, changed: Arc<Notify>) -> ! {
    loop {
        let is_down = !join_all(servers.iter().copied().map(responds)).await.contains(&true);
        if sender.send_replace(is_down) != is_down {
            if is_down {
                tracing::warn!("no DNS server responds: using the gateway as resolver");
            } else {
                tracing::info!("a DNS server responds again");
            }
            changed.notify_one();
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Tries an empty TCP connection first, because that adds nothing to the server's query log.
async fn responds(server: IpAddr) -> bool {
    matches!(timeout(TIMEOUT, TcpStream::connect((server, PORT))).await, Ok(Ok(_)))
        || matches!(timeout(TIMEOUT, query(server)).await, Ok(Ok(())))
}

async fn query(server: IpAddr) -> io::Result<()> {
    let local: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((local, 0)).await?;
    socket.connect((server, PORT)).await?;
    socket.send(QUERY).await?;
    socket.recv(&mut [0; 512]).await.map(drop)
}
