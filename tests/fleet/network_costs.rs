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
    traffic::{enter, on},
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
    pub(crate) piece: f64,
    pub(crate) round_trip: f64,
    pub(crate) connection: f64,
}

/// A listener in the network namespace of a process.
pub(crate) fn server_beside(process: u32) -> TcpListener {
    let network = PathBuf::from(format!("/proc/{process}/ns/net"));
    let listening = on(&network, || TcpListener::bind(("0.0.0.0", PORT)));
    let server = listening.join().expect("a thread").expect("the port is free");
    // Override the host's congestion control: BBR's pacing delays are not CPU time.
    socket2::SockRef::from(&server).set_tcp_congestion(b"reno").expect("every kernel has it");
    server
}

/// One thread drives both ends and the kernel processes the whole path in it, so this measures CPU
/// time. With two threads, scheduling would dominate.
pub(crate) fn measure<const N: usize>(ways: [NetworkPath<'_>; N]) -> [Cost; N] {
    let connect = |(network, address, server): &NetworkPath<'_>| {
        enter(network);
        let began = Instant::now();
        let client =
            TcpStream::connect_timeout(address, Duration::from_secs(5)).expect("it connects");
        (server.accept().expect("it is accepted").0, client, began)
    };
    let rounds = || {
        let (open, mut bytes) = (ways.each_ref().map(connect), vec![0; CHUNK_BYTES]);
        let mut pass = |mut from: &TcpStream, mut to: &TcpStream, length| {
            from.set_nodelay(true).expect("it is open");
            let began = Instant::now();
            from.write_all(&bytes[..length]).expect("it is sent");
            to.read_exact(&mut bytes[..length]).expect("it arrives");
            began.elapsed()
        };
        let turns = || (0..N).cycle().take(N * figures::rounds(4_000));
        let mut times = [(); N].map(|()| [const { Vec::new() }; 3]);
        turns().for_each(|way| times[way][0].push(pass(&open[way].0, &open[way].1, CHUNK_BYTES)));
        for way in turns() {
            let (server, client, _) = &open[way];
            times[way][1].push(pass(client, server, 1) + pass(server, client, 1));
        }
        for way in turns() {
            let (server, mut client, began) = connect(&ways[way]);
            drop(server);
            assert_eq!(client.read(&mut [0]).expect("it closes"), 0);
            drop(client);
            times[way][2].push(began.elapsed());
        }
        times
    };
    let times = std::thread::scope(|scope| scope.spawn(rounds).join().expect("it was measured"));
    times.map(|times| {
        let [piece, round_trip, connection] = times.map(|it| figures::median(it) * 1e6);
        Cost { piece, round_trip, connection }
    })
}

#[test]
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
    let place = ["--constraint", "node.hostname==board2", "whoami"];
    lab.docker(1, &[&create[..], &place].concat());
    let name = lab.docker(2, &["ps", "--quiet"]);
    let ip = lab
        .docker(2, &["inspect", "-f", "{{.NetworkSettings.Networks.back.IPAddress}}", name.trim()]);
    let ip: IpAddr = ip.trim().parse().expect("an address");
    let first = lab.container_processes(2)[0];
    lab.docker(2, &["run", "--detach", "--network", "back", "whoami"]);
    let neighbour =
        lab.container_processes(2).into_iter().find(|it| *it != first).expect("it runs");
    let neighbour = PathBuf::from(format!("/proc/{neighbour}/ns/net"));
    let task = server_beside(first);
    let node = |number, port| SocketAddr::from(([10, 67, 0, number], port));
    let direct = SocketAddr::from((ip, PORT));
    for (what, client, at) in [("port-local", neighbour, 2), ("port-remote", lab.network(1), 1)] {
        let [with, without] =
            measure([(client.clone(), node(at, 8080), &task), (client, direct, &task)]);
        println!(
            "a round trip takes {:.1} µs, and {:.1} without",
            with.round_trip, without.round_trip
        );
        let lost = 100.0 * (1.0 - without.piece / with.piece);
        figures::tell(what, lost, "%");
    }
}

#[test]
fn a_container_gets_its_network_within_milliseconds() {
    let lab = Lab::up(1);
    let links = ContainerLinks::new(lab.directory().join("links"));
    let place = |network: u8, number: u8| Attachment {
        network: NetworkId::from_random(network.into()),
        ip: [10, 200, network, number].into(),
        subnet: format!("10.200.{network}.0/24").parse().expect("a subnet"),
        has_egress: true,
    };
    let making = on(&lab.directory().join("net/1"), move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let mut times = Vec::new();
            for number in 1..=20 {
                let places = vec![place(1, number), place(2, number)];
                let container =
                    LinkedContainer { attachments: places, ..LinkedContainer::default() };
                let (id, began) = (ContainerId::from_random(number.into()), Instant::now());
                links.link(id, container).await.expect("it is linked");
                times.push(began.elapsed());
                links.unlink(id).await.expect("remove the link");
            }
            figures::median(times)
        })
    });
    let median = making.join().expect("it was measured");
    figures::tell("network-setup", median * 1000.0, "ms");
}
