//! What the network of containers costs. Throughputs are compared within one run, in turns.

use std::{
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    sync::mpsc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bramble_cluster::{Attachment, ContainerId, NetworkId};
use bramble_network::{ContainerLinks, LinkedContainer};
use bramble_tests::{figures, traffic::on};

use crate::lab::Lab;

/// Where somebody sends as fast as it can.
const PORT: u16 = 9000;

/// Sends to so many clients, one after the other, for as long as each listens.
pub(crate) fn send(network: &Path, clients: usize) -> JoinHandle<()> {
    let (ready, is_ready) = mpsc::channel();
    let sending = on(network, move || {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).expect("the port is free");
        ready.send(()).expect("somebody waits");
        for stream in listener.incoming().take(clients) {
            let mut stream = stream.expect("a client comes");
            while stream.write_all(&[0; 65_536]).is_ok() {}
        }
    });
    is_ready.recv().expect("it listens");
    sending
}

/// The bytes that a client gets within a time.
pub(crate) fn received(network: &Path, from: SocketAddr, time: Duration) -> f64 {
    let receiving = on(network, move || {
        let mut stream = TcpStream::connect_timeout(&from, Duration::from_secs(5));
        let stream = stream.as_mut().expect("somebody sends");
        let (end, mut bytes, mut all) = (Instant::now() + time, vec![0; 65_536], 0.0);
        while Instant::now() < end {
            let length = stream.read(&mut bytes).expect("it goes on");
            assert!(length > 0, "it goes on");
            all += f64::from(u32::try_from(length).expect("a buffer is small"));
        }
        all
    });
    receiving.join().expect("it was measured")
}

/// The address of a board's end of the tunnel.
fn inner_address(lab: &Lab, board: u8) -> IpAddr {
    let mut command = lab.on_board(board, "ip");
    let output = command.args(["-o", "-4", "address", "show", "dev", "bramble0"]).output();
    let text = String::from_utf8(output.expect("ip starts").stdout).expect("text");
    let words = text.split_whitespace().skip_while(|word| *word != "inet");
    let address = words.skip(1).find_map(|word| word.split('/').next()).expect("an address");
    address.parse().expect("an address")
}

#[test]
fn a_published_port_carries_nearly_what_the_way_to_it_does() {
    let lab = Lab::with_whoami(2);
    let create = ["service", "create", "--detach", "--name", "web", "--publish", "8080:9000"];
    let place = ["--constraint", "node.hostname==board2", "whoami"];
    lab.docker(1, &[&create[..], &place].concat());
    lab.wait("the task runs", || lab.running(1, "web") == [2]);
    let network = |board: u8| lab.network(board);
    let container = PathBuf::from(format!("/proc/{}/ns/net", lab.container_processes(2)[0]));
    let rounds = figures::rounds(40);
    let time = Duration::from_millis(if figures::are_wanted() { 100 } else { 50 });
    let sending = [send(&container, rounds * 2), send(&network(2), rounds * 2)];
    let at = |address: IpAddr, port| SocketAddr::new(address, port);
    let home = |board| IpAddr::from([10, 67, 0, board]);
    for (what, published, bare) in [
        ("published port, task on that board", at(home(2), 8080), at(home(2), PORT)),
        ("published port, task elsewhere", at(home(1), 8080), at(inner_address(&lab, 2), PORT)),
    ] {
        let (mut with, mut without) = (0.0, 0.0);
        for _ in 0..rounds {
            without += received(&network(1), bare, time);
            with += received(&network(1), published, time);
        }
        let lost = 100.0 * (1.0 - with / without);
        figures::tell(&format!("{what}: throughput less than the way there"), lost, "%");
    }
    sending.into_iter().for_each(|thread| thread.join().expect("all clients came"));
}

#[test]
fn a_container_gets_its_network_within_milliseconds() {
    let lab = Lab::up(1);
    let links = ContainerLinks::new(lab.folder().join("links"));
    let place = |network: u8, number: u8| Attachment {
        network: NetworkId::from_random(network.into()),
        ip: [10, 200, network, number].into(),
        subnet: format!("10.200.{network}.0/24").parse().expect("a subnet"),
        has_way_out: true,
    };
    let making = on(&lab.folder().join("net/1"), move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let mut times = Vec::new();
            for number in 1..=20 {
                let places = vec![place(1, number), place(2, number)];
                let container = LinkedContainer { places, ..LinkedContainer::default() };
                let (id, began) = (ContainerId::from_random(number.into()), Instant::now());
                links.link(id, container).await.expect("it is linked");
                times.push(began.elapsed());
                links.cut(id).await.expect("it is cut");
            }
            times.sort();
            times[times.len() / 2]
        })
    });
    let median = making.join().expect("it was measured").as_secs_f64();
    figures::tell("a container's network, made before it starts", median * 1000.0, "ms");
}
