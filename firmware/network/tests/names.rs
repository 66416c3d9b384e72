//! Tests of the containers' DNS server over real sockets. Loopback addresses stand in for
//! containers, and a stub for the upstream resolver.

#![expect(clippy::tests_outside_test_module, reason = "this file contains only tests")]

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{
    Address, ContainerId, MappedEndpoint, MappedNetwork, MappedTask, NetworkDriver, NetworkId,
    NetworkMap, NodeId, ServiceId, Slot, TaskId,
};
use bramble_network::{DnsClient, DnsClients, NameServer};
use domain::{
    base::{
        Message, MessageBuilder, Name, Ttl,
        iana::{Rcode, Rtype},
    },
    rdata::A,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::watch,
    time::timeout,
};

const SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 1);
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Containers with the node's resolvers, with their own and without egress, and an unknown client.
const CONTAINER: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);
const WITH_RESOLVERS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 2);
const WITHOUT_EGRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 3);
const UNKNOWN_CLIENT: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 4);

const BACKEND: NetworkId = NetworkId::from_random(1);
const WEB: ServiceId = ServiceId::from_random(2);
const WORKER: ServiceId = ServiceId::from_random(3);
/// A generous timeout, even for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    Udp,
    Tcp,
}

/// A node with its DNS server.
struct TestNode {
    server: SocketAddr,
    map: watch::Sender<Arc<NetworkMap>>,
    _clients: watch::Sender<Arc<DnsClients>>,
    _directory: tempfile::TempDir,
}

impl TestNode {
    /// Starts a node with `resolvers` in its `resolv.conf`. One container uses `own` instead.
    async fn start(resolvers: &[SocketAddr], own: &[SocketAddr]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let resolv_conf = directory.path().join("resolv.conf");
        let mut file = std::fs::File::create(&resolv_conf).unwrap();
        for resolver in resolvers {
            writeln!(file, "nameserver {resolver}").expect("write the file");
        }
        let client = |number, resolvers: &[SocketAddr]| DnsClient {
            container: ContainerId::from_random(number),
            networks: vec![BACKEND],
            resolvers: resolvers.to_vec(),
            has_egress: true,
            own_names: Arc::default(),
            links: Vec::new(),
        };
        let clients = DnsClients::from([
            (CONTAINER.into(), client(1, &[])),
            (WITH_RESOLVERS.into(), client(2, own)),
            (WITHOUT_EGRESS.into(), DnsClient { has_egress: false, ..client(3, own) }),
        ]);
        let (clients, clients_receiver) = watch::channel(Arc::new(clients));
        let (map, map_receiver) = watch::channel(Arc::new(map(2)));
        // A free UDP port may be in use for TCP.
        let server = loop {
            if let Ok(server) = NameServer::bind((SERVER, 0).into()).await {
                break server;
            }
        };
        let address = server.address();
        tokio::spawn(server.serve(clients_receiver, map_receiver, resolv_conf));
        Self { server: address, map, _clients: clients, _directory: directory }
    }

    async fn lookup(&self, from: Ipv4Addr, transport: Transport, name: &str) -> Message<Vec<u8>> {
        let query = query(name);
        let exchange = async {
            match transport {
                Transport::Udp => {
                    let socket = UdpSocket::bind((from, 0)).await.expect("open a socket");
                    socket.connect(self.server).await.unwrap();
                    socket.send(query.as_slice()).await.expect("send the message");
                    let mut bytes = vec![0; 65_535];
                    let length = socket.recv(&mut bytes).await.unwrap();
                    bytes[..length].to_vec()
                }
                Transport::Tcp => {
                    let socket = tokio::net::TcpSocket::new_v4().expect("open a socket");
                    socket.bind((from, 0).into()).unwrap();
                    let mut stream = socket.connect(self.server).await.unwrap();
                    write(&mut stream, query.as_slice()).await;
                    read(&mut stream).await.unwrap()
                }
            }
        };
        let bytes = timeout(TIMEOUT, exchange).await.expect("a response in time");
        let response = Message::from_octets(bytes).unwrap();
        assert!(response.is_answer(&query), "{name}: mismatched response");
        let query_name = query.sole_question().unwrap().qname().to_string();
        let response_name = response.sole_question().unwrap().qname().to_string();
        assert_eq!(response_name, query_name, "case is preserved");
        response
    }
}

