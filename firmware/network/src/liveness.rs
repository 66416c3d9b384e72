//! Detects unreachable nodes. Each node probes several times a second, so that load balancing need
//! not wait for the leader's failure detection or for an election.
//!
//! Probes are ICMP echo requests through the tunnel. The peer's kernel answers, so a daemon restart
//! does not take traffic away from its tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{NetworkMap, NodeId};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep},
};

use crate::publish::publish;

/// The probe interval.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Unanswered probes before a node is unreachable. Counting probes instead of time avoids false
/// alarms when this node is slow to read replies, or was stalled and sent nothing.
const MAX_MISSED_PROBES: u8 = 2;
/// Delay before reopening the socket.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Enough for a reply's IP and ICMP headers.
const REPLY_BYTES: usize = 128;

/// The number of probes since each monitored node's last reply.
#[derive(Debug, Default)]
struct MissedProbes(BTreeMap<NodeId, (IpAddr, u8)>);

impl MissedProbes {
    /// Counts another probe for each node. Returns the unreachable ones.
    fn probe(&mut self, nodes: &BTreeMap<NodeId, IpAddr>) -> BTreeSet<NodeId> {
        self.0.retain(|id, (ip, _)| nodes.get(id) == Some(ip));
        for (id, ip) in nodes {
            let (_, missed) = self.0.entry(*id).or_insert((*ip, 0));
            *missed = missed.saturating_add(1);
        }
        self.0
            .iter()
            .filter(|(_, (_, missed))| *missed > MAX_MISSED_PROBES)
            .map(|(id, _)| *id)
            .collect()
    }

    fn handle_packet(&mut self, from: IpAddr) {
        for (_, missed) in self.0.values_mut().filter(|(ip, _)| *ip == from) {
            *missed = 0;
        }
    }
}

/// The other nodes that new connections may be sent to.
fn serving(map: &NetworkMap, me: NodeId) -> BTreeMap<NodeId, IpAddr> {
    let has_frontend = |service| {
        let endpoint = map.endpoints.get(service);
        endpoint.is_some_and(|it| !it.ports.is_empty() || !it.addresses.is_empty())
    };
    let tasks = map.tasks.values().filter(|task| task.is_serving && has_frontend(&task.service));
    let nodes: BTreeSet<NodeId> = tasks.map(|task| task.node).filter(|node| *node != me).collect();
    nodes.into_iter().filter_map(|id| Some((id, map.nodes.get(&id)?.ip?))).collect()
}

