//! Test nodes on a switch, with the mesh and with containers that report their task number and the
//! client's address.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::PathBuf,
    sync::{Arc, mpsc},
    thread::{JoinHandle, spawn},
    time::{Duration, Instant},
};

use bramble_cluster::{
    Address, Attachment, ContainerId, Generation, LanInterface, MappedEndpoint, MappedNetwork,
    MappedNode, MappedTask, NetworkDriver, NetworkId, NetworkMap, NodeId, PortConfig, PortProtocol,
    PublishMode, ServiceId, Slot, Subnet, TaskId, Version,
};
use bramble_network::{
    ContainerLinks, LinkedContainer, Segment, clean,
    mesh::{self, MeshInputs, TunnelKeys},
    run_floating_ip,
};
use nlink::netlink::namespace;
use tokio::sync::{oneshot, watch};

const LAN: Ipv4Addr = Ipv4Addr::new(10, 67, 98, 0);
/// The LAN client, which is not a node.
pub(crate) const CLIENT: u8 = 9;
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) const INGRESS: NetworkId = NetworkId::from_random(1);
pub(crate) const BACK: NetworkId = NetworkId::from_random(2);
pub(crate) const OTHER: NetworkId = NetworkId::from_random(3);
/// A macvlan network on the LAN.
pub(crate) const LAN_NETWORK: NetworkId = NetworkId::from_random(4);

/// A task and its placement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TestTask {
    pub(crate) number: u8,
    pub(crate) node: u8,
    pub(crate) service: u128,
    pub(crate) network: NetworkId,
}

pub(crate) struct TestCluster {
    directory: tempfile::TempDir,
    segment: Segment,
    nodes: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
    map: watch::Sender<Arc<NetworkMap>>,
    unreachable: watch::Sender<BTreeSet<NodeId>>,
    /// The floating IP's health warning.
    pub(crate) problem: watch::Sender<Option<String>>,
}

pub(crate) fn node(node: u8) -> NodeId {
    NodeId::from_random(node.into())
}

fn subnet(network: NetworkId) -> Subnet {
    let text = match network {
        INGRESS => "10.0.0.0/16",
        BACK => "10.1.0.0/24",
        LAN_NETWORK => "10.67.98.0/24",
        _ => "10.2.0.0/24",
    };
    text.parse().expect("parse the subnet")
}

/// The address of a task on a network.
pub(crate) fn address(network: NetworkId, number: u8) -> Address {
    let offset = if network == INGRESS { 1_024 } else { 10 } + u64::from(number);
    Address { network, ip: subnet(network).address(offset).expect("the address is in the subnet") }
}

/// The IPv6 addresses of the network `BACK`.
fn subnet6() -> Subnet {
    "fd00:1::/64".parse().expect("parse the subnet")
}

/// The IPv6 address of a task on the network `BACK`.
pub(crate) fn address6(number: u8) -> Address {
    Address {
        network: BACK,
        ip: subnet6().address(10 + u64::from(number)).expect("the address is in the subnet"),
    }
}

/// The service's virtual IPv6 address.
pub(crate) fn virtual_address6() -> IpAddr {
    subnet6().address(5).expect("the address is in the subnet")
}

/// The IPv6 LAN address of a node or the client.
pub(crate) fn lan6(number: u8) -> IpAddr {
    format!("fd00:67::{number}").parse().unwrap()
}

/// A service's virtual address.
pub(crate) fn virtual_address(network: NetworkId) -> IpAddr {
    subnet(network).address(5).expect("the address is in the subnet")
}

impl TestCluster {
    /// Nodes 1 to `nodes`, and their tasks. Service 1 is published on TCP and UDP port 8080.
    pub(crate) async fn new(nodes: u8, tasks: &[TestTask]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let segment = Segment::new(&directory.path().join("net"), LAN);
        segment.create().await.expect("creating network namespaces requires root");
        for number in (1..=nodes).chain([CLIENT]) {
            segment.attach(number).await.expect("the node is attached to the switch");
            let address = format!("{}/64", lan6(number));
            let mut command = std::process::Command::new("ip");
            command.args(["address", "add", &address, "dev", "eth0", "nodad"]);
            let namespace = directory.path().join("net").join(number.to_string());
            let added = namespace::spawn_path(&namespace, command).expect("ip starts").wait();
            assert!(added.expect("the command exits").success(), "the kernel has IPv6");
        }
        let (map, unreachable) = (watch::Sender::new(Arc::default()), watch::Sender::default());
        let problem = watch::Sender::default();
        let mut cluster = Self { directory, segment, nodes: Vec::new(), map, unreachable, problem };
        cluster.set_tasks(nodes, tasks);
        for node in 1..=nodes {
            let own = tasks.iter().filter(|task| task.node == node).copied().collect();
            cluster.start(node, own);
        }
        cluster
    }