/// One service with a virtual IP, and one without that has `workers` tasks.
fn map(workers: u32) -> NetworkMap {
    let at = |last| Address { network: BACKEND, ip: [10, 0, 1, last].into() };
    let network = MappedNetwork {
        name: "backend".to_owned(),
        subnets: vec!["10.0.1.0/24".parse().expect("parse the subnet")],
        is_ingress: false,
        is_encrypted: false,
        driver: NetworkDriver::Mesh,
    };
    let endpoint = |addresses| MappedEndpoint {
        addresses,
        names: BTreeMap::from([(BACKEND, Vec::new())]),
        ..MappedEndpoint::default()
    };
    let worker = |number: u32| {
        let task = MappedTask {
            service: WORKER,
            slot: Slot::Replica(number),
            node: NodeId::from_random(1),
            addresses: vec![at(u8::try_from(number).unwrap() + 10)],
            is_serving: true,
            hostname: String::new(),
        };
        (TaskId::from_random(number.into()), task)
    };
    NetworkMap {
        services: [(WEB, "web".to_owned()), (WORKER, "worker".to_owned())].into(),
        networks: [(BACKEND, network)].into(),
        endpoints: [(WEB, endpoint(vec![at(2)])), (WORKER, endpoint(Vec::new()))].into(),
        tasks: (1..=workers).map(worker).collect(),
        ..NetworkMap::default()
    }
}

fn query(name: &str) -> Message<Vec<u8>> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(4_242);
    let mut builder = builder.question();
    let name: Name<Vec<u8>> = name.parse().unwrap();
    builder.push((name, Rtype::A)).expect("capacity remains");
    builder.into_message()
}

fn addresses(response: &Message<Vec<u8>>) -> Vec<IpAddr> {
    let records = response.answer().unwrap().limit_to::<A>();
    records.map(|record| record.unwrap().data().addr().into()).collect()
}

