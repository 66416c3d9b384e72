//! Announces the `.local` host names of nodes and ingress routes by mDNS (RFC 6762), over IPv4.
//!
//! Every node probes for the names and watches for conflicts, so any of them can answer at once
//! after a failover. A name that another device uses is reported and never renamed.

mod message;
mod responder;

use std::{
    collections::BTreeSet,
    future::pending,
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::{MappedNode, NetworkMap, NodeId};
use socket2::{Domain, Socket, Type};
use tokio::{
    net::UdpSocket,
    sync::watch,
    time::{sleep, sleep_until},
};

use self::responder::{Responder, Zone};
use crate::linked::ipv4;

const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);
const MAX_MESSAGE_BYTES: usize = 9_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// This node's part in announcing the names.
struct Role {
    zone: Zone,
    /// The address of the interface to use.
    interface: Ipv4Addr,
    /// Whether this is the one node that reports conflicts.
    is_primary: bool,
}

/// Announces the names in `maps` and passes the current problems to `warn`. Without names it has no
/// socket and no timer.
pub async fn announce_local_names(
    me: NodeId,
    mut maps: watch::Receiver<Arc<NetworkMap>>,
    warn: impl Fn(Vec<String>) + Send + Sync,
) -> ! {
    loop {
        let role = Role::of(&maps.borrow_and_update(), me);
        let Some(role) = role else {
            warn(Vec::new());
            changed(&mut maps).await;
            continue;
        };
        if let Err(error) = serve(me, Role::of, role, &mut maps, &warn).await {
            warn(vec![format!("cannot announce .local names on UDP port 5353: {error}")]);
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Announces this node's current name, and passes a conflict with another device to `warn`.
pub async fn announce_node_name(
    me: NodeId,
    mut maps: watch::Receiver<Arc<NetworkMap>>,
    warn: impl Fn(Vec<String>) + Send + Sync,
) -> ! {
    loop {
        warn(Vec::new());
        let role = Role::of_node(&maps.borrow_and_update(), me);
        let Some(role) = role else {
            changed(&mut maps).await;
            continue;
        };
        // The map has the previous address for a moment after a new lease.
        if let Err(error) = serve(me, Role::of_node, role, &mut maps, &warn).await {
            tracing::debug!(%error, "failed to announce this node's name");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Serves until there is nothing to announce, or the node's address changes.
async fn serve(
    me: NodeId,
    role_of: fn(&NetworkMap, NodeId) -> Option<Role>,
    role: Role,
    maps: &mut watch::Receiver<Arc<NetworkMap>>,
    warn: &(dyn Fn(Vec<String>) + Send + Sync),
) -> io::Result<()> {
    let Role { zone, interface, mut is_primary } = role;
    let socket = open(interface)?;
    let mut responder = Responder::new(zone, Instant::now());
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    let mut is_finished = false;
    while !is_finished {
        warn(if is_primary { responder.problems() } else { Vec::new() });
        let due = responder.wake_at();
        let datagrams = tokio::select! {
            received = socket.recv_from(&mut buffer) => match received? {
                (length, SocketAddr::V4(from)) => {
                    responder.receive(&buffer[..length], from, Instant::now())
                }
                _ => Vec::new(),
            },
            () = sleep_until(due.unwrap_or_else(Instant::now).into()), if due.is_some() => {
                responder.tick(Instant::now())
            }
            () = changed(maps) => {
                let role = role_of(&maps.borrow_and_update(), me);
                if let Some(role) = role.filter(|role| role.interface == interface) {
                    is_primary = role.is_primary;
                    responder.update(role.zone, Instant::now())
                } else {
                    is_finished = true;
                    responder.withdraw_except(&BTreeSet::new())
                }
            }
        };
        for (to, bytes) in datagrams {
            if let Err(error) = socket.send_to(&bytes, to).await {
                tracing::debug!(%error, "failed to send an mDNS message");
            }
        }
    }
    Ok(())
}

async fn changed(maps: &mut watch::Receiver<Arc<NetworkMap>>) {
    if maps.changed().await.is_err() {
        pending::<()>().await;
    }
}

/// Binds the group address, so only on-link packets are received and the host's other responders
/// keep their unicast traffic.
fn open(interface: Ipv4Addr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_multicast_all_v4(false)?;
    socket.set_multicast_if_v4(&interface)?;
    socket.set_multicast_ttl_v4(255)?;
    socket.bind(&GROUP.into())?;
    socket.join_multicast_v4(GROUP.ip(), &interface)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}

impl Role {
    /// `bramble.local` belongs to the leader, even if a node has that name.
    fn of_node(map: &NetworkMap, me: NodeId) -> Option<Self> {
        let node = map.nodes.get(&me)?;
        let (label, interface) = (node.hostname.to_ascii_lowercase(), addresses(node).next()?);
        let is_label = (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let zone = Zone {
            names: [format!("{label}.local")].into(),
            address: interface,
            is_answering: true,
            cluster: map.nodes.values().flat_map(addresses).collect(),
        };
        (is_label && label != "bramble").then_some(Self { zone, interface, is_primary: true })
    }

    /// All nodes answer with the floating IP. Without one, the lowest-numbered node that runs the
    /// proxy answers with its own address.
    fn of(map: &NetworkMap, me: NodeId) -> Option<Self> {
        let ingress = map.ingress.as_ref().filter(|it| !it.local_names.is_empty())?;
        let tasks = map.tasks.values();
        let proxies = tasks.filter(|task| task.is_serving && Some(task.service) == ingress.proxy);
        let nodes = proxies.filter_map(|task| map.nodes.get_key_value(&task.node));
        let (primary, _) = nodes.min_by_key(|(_, node)| (!node.is_ready, node.number))?;
        let floating_ip = map.floating_ip.and_then(ipv4);
        // The longest common prefix selects the floating IP's subnet.
        let interface = addresses(map.nodes.get(&me)?)
            .min_by_key(|own| floating_ip.map(|floating| floating.to_bits() ^ own.to_bits()))?;
        let is_primary = *primary == me;
        let zone = Zone {
            names: ingress.local_names.clone(),
            address: floating_ip.unwrap_or(interface),
            is_answering: is_primary || floating_ip.is_some(),
            cluster: map.nodes.values().flat_map(addresses).chain(floating_ip).collect(),
        };
        Some(Self { zone, interface, is_primary })
    }
}

fn addresses(node: &MappedNode) -> impl Iterator<Item = Ipv4Addr> {
    node.addresses.iter().filter_map(|address| ipv4(address.ip()))
}