    pub(crate) fn set_tasks(&self, nodes: u8, tasks: &[TestTask]) {
        self.map.send_replace(Arc::new(map(&self.segment, nodes, tasks)));
    }

    pub(crate) fn change_map(&self, change: impl FnOnce(&mut NetworkMap)) {
        self.map.send_modify(|map| change(Arc::make_mut(map)));
    }

    /// Sets the floating IP.
    pub(crate) fn set_floating_ip(&self, address: IpAddr) {
        self.map.send_modify(|map| Arc::make_mut(map).floating_ip = Some(address));
    }

    /// The nodes that hold the floating IP.
    pub(crate) fn holders(&self) -> Vec<usize> {
        let is_holder = |number: &usize| {
            let number = u8::try_from(*number).expect("the number fits");
            self.ip(number, &["-o", "addr"]).contains("bramble-shared")
        };
        (1..=self.nodes.len()).filter(is_holder).collect()
    }

    /// Pulls a node's cable, or plugs it in again.
    pub(crate) async fn set_cable(&self, number: u8, is_plugged_in: bool) {
        self.segment.set_cable(number, is_plugged_in).await.expect("the link state changes");
    }

    pub(crate) fn set_unreachable(&self, nodes: &[u8]) {
        self.unreachable.send_replace(nodes.iter().map(|member| node(*member)).collect());
    }

    fn start(&mut self, member: u8, tasks: Vec<TestTask>) {
        let namespace = self.node(member);
        let directory = self.directory.path().join(format!("containers-{member}"));
        let links = ContainerLinks::new(directory.clone());
        let problem = self.problem.clone();
        let (map, unreachable) = (self.map.subscribe(), self.unreachable.subscribe());
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = mpsc::channel();
        let thread = spawn(move || {
            let _inside = namespace::enter_path(&namespace).expect("enter the namespace");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("build the runtime").block_on(async {
                for task in &tasks {
                    let linked = LinkedContainer {
                        attachments: attachments(task),
                        lan_interfaces: lan_interface(task).into_iter().collect(),
                        ..LinkedContainer::default()
                    };
                    let path = links.link(container(task.number), linked).await;
                    serve(task.number, path.expect("a container is linked"));
                }
                ready.send(()).expect("the receiver is open");
                let floating_ip = run_floating_ip(node(member), map.clone(), problem);
                let (containers, keys) = (links.subscribe(), TunnelKeys::default());
                let inputs = MeshInputs {
                    map,
                    containers,
                    unreachable,
                    keys,
                    are_rules_pending: links.expect_rules(),
                    proxy_dir: None,
                };
                tokio::select! {
                    never = mesh::run(node(member), inputs) => match never {},
                    never = floating_ip => match never {},
                    _ = stopped => {}
                }
                clean(&directory).await.expect("cleanup succeeds");
            });
        });
        is_ready.recv().expect("the node starts");
        self.nodes.push((stop, thread));
    }

    /// Runs `ip` on a node and returns its output.
    pub(crate) fn ip(&self, number: u8, arguments: &[&str]) -> String {
        self.run(number, "ip", arguments)
    }

    /// Runs a program on a node and returns its output.
    pub(crate) fn run(&self, number: u8, program: &str, arguments: &[&str]) -> String {
        let mut command = std::process::Command::new(program);
        command.args(arguments).stdout(std::process::Stdio::piped());
        let output = namespace::spawn_path(self.node(number), command).expect("the command starts");
        let output = output.wait_with_output().expect("the command exits").stdout;
        String::from_utf8_lossy(&output).into_owned()
    }