async fn read(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn write(stream: &mut TcpStream, message: &[u8]) {
    stream
        .write_u16(message.len().try_into().expect("the length fits"))
        .await
        .expect("send the message");
    stream.write_all(message).await.expect("send the message");
}

/// A stub resolver that returns one record for `known.example` over UDP and two over TCP.
async fn resolver(ip: [u8; 4]) -> SocketAddr {
    let (datagrams, connections) = loop {
        let datagrams = UdpSocket::bind((RESOLVER, 0)).await.expect("open a socket");
        if let Ok(it) = TcpListener::bind(datagrams.local_addr().unwrap()).await {
            break (datagrams, it);
        }
    };
    let address = datagrams.local_addr().unwrap();
    tokio::spawn(async move {
        let mut bytes = [0; 512];
        while let Ok((length, from)) = datagrams.recv_from(&mut bytes).await {
            let response = resolve(&bytes[..length], ip, Transport::Udp);
            // Send mismatched responses first.
            let mut guess = response.clone();
            guess[1] ^= 1;
            for response in
                [guess, resolve(query("other.example").as_slice(), ip, Transport::Udp), response]
            {
                datagrams.send_to(&response, from).await.expect("send the message");
            }
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = connections.accept().await {
            let query = read(&mut stream).await.unwrap();
            write(&mut stream, &resolve(&query, ip, Transport::Tcp)).await;
        }
    });
    address
}

/// Responds in lower case regardless of the query.
fn resolve(query: &[u8], ip: [u8; 4], transport: Transport) -> Vec<u8> {
    let mut query = query.to_vec();
    query[12..].make_ascii_lowercase();
    let query = Message::from_octets(query).unwrap();
    let name = query.sole_question().unwrap().into_qname();
    let is_known = name.to_string() == "known.example";
    let code = if is_known { Rcode::NOERROR } else { Rcode::NXDOMAIN };
    let mut response =
        MessageBuilder::new_vec().start_answer(&query, code).expect("capacity remains");
    response.header_mut().set_tc(transport == Transport::Udp);
    for _ in 0..if transport == Transport::Udp { 1 } else { 2 } {
        if is_known {
            response.push((&name, Ttl::ZERO, A::new(ip.into()))).expect("capacity remains");
        }
    }
    response.finish()
}

#[tokio::test]
async fn containers_resolve_services_and_unknown_clients_are_refused() {
    let node = TestNode::start(&[], &[]).await;
    for transport in [Transport::Udp, Transport::Tcp] {
        let response = node.lookup(CONTAINER, transport, "Web").await;
        assert_eq!(addresses(&response), [IpAddr::from([10, 0, 1, 2])]);
        let refused = node.lookup(UNKNOWN_CLIENT, transport, "web").await;
        assert_eq!((refused.header().rcode(), addresses(&refused).len()), (Rcode::REFUSED, 0));
    }
}

#[tokio::test]
async fn map_changes_apply_to_the_next_response() {
    let node = TestNode::start(&[], &[]).await;
    for workers in [2, 5, 0, 1] {
        node.map.send_replace(Arc::new(map(workers)));
        let response = node.lookup(CONTAINER, Transport::Udp, "worker").await;
        assert_eq!(response.header().rcode(), Rcode::NOERROR);
        assert_eq!(addresses(&response).len(), usize::try_from(workers).unwrap());
    }
}

#[tokio::test]
async fn the_order_of_addresses_varies() {
    let node = TestNode::start(&[], &[]).await;
    let mut first = BTreeSet::new();
    // Enough attempts to rule out a chance failure.
    for _ in 0..200 {
        first.insert(addresses(&node.lookup(CONTAINER, Transport::Udp, "worker").await)[0]);
    }
    assert_eq!(first.len(), 2);
}

#[tokio::test]
async fn a_response_truncated_over_udp_is_complete_over_tcp() {
    let node = TestNode::start(&[], &[]).await;
    node.map.send_replace(Arc::new(map(200)));
    let truncated = node.lookup(CONTAINER, Transport::Udp, "worker").await;
    assert!(
        truncated.header().tc()
            && truncated.as_slice().len() <= 512
            && !addresses(&truncated).is_empty()
    );
    let full = node.lookup(CONTAINER, Transport::Tcp, "worker").await;
    assert!(!full.header().tc() && addresses(&full).len() == 200);
}

#[tokio::test]
async fn other_names_are_forwarded_to_the_nodes_or_containers_resolvers() {
    let (nodes, own) = (resolver([192, 0, 2, 1]).await, resolver([192, 0, 2, 2]).await);
    let node = TestNode::start(&[nodes], &[own]).await;
    for (from, last) in [(CONTAINER, 1), (WITH_RESOLVERS, 2)] {
        let expected = IpAddr::from([192, 0, 2, last]);
        let truncated = node.lookup(from, Transport::Udp, "KNOWN.example").await;
        assert_eq!((truncated.header().tc(), addresses(&truncated)), (true, vec![expected]));
        let full = node.lookup(from, Transport::Tcp, "KNOWN.example").await;
        assert_eq!((full.header().tc(), addresses(&full)), (false, vec![expected; 2]));
        let unknown = node.lookup(from, Transport::Udp, "unknown.example").await;
        assert_eq!(unknown.header().rcode(), Rcode::NXDOMAIN);
    }
}

#[tokio::test]
async fn queries_of_a_container_without_egress_are_not_forwarded() {
    let resolver = resolver([192, 0, 2, 1]).await;
    let node = TestNode::start(&[resolver], &[resolver]).await;
    for transport in [Transport::Udp, Transport::Tcp] {
        assert_eq!(addresses(&node.lookup(WITHOUT_EGRESS, transport, "web").await).len(), 1);
        let failed = node.lookup(WITHOUT_EGRESS, transport, "known.example").await;
        assert_eq!((failed.header().rcode(), addresses(&failed).len()), (Rcode::SERVFAIL, 0));
        let known = node.lookup(CONTAINER, transport, "known.example").await;
        assert_eq!(known.header().rcode(), Rcode::NOERROR, "other containers are unaffected");
    }
}

#[tokio::test]
async fn unresponsive_resolvers_are_skipped() {
    let silent = UdpSocket::bind((RESOLVER, 0)).await.expect("open a socket");
    let at = silent.local_addr().unwrap();
    let closed = SocketAddr::from((RESOLVER, 1));
    let node = TestNode::start(&[closed, at, resolver([192, 0, 2, 1]).await], &[]).await;
    for transport in [Transport::Udp, Transport::Tcp] {
        let response = node.lookup(CONTAINER, transport, "known.example").await;
        assert_eq!(addresses(&response)[0], IpAddr::from([192, 0, 2, 1]));
    }
}

#[tokio::test]
async fn missing_or_looping_resolvers_give_servfail() {
    let node = TestNode::start(&[], &[]).await;
    let looping = TestNode::start(&[node.server], &[node.server]).await;
    for node in [&node, &looping] {
        for transport in [Transport::Udp, Transport::Tcp] {
            let response = node.lookup(CONTAINER, transport, "known.example").await;
            assert_eq!(response.header().rcode(), Rcode::SERVFAIL);
        }
    }
}

#[tokio::test]
async fn no_name_is_denied_before_the_first_map() {
    let node = TestNode::start(&[resolver([192, 0, 2, 1]).await], &[]).await;
    node.map.send_replace(Arc::new(NetworkMap::default()));
    let web = node.lookup(CONTAINER, Transport::Udp, "web").await;
    assert_eq!(web.header().rcode(), Rcode::SERVFAIL);
    let known = node.lookup(CONTAINER, Transport::Udp, "known.example").await;
    assert_eq!(known.header().rcode(), Rcode::NOERROR, "external names still resolve");
}
