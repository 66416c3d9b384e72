//! The container network of three appliances, as seen from the LAN.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, TcpStream, UdpSocket},
    path::Path,
    time::{Duration, Instant},
};

use bramble_planner::timing::REBALANCE_AFTER;
use bramble_tests::traffic::{CONNECT_TIMEOUT, Requester, fetch, on, page};

use crate::{
    busybox,
    command::run,
    computer::{ADDRESS, Computer},
    dhcp,
    machine::Model,
    observer::Observer,
    segment::Segment,
    three_boards::boot_together,
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A function that sends one request to a server.
type RequestFn = fn(SocketAddr, Duration) -> io::Result<String>;

fn request_udp(server: SocketAddr, timeout: Duration) -> io::Result<String> {
    let (socket, mut response) = (UdpSocket::bind("0.0.0.0:0")?, [0; 64]);
    socket.set_read_timeout(Some(timeout))?;
    socket.send_to(b"?", server)?;
    let length = socket.recv(&mut response)?;
    Ok(String::from_utf8_lossy(&response[..length]).into_owned())
}

fn socket_address(board: u8, port: u16) -> SocketAddr {
    SocketAddr::new(dhcp::address(board).parse().expect("an address"), port)
}

/// The responses to five requests that show the client's real address.
fn responses(computer: &Computer, request: RequestFn, server: SocketAddr) -> BTreeSet<String> {
    let worker = on(&computer.network(), move || {
        let responses = (0..5).map_while(|_| request(server, TIMEOUT).ok());
        responses.filter(|response| response.split(' ').nth(1) == Some(ADDRESS)).collect()
    });
    worker.join().expect("join the thread")
}

fn load_server(observer: &Observer, directory: &Path) {
    let (source, program) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/appliance/mesh/who.rs"), directory.join("who"));
    let options = [
        "--edition=2024",
        "--target=aarch64-unknown-linux-musl",
        "-Clinker=rust-lld",
        "-Cstrip=symbols",
    ];
    run(
        "rustc",
        &[&options[..], &["-O", source, "-o", program.to_str().expect("a path")]].concat(),
    );
    observer.load_busybox_with(Model::Virt, &[&program]);
}

/// Waits until rebalancing stops, because emulated nodes that start containers compete for CPU.
fn wait_for_convergence(observer: &Observer) {
    let mut before = None;
    observer.wait_every(
        REBALANCE_AFTER + Duration::from_secs(2),
        "the tasks stay where they are",
        || observer.get("/tasks").is_some_and(|now| before.replace(now.clone()) == Some(now)),
    );
}

#[tier::deep]
fn three_nodes_route_to_each_other_and_survive_the_loss_of_one() {
    let segment = Segment::new();
    let _boards = boot_together(&segment, 3);
    let (observer, computer) = (Observer::join(&segment, 3), Computer::new(&segment));
    load_server(&observer, segment.directory());
    let docker = |line: &str| observer.docker_with_retry(&line.split(' ').collect::<Vec<_>>());
    let serve = |options: &str, line: &str| {
        let create =
            ["service", "create", "--detach", "--quiet"].into_iter().chain(options.split(' '));
        observer.docker_with_retry(
            &create.chain([busybox::IMAGE, "sh", "-c", line]).collect::<Vec<_>>(),
        );
    };
    serve("--name web -p 8080:80 -p 8080:80/udp", "exec /who");
    docker("service scale --detach web=5");
    for board in 1..=3 {
        for request in [fetch, request_udp] {
            observer.wait("five tasks respond round-robin", || {
                responses(&computer, request, socket_address(board, 8080)).len() == 5
            });
        }
    }

    docker("network create --driver overlay back");
    serve(
        "--name database --network back --mount src=rows,dst=/data",
        "echo a row > /data/row; exec /who /data/row",
    );
    serve("--name application --network back --replicas 2", "exec /who database");
    serve("--name proxy --network back -p 8081:80", "exec /who application");
    let all_tiers_respond = || {
        (1..=3).all(|board| {
            responses(&computer, fetch, socket_address(board, 8081))
                .iter()
                .any(|page| page.ends_with("a row"))
        })
    };
    observer.wait("three tiers respond on every node", all_tiers_respond);

    for board in 1..=3 {
        wait_for_convergence(&observer);
        let other = socket_address(board % 3 + 1, 8080);
        // A task may take over a second to respond on an accepted connection, while its emulated
        // node starts the lost node's tasks.
        let request = move || page(TcpStream::connect_timeout(&other, CONNECT_TIMEOUT)?, TIMEOUT);
        let load = Requester::start(&computer.network(), Duration::from_millis(30), request);
        let cut = Instant::now();
        segment.set_link(board, false);
        std::thread::sleep(Duration::from_millis(1_200));
        let (seconds, share) = load.outage(cut);
        println!(
            "without board {board}, {:.0} % of requests failed for {seconds:.2} s",
            share * 100.0
        );
        observer.wait("five tasks respond without it", || {
            responses(&computer, fetch, other).len() == 5
        });
        segment.set_link(board, true);
        observer.wait_for_machines(3);
        observer.wait("all names resolve again", all_tiers_respond);
    }

    // The ipvlan driver is tested here because the host's kernel may lack it.
    docker(
        "network create -d ipvlan --subnet 10.77.0.0/24 --gateway 10.77.0.1 --ip-range 10.77.0.222/32 home",
    );
    serve("--name device --network home", "exec /who");
    let device = ([10, 77, 0, 222], 80).into();
    observer.wait("a container has its own LAN address", || {
        responses(&computer, fetch, device).len() == 1
    });
}