    /// The network namespace of a node, or of the client.
    pub(crate) fn node(&self, number: u8) -> PathBuf {
        self.directory.path().join("net").join(number.to_string())
    }

    /// The network namespace of a task's container.
    pub(crate) fn task(&self, task: &TestTask) -> PathBuf {
        let directory = self.directory.path().join(format!("containers-{}", task.node));
        directory.join(container(task.number).to_string())
    }

    /// A node's LAN address.
    pub(crate) fn lan(&self, number: u8) -> IpAddr {
        self.segment.address(number).into()
    }

    /// Stops the nodes and returns any network state that they leaked.
    pub(crate) fn shutdown(self) -> Vec<String> {
        let mut leaked = Vec::new();
        for (index, (stop, thread)) in self.nodes.into_iter().enumerate() {
            drop(stop);
            thread.join().expect("the node stops");
            let namespace = self.directory.path().join("net").join((index + 1).to_string());
            for (program, arguments) in [
                ("ip", ["-o", "link"].as_slice()),
                ("ip", &["-o", "addr"]),
                ("ip", &["rule"]),
                ("ip", &["-6", "rule"]),
                ("ip", &["route", "show", "table", "all"]),
                ("ip", &["-6", "route", "show", "table", "all"]),
                ("nft", &["list", "ruleset"]),
            ] {
                let mut command = std::process::Command::new(program);
                command.args(arguments).stdout(std::process::Stdio::piped());
                let output =
                    namespace::spawn_path(&namespace, command).expect("the command starts");
                let output = output.wait_with_output().expect("the command exits").stdout;
                let text = String::from_utf8_lossy(&output).into_owned();
                // A random address may hold any digits.
                let is_ours = |line: &&str| {
                    let marks = ["bramble", "brv-", "742", "proto 74"];
                    marks.iter().any(|it| line.contains(it)) && !line.contains("fe80::")
                };
                leaked.extend(text.lines().filter(is_ours).map(str::to_owned));
            }
        }
        self.segment.remove().expect("the segment is removed");
        leaked
    }
}

fn container(number: u8) -> ContainerId {
    ContainerId::from_random(1_000_000_007 * u128::from(number))
}

pub(crate) fn attachments(task: &TestTask) -> Vec<Attachment> {
    let attachment = |network| {
        let (ip, subnet) = (address(network, task.number).ip, subnet(network));
        let has_egress = network == INGRESS && task.network != LAN_NETWORK;
        Attachment { network, ip, subnet, has_egress }
    };
    let named = ![INGRESS, LAN_NETWORK].contains(&task.network);
    let named = named.then(|| attachment(task.network));
    let ipv6 = (task.network == BACK).then(|| Attachment {
        ip: address6(task.number).ip,
        subnet: subnet6(),
        ..attachment(BACK)
    });
    named.into_iter().chain(ipv6).chain([attachment(INGRESS)]).collect()
}

/// A task's macvlan attachment, if any. The client acts as the LAN router.
fn lan_interface(task: &TestTask) -> Option<LanInterface> {
    (task.network == LAN_NETWORK).then(|| LanInterface {
        network: LAN_NETWORK,
        driver: NetworkDriver::Macvlan,
        parent: String::new(),
        ip: address(LAN_NETWORK, task.number).ip,
        subnet: subnet(LAN_NETWORK),
        gateway: subnet(LAN_NETWORK).address(CLIENT.into()),
    })
}

