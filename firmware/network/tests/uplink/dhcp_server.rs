//! A configurable stub DHCP server.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use socket2::{Domain, Protocol, Socket, Type};

use crate::test_node::{Helper, in_namespace};

/// The server's configuration.
#[derive(Debug, Clone)]
pub(crate) struct Policy {
    /// The only address in the pool.
    pub(crate) address: Ipv4Addr,
    /// The lease time.
    pub(crate) lease_s: u32,
    /// The renewal time.
    pub(crate) renew_s: u32,
    /// Whether to reject requests that do not follow an offer.
    pub(crate) refuses: bool,
}

/// A received client message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientMessage {
    /// The kind of message: 1 discover, 3 request, 4 decline.
    pub(crate) kind: u8,
    /// The client's current address.
    pub(crate) client_address: Ipv4Addr,
    /// The client's name.
    pub(crate) hostname: String,
}

/// A server that runs until it is dropped.
pub(crate) struct DhcpServer {
    policy: Arc<Mutex<Policy>>,
    received: Arc<Mutex<Vec<ClientMessage>>>,
    _helper: Helper,
}

impl DhcpServer {
    /// Starts in a namespace, on its `eth0`. `server_address` is the server's address, and the router's.
    pub(crate) fn start(
        namespace: &Path,
        interface: &str,
        server_address: Ipv4Addr,
        policy: Policy,
    ) -> Self {
        let policy = Arc::new(Mutex::new(policy));
        let received = Arc::new(Mutex::new(Vec::new()));
        let (thread_policy, thread_received) = (Arc::clone(&policy), Arc::clone(&received));
        let interface = interface.to_owned();
        let helper = in_namespace(namespace, move |stop| {
            let socket = open(&interface);
            let mut bytes = [0; 1500];
            while !stop() {
                let Ok((length, from)) = socket.recv_from(&mut bytes) else { continue };
                let policy = thread_policy.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let query = &bytes[..length];
                let message = ClientMessage {
                    kind: option(query, 53).map_or(0, |value| value[0]),
                    client_address: address(&query[12..16]),
                    hostname: option(query, 12)
                        .map_or_else(String::new, |name| String::from_utf8_lossy(name).into()),
                };
                thread_received.lock().unwrap_or_else(PoisonError::into_inner).push(message);
                if let Some(reply) = build_reply(query, server_address, &policy) {
                    let is_known = query[10] & 0x80 == 0;
                    let to = if is_known { from } else { ([255; 4], 68).into() };
                    socket.send_to(&reply, SocketAddr::new(to.ip(), 68)).expect("send the message");
                }
            }
        });
        Self { policy, received, _helper: helper }
    }

    /// Changes the policy.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Policy)) {
        change(&mut self.policy.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// The messages received so far.
    pub(crate) fn received(&self) -> Vec<ClientMessage> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn open(interface: &str) -> UdpSocket {
    let socket =
        Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP)).expect("open a socket");
    socket.set_broadcast(true).expect("broadcast is enabled");
    socket.bind_device(Some(interface.as_bytes())).expect("there is an interface");
    let port: SocketAddr = ([0; 4], 67).into();
    socket.bind(&port.into()).expect("the port is free");
    socket.set_read_timeout(Some(Duration::from_millis(50))).expect("the timeout is set");
    socket.into()
}

fn build_reply(query: &[u8], server_address: Ipv4Addr, policy: &Policy) -> Option<Vec<u8>> {
    let kind = option(query, 53)?[0];
    let requested = option(query, 50).map_or_else(|| address(&query[12..16]), address);
    let is_ours = requested == policy.address;
    let kind = match kind {
        1 => 2,
        3 if is_ours && !(policy.refuses && option(query, 54).is_none()) => 5,
        3 => 6,
        _ => return None,
    };
    let mut reply = vec![2, 1, 6, 0];
    reply.extend(&query[4..8]);
    reply.extend([0; 8]);
    reply.extend(if kind == 6 { [0; 4] } else { policy.address.octets() });
    reply.resize(28, 0);
    reply.extend(&query[28..44]);
    reply.resize(236, 0);
    reply.extend([99, 130, 83, 99, 53, 1, kind, 54, 4]);
    reply.extend(server_address.octets());
    if kind != 6 {
        reply.extend([1, 4, 255, 255, 255, 0, 3, 4]);
        reply.extend(server_address.octets());
        reply.extend([6, 4]);
        reply.extend(server_address.octets());
        reply.extend([15, 9]);
        reply.extend(b"home.arpa");
        reply.extend([42, 4]);
        reply.extend(server_address.octets());
        reply.extend([51, 4]);
        reply.extend(policy.lease_s.to_be_bytes());
        reply.extend([58, 4]);
        reply.extend(policy.renew_s.to_be_bytes());
    }
    reply.push(255);
    Some(reply)
}

fn option(query: &[u8], requested: u8) -> Option<&[u8]> {
    let mut rest = query.get(240..)?;
    loop {
        match rest {
            [0, more @ ..] => rest = more,
            [255, ..] | [] | [_] => return None,
            [code, length, more @ ..] => {
                let value = more.get(..usize::from(*length))?;
                if *code == requested {
                    return Some(value);
                }
                rest = &more[value.len()..];
            }
        }
    }
}

fn address(bytes: &[u8]) -> Ipv4Addr {
    <[u8; 4]>::try_from(bytes).expect("four bytes").into()
}