/// Probes the other nodes and publishes the unreachable ones.
pub(crate) async fn listen(
    me: NodeId,
    mut map: watch::Receiver<Arc<NetworkMap>>,
    unreachable: watch::Sender<BTreeSet<NodeId>>,
) -> ! {
    let mut probes = MissedProbes::default();
    loop {
        // Stay idle while no other node has a backend.
        if map.wait_for(|map| !serving(map, me).is_empty()).await.is_err() {
            std::future::pending::<()>().await;
        }
        if let Err(error) = probe(me, &mut map, &mut probes, &unreachable).await {
            tracing::warn!(%error, "failed to probe the other nodes");
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Probes until no other node has a backend.
async fn probe(
    me: NodeId,
    map: &mut watch::Receiver<Arc<NetworkMap>>,
    probes: &mut MissedProbes,
    unreachable: &watch::Sender<BTreeSet<NodeId>>,
) -> io::Result<()> {
    let socket = open_socket()?;
    let mut nodes = serving(&map.borrow_and_update(), me);
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut packet = [0; REPLY_BYTES];
    loop {
        ticks.tick().await;
        // Replies only count at a tick, so they wait in the socket and wake no thread.
        while let Ok((length, from)) = socket.recv_from(&mut packet) {
            if is_echo_reply(&packet[..length]) {
                probes.handle_packet(from.ip());
            }
        }
        if map.has_changed().unwrap_or(true) {
            nodes = serving(&map.borrow_and_update(), me);
        }
        publish(unreachable, probes.probe(&nodes));
        if nodes.is_empty() {
            return Ok(());
        }
        for ip in nodes.values() {
            // A failed send counts as an unanswered probe.
            drop(socket.send_to(&ECHO_REQUEST, SocketAddr::new(*ip, 0)));
        }
    }
}

/// Opens a raw, non-blocking ICMP socket, wrapped only for the datagram API.
fn open_socket() -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
    socket.set_nonblocking(true)?;
    if let Err(error) = socket.attach_filter(&ECHO_REPLIES) {
        tracing::debug!(%error, "failed to filter ICMP packets in the kernel");
    }
    Ok(socket.into())
}

/// A classic BPF filter. Without it, other ICMP packets could fill the socket between two ticks.
const ECHO_REPLIES: [SockFilter; 7] = [
    SockFilter::new(0xb1, 0, 0, 0), // ldxb: the length of the IP header
    SockFilter::new(0x50, 0, 0, 0), // ldb [x]: the ICMP type
    SockFilter::new(0x15, 0, 3, 0), // jeq: echo reply
    SockFilter::new(0x48, 0, 0, 4), // ldh [x + 4]: the identifier
    SockFilter::new(0x15, 0, 1, 0x1d1f), // jeq: that of the probe
    SockFilter::new(0x06, 0, 0, u32::MAX), // ret: accept
    SockFilter::new(0x06, 0, 0, 0), // ret: drop
];

/// An echo request, with its checksum.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0xda, 0xe0, 0x1d, 0x1f, 0, 0];

/// Whether an IPv4 packet is a reply to this node's probe.
fn is_echo_reply(packet: &[u8]) -> bool {
    let header = usize::from(packet.first().copied().unwrap_or_default() & 0x0f) * 4;
    let message = packet.get(header..).unwrap_or_default();
    message.first() == Some(&0) && message.get(4..6) == Some(&ECHO_REQUEST[4..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
    fn the_socket_receives_only_the_replies_to_probes() {
        let socket = open_socket().unwrap();
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let other_program = [8, 0, 0xf6, 0xfd, 1, 2, 0, 0];
        for request in [other_program, ECHO_REQUEST] {
            socket.send_to(&request, "127.0.0.1:0").unwrap();
        }
        let mut packet = [0; REPLY_BYTES];
        let length = socket.recv(&mut packet).unwrap();
        assert!(is_echo_reply(&packet[..length]));
    }

    #[test]
    fn the_probe_has_a_valid_checksum() {
        let words = ECHO_REQUEST.chunks(2).map(|it| u32::from(u16::from_be_bytes([it[0], it[1]])));
        let sum: u32 = words.sum();
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
    }

    #[test]
    fn only_matching_echo_replies_count() {
        let packet = |message: &[u8]| [&[0x45; 1][..], &[0; 19], message].concat();
        assert!(is_echo_reply(&packet(&[0, 0, 0, 0, 0x1d, 0x1f, 0, 0])));
        assert!(!is_echo_reply(&packet(&ECHO_REQUEST)), "an echo request");
        assert!(!is_echo_reply(&packet(&[0, 0, 0, 0, 1, 2, 0, 0])), "another program's reply");
        assert!(!is_echo_reply(&[]) && !is_echo_reply(&[0x4f; 7]));
    }

    #[test]
    fn a_node_is_unreachable_from_two_lost_replies_until_it_responds() {
        let (id, ip) = (NodeId::from_random(2), IpAddr::from([10, 0, 0, 2]));
        let (mut probes, nodes) = (MissedProbes::default(), BTreeMap::from([(id, ip)]));
        for _ in 0..2 {
            assert!(probes.probe(&nodes).is_empty() && probes.probe(&nodes).is_empty());
            assert!((0..300).all(|_| probes.probe(&nodes) == [id].into()));
            probes.handle_packet(ip);
        }
        assert!(
            (0..9).all(|_| probes.probe(&BTreeMap::new()).is_empty()),
            "the node is no longer monitored"
        );
    }
}