fn map(segment: &Segment, nodes: u8, tasks: &[TestTask]) -> NetworkMap {
    let network = |id: NetworkId| MappedNetwork {
        name: format!("network-{}", id.bits()),
        subnets: [subnet(id)].into_iter().chain((id == BACK).then(subnet6)).collect(),
        is_ingress: id == INGRESS,
        is_encrypted: false,
        driver: if id == LAN_NETWORK { NetworkDriver::Macvlan } else { NetworkDriver::Mesh },
    };
    let member = |number: u8| MappedNode {
        hostname: format!("board{number}"),
        addresses: vec![
            SocketAddr::new(segment.address(number).into(), 7420),
            SocketAddr::new(lan6(number), 7420),
        ],
        is_ready: true,
        former_names: Vec::new(),
        number: number.into(),
        ip: subnet(INGRESS).address(number.into()),
        tunnel_key: None,
    };
    let port = |protocol| PortConfig {
        name: String::new(),
        protocol,
        target: 80,
        published: 8080,
        mode: PublishMode::Ingress,
        host_ips: Vec::new(),
    };
    let service = ServiceId::from_random;
    let back = Address { network: BACK, ip: virtual_address(BACK) };
    let endpoint = MappedEndpoint {
        addresses: vec![back, Address { network: BACK, ip: virtual_address6() }],
        ports: vec![port(PortProtocol::Tcp), port(PortProtocol::Udp)],
        ..MappedEndpoint::default()
    };
    let task = |task: &TestTask| MappedTask {
        service: service(task.service),
        slot: Slot::Replica(task.number.into()),
        node: node(task.node),
        addresses: attachments(task)
            .iter()
            .map(|it| Address { network: it.network, ip: it.ip })
            .chain(lan_interface(task).map(|it| Address { network: it.network, ip: it.ip }))
            .collect(),
        is_serving: true,
        hostname: String::new(),
    };
    NetworkMap {
        generation: Generation { term: 1, version: Version(1) },
        nodes: (1..=nodes).map(|number| (node(number), member(number))).collect(),
        tasks: tasks.iter().map(|it| (TaskId::from_random(it.number.into()), task(it))).collect(),
        networks: [INGRESS, BACK, OTHER, LAN_NETWORK].map(|id| (id, network(id))).into(),
        endpoints: BTreeMap::from([(service(1), endpoint)]),
        ..NetworkMap::default()
    }
}

/// Serves `<task> <client's address>` on TCP and UDP port 80 until the test ends.
pub(crate) fn serve(number: u8, namespace: PathBuf) {
    let (ready, is_ready) = mpsc::channel();
    spawn(move || {
        let _inside = namespace::enter_path(&namespace).expect("enter the namespace");
        let listener = TcpListener::bind("[::]:80").expect("the port is free");
        let socket = UdpSocket::bind("[::]:80").expect("the port is free");
        ready.send(()).expect("the receiver is open");
        spawn(move || {
            let mut request = [0; 16];
            while let Ok((_, from)) = socket.recv_from(&mut request) {
                drop(
                    socket
                        .send_to(format!("{number} {}", from.ip().to_canonical()).as_bytes(), from),
                );
            }
        });
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let from = stream
                .peer_addr()
                .map(|from| from.ip().to_canonical().to_string())
                .unwrap_or_default();
            drop(stream.write_all(format!("{number} {from}").as_bytes()));
        }
    });
    is_ready.recv().expect("the server starts");
}

/// Returns the responding task and the client address that it saw, or `None` on failure.
pub(crate) fn request(from: PathBuf, ip: IpAddr, port: u16, is_udp: bool) -> Option<(u8, String)> {
    let response = spawn(move || {
        let _inside = namespace::enter_path(&from).expect("enter the namespace");
        let timeout = Duration::from_millis(1_500);
        let mut text = String::new();
        if is_udp {
            let socket = UdpSocket::bind(if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
            socket.set_read_timeout(Some(timeout)).ok()?;
            socket.connect((ip, port)).ok()?;
            socket.send(b"?").ok()?;
            let mut response = [0; 64];
            let length = socket.recv(&mut response).ok()?;
            text.push_str(&String::from_utf8_lossy(&response[..length]));
        } else {
            let mut stream = TcpStream::connect_timeout(&(ip, port).into(), timeout).ok()?;
            stream.set_read_timeout(Some(timeout)).ok()?;
            stream.read_to_string(&mut text).ok()?;
        }
        let (number, observed) = text.split_once(' ')?;
        Some((number.parse().ok()?, observed.to_owned()))
    });
    response.join().expect("the client exits")
}

/// Whether a TCP connection is refused.
pub(crate) fn is_refused(from: PathBuf, ip: IpAddr, port: u16) -> bool {
    let response = spawn(move || {
        let _inside = namespace::enter_path(&from).expect("enter the namespace");
        TcpStream::connect_timeout(&(ip, port).into(), TIMEOUT).err().map(|error| error.kind())
    });
    response.join().expect("the client exits") == Some(std::io::ErrorKind::ConnectionRefused)
}

/// Polls until the condition is true.
pub(crate) fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < until, "{description}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
