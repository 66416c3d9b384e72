//! Container network overhead. The paths are measured alternately within one run.

use std::{
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    time::{Duration, Instant},
};

use bramble_cluster::{Attachment, ContainerId, NetworkId};
use bramble_network::{ContainerLinks, LinkedContainer};
use bramble_tests::{
    figures,
    traffic::{enter_netns, on},
};

use crate::lab::Lab;

const PORT: u16 = 9000;
/// The chunk size, small enough that a socket write does not block.
const CHUNK_BYTES: usize = 60_000;

/// A network path: client namespace, destination address and server.
pub(crate) type NetworkPath<'a> = (PathBuf, SocketAddr, &'a TcpListener);

/// A path's median times, in microseconds.
#[derive(Debug)]
pub(crate) struct Cost {
    pub(crate) chunk: f64,
    pub(crate) round_trip: f64,
    pub(crate) connection: f64,
}

/// A listener in the network namespace of a process.
pub(crate) fn listen_in(process: u32) -> TcpListener {
    let network = PathBuf::from(format!("/proc/{process}/ns/net"));
    let listener = on(&network, || TcpListener::bind(("0.0.0.0", PORT)));
    let server = listener.join().expect("join the thread").expect("the port is free");
    // Override the host's congestion control: BBR's pacing delays are not CPU time.
    socket2::SockRef::from(&server).set_tcp_congestion(b"reno").expect("every kernel has it");
    server
}

/// One thread drives both ends and the kernel processes the whole path in it, so this measures CPU
/// time. With two threads, scheduling would dominate.
pub(crate) fn measure<const N: usize>(paths: [NetworkPath<'_>; N]) -> [Cost; N] {
    let connect = |(network, address, server): &NetworkPath<'_>| {
        enter_netns(network);
        let started = Instant::now();
        let client = TcpStream::connect_timeout(address, Duration::from_secs(5)).expect("connect");
        (server.accept().expect("accept the connection").0, client, started)
    };
    let rounds = || {
        let (connections, mut bytes) = (paths.each_ref().map(connect), vec![0; CHUNK_BYTES]);
        let mut transfer = |mut from: &TcpStream, mut to: &TcpStream, length| {
            from.set_nodelay(true).expect("an open socket");
            let started = Instant::now();
            from.write_all(&bytes[..length]).expect("send the data");
            to.read_exact(&mut bytes[..length]).expect("receive the data");
            started.elapsed()
        };
        let schedule = || (0..N).cycle().take(N * figures::rounds(4_000));
        let mut times = [(); N].map(|()| [const { Vec::new() }; 3]);
        schedule().for_each(|path| {
            times[path][0].push(transfer(&connections[path].0, &connections[path].1, CHUNK_BYTES))
        });
        for path in schedule() {
            let (server, client, _) = &connections[path];
            times[path][1].push(transfer(client, server, 1) + transfer(server, client, 1));
        }
        for path in schedule() {
            let (server, mut client, started) = connect(&paths[path]);
            drop(server);
            assert_eq!(client.read(&mut [0]).expect("read to the end"), 0);
            drop(client);
            times[path][2].push(started.elapsed());
        }
        times
    };
    let times = std::thread::scope(|scope| scope.spawn(rounds).join().expect("join the thread"));
    times.map(|times| {
        let [chunk, round_trip, connection] = times.map(|it| figures::median(it) * 1e6);
        Cost { chunk, round_trip, connection }
    })
}

#[tier::release]
fn a_published_port_nearly_matches_the_throughput_of_the_underlying_path() {
    let lab = Lab::with_whoami(2);
    lab.docker(1, &["network", "create", "--driver", "overlay", "--attachable", "back"]);
    let create = [
        "service",
        "create",
        "--quiet",
        "--name",
        "web",
        "--publish",
        "8080:9000",
        "--network",
        "back",
    ];
    let placement = ["--constraint", "node.hostname==board2", "whoami"];
    lab.docker(1, &[&create[..], &placement].concat());
    let name = lab.docker(2, &["ps", "--quiet"]);
    let ip = lab
        .docker(2, &["inspect", "-f", "{{.NetworkSettings.Networks.back.IPAddress}}", name.trim()]);
    let ip: IpAddr = ip.trim().parse().expect("an address");
    let first = lab.container_processes(2)[0];
    lab.docker(2, &["run", "--detach", "--network", "back", "whoami"]);
    let neighbour =
        lab.container_processes(2).into_iter().find(|it| *it != first).expect("a container");
    let neighbour = PathBuf::from(format!("/proc/{neighbour}/ns/net"));
    let task = listen_in(first);
    let node = |number, port| SocketAddr::from(([10, 67, 0, number], port));
    let direct = SocketAddr::from((ip, PORT));
    for (benchmark, client, at) in
        [("port-local", neighbour, 2), ("port-remote", lab.network(1), 1)]
    {
        let [with, without] =
            measure([(client.clone(), node(at, 8080), &task), (client, direct, &task)]);
        println!(
            "a round trip takes {:.1} µs, and {:.1} without",
            with.round_trip, without.round_trip
        );
        let overhead = 100.0 * (1.0 - without.chunk / with.chunk);
        figures::record(benchmark, overhead, "%");
    }
}

#[tier::release]
fn a_container_gets_its_network_within_milliseconds() {
    let lab = Lab::up(1);
    let links = ContainerLinks::new(lab.directory().join("links"));
    let attachment = |network: u8, number: u8| Attachment {
        network: NetworkId::from_random(network.into()),
        ip: [10, 200, network, number].into(),
        subnet: format!("10.200.{network}.0/24").parse().expect("a subnet"),
        has_egress: true,
    };
    let worker = on(&lab.directory().join("net/1"), move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let mut times = Vec::new();
            for number in 1..=20 {
                let attachments = vec![attachment(1, number), attachment(2, number)];
                let container = LinkedContainer { attachments, ..LinkedContainer::default() };
                let (id, started) = (ContainerId::from_random(number.into()), Instant::now());
                links.link(id, container).await.expect("attach the container");
                times.push(started.elapsed());
                links.unlink(id).await.expect("remove the link");
            }
            figures::median(times)
        })
    });
    let median = worker.join().expect("join the thread");
    figures::record("network-setup", median * 1000.0, "ms");
}
