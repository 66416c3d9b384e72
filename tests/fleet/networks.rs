//! Containers on different nodes reach each other by name, and every node serves published ports.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use bramble_tests::{
    figures,
    traffic::{CONNECT_TIMEOUT, Requester, fetch, on, page},
};

use crate::{
    computer::Computer,
    lab::{Lab, all_output},
};

/// The interval between requests during a measurement.
pub(crate) const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// The mesh probes every 100 ms, and drops a node when a third probe follows two unanswered ones
/// (`network/src/liveness.rs`).
const DETECTION: Duration = Duration::from_millis(300);
/// The margin is for an unoptimized build on a busy host. The benchmark has the strict limit.
const MAX_OUTAGE: Duration = DETECTION.saturating_mul(5);

/// The number of nodes in the network tests.
pub(crate) fn nodes() -> u8 {
    figures::length("BRAMBLE_NETWORK_BOARDS", 3)
}

/// A node's port 8080.
pub(crate) fn port(node: u8) -> SocketAddr {
    ([10, 67, 0, node], 8080).into()
}

/// A lab with five tasks on one network, published on port 8080.
fn with_web() -> Lab {
    let lab = Lab::with_whoami(nodes());
    lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
    let create = ["service", "create", "--quiet", "--name", "web", "--replicas", "5"];
    lab.docker(
        1,
        &[&create[..], &["--network", "back", "--publish", "8080:8000", "whoami"]].concat(),
    );
    lab
}

/// Sends requests from one node to another's published port, and returns the tasks that respond.
fn sample_responders(requests: usize, lab: &Lab, from: u8, node: u8) -> BTreeSet<String> {
    let worker = on(&lab.network(from), move || {
        let responses = (0..requests).map_while(|_| fetch(port(node), Duration::from_secs(2)).ok());
        responses.filter_map(|text| text.lines().next().map(str::to_owned)).collect()
    });
    worker.join().expect("join the thread")
}

fn responders(lab: &Lab, from: u8, node: u8) -> BTreeSet<String> {
    sample_responders(60, lab, from, node)
}

/// Runs a program in a container's network namespace on a node. Falls back to another node, because
/// on a busy host the tasks of a restarting node may have been rescheduled.
fn in_container(lab: &Lab, node: u8, arguments: &[&str]) -> String {
    let nodes = [node].into_iter().chain(1..=lab.nodes);
    let process = nodes.flat_map(|node| lab.container_processes(node)).next();
    let process = process.expect("a container").to_string();
    let mut command = Command::new("nsenter");
    command.args(["--target", &process, "--net"]).args(arguments).stdin(Stdio::null());
    all_output(&command.output().expect("nsenter starts"))
}

#[tier::core]
fn a_published_port_on_every_node_balances_across_all_tasks() {
    let lab = with_web();
    for node in 1..=lab.nodes {
        let from = node % 3 + 1;
        lab.wait("all five tasks respond round-robin", || {
            (0..12).all(|_| sample_responders(5, &lab, from, node).len() == 5)
        });
    }
    // A node without any of the tasks also responds.
    lab.docker(
        1,
        &["service", "update", "--quiet", "--constraint-add", "node.hostname==board2", "web"],
    );
    lab.wait("the five that moved respond everywhere", || {
        lab.running(1, "web") == [2; 5] && (1..=3).all(|it| responders(&lab, it, it).len() == 5)
    });
    lab.docker(1, &["service", "update", "--quiet", "--publish-rm", "8000", "web"]);
    lab.wait("no task responds any more", || responders(&lab, 1, 3).is_empty());
}

#[tier::wide]
fn an_abrupt_node_loss_disrupts_connections_only_briefly() {
    let lab = with_web();
    // The leader now needs three such periods to notice, so only the probes can meet the bound.
    let heartbeat = format!("{}ms", MAX_OUTAGE.as_millis());
    lab.docker(1, &["swarm", "update", "--dispatcher-heartbeat", &heartbeat]);
    lab.wait("all five tasks respond", || responders(&lab, 1, 1).len() == 5);
    let leader = lab.leader(1).expect("a leader");
    let witness = leader % 3 + 1;
    let computer = Computer::attach(&lab);
    // A busy host delays a task's response, but not the kernel's handshake.
    let timeout = if figures::is_recording() { CONNECT_TIMEOUT } else { Duration::from_secs(5) };
    let load = Requester::start(&computer.network, REQUEST_INTERVAL, move || {
        page(TcpStream::connect_timeout(&port(witness), CONNECT_TIMEOUT)?, timeout)
    });
    let lost_tasks = lab.running(witness, "web").iter().filter(|node| **node == leader).count();
    assert!(lost_tasks > 0, "the lost node must have a task");
    lab.cut(leader);
    let cut = Instant::now();
    sleep(MAX_OUTAGE);
    // The outage below ignores refused connections.
    let survivors = responders(&lab, witness, witness);
    lab.wait("the tasks are rescheduled, and all tasks respond", || {
        let running = lab.running(witness, "web");
        running.len() == 5
            && !running.contains(&leader)
            && responders(&lab, witness, witness).len() == 5
    });
    let (seconds, share) = load.outage(cut);
    figures::record("mesh-failover", seconds, "s");
    println!("until then {:.0} % failed; it had {lost_tasks} of 5 tasks", share * 100.0);
    assert!(
        seconds <= MAX_OUTAGE.as_secs_f64(),
        "requests failed for {seconds:.2} s, longer than {MAX_OUTAGE:?}"
    );
    assert!(survivors.len() >= 5 - lost_tasks, "only {survivors:?} responded after {MAX_OUTAGE:?}");
    lab.heal(leader);
    lab.wait_until_ready();
    lab.wait("the recovered node responds too", || responders(&lab, witness, leader).len() == 5);
}

#[tier::core]
fn the_floating_ip_fails_over_when_its_node_is_lost() {
    let lab = with_web();
    lab.bramble(&["cluster", "update", "--shared-address", "10.67.0.50"]);
    let has_address = |node: &u8| {
        all_output(&lab.on_node(*node, "ip").arg("address").output().expect("ip"))
            .contains("10.67.0.50/")
    };
    lab.wait("the floating IP responds", || responders(&lab, 1, 50).len() == 5);
    let holder = (1..=lab.nodes).find(has_address).expect("a node has it");
    let computer = Computer::attach(&lab);
    let load = Requester::fetching(&computer.network, REQUEST_INTERVAL, port(50));
    sleep(Duration::from_millis(300));
    lab.cut(holder);
    let cut = Instant::now();
    lab.wait("the floating IP responds again", || responders(&lab, holder % 3 + 1, 50).len() == 5);
    figures::record("floating-ip-failover", load.outage(cut).0, "s");
}

#[tier::wide]
fn a_connection_outlives_the_daemons_of_both_nodes_on_its_path() {
    let lab = Lab::with_whoami(2);
    let create = ["service", "create", "--detach", "--name", "web", "--publish", "8080:9000"];
    let placement = ["--mode", "global", "--constraint", "node.hostname==board2", "whoami"];
    lab.docker(1, &[&create[..], &placement].concat());
    lab.wait("the task runs", || lab.running(1, "web") == [2]);
    let container = PathBuf::from(format!("/proc/{}/ns/net", lab.container_processes(2)[0]));
    let listener =
        on(&container, || TcpListener::bind("0.0.0.0:9000")).join().expect("join the thread");
    let (computer, mut client) = (Computer::attach(&lab), None);
    lab.wait("the port is routed", || {
        client = on(&computer.network, || TcpStream::connect(port(1)).ok())
            .join()
            .expect("join the thread");
        client.is_some()
    });
    let (server, _) = listener.and_then(|it| it.accept()).expect("the client connects");
    let client = client.expect("a connection");
    lab.allow_slow_restarts();
    for node in 1..=2 {
        lab.crash(node);
        lab.wait_until_ready();
        for (mut from, mut to) in [(&client, &server), (&server, &client)] {
            to.set_read_timeout(Some(Duration::from_secs(30))).expect("a valid timeout");
            from.write_all(b"!")
                .and_then(|()| to.read_exact(&mut [0]))
                .expect("the connection survives");
        }
    }
}

#[tier::wide]
fn containers_resolve_services_and_see_changes_immediately() {
    let lab = with_web();
    let resolve = |name: &str| in_container(&lab, 1, &["busybox", "nslookup", name, "127.0.0.11"]);
    lab.wait("the service has an address", || resolve("web").contains("Address: 10."));
    lab.wait("each task resolves", || resolve("tasks.web").matches("Address: 10.").count() == 5);
    assert!(resolve("WEB.back").contains("Address: 10."), "{}", resolve("WEB.back"));
    let web = resolve("web");
    let address = web.lines().rev().find_map(|line| line.strip_prefix("Address: "));
    let url = format!("http://{}:8000/", address.expect("an address"));
    let response = in_container(&lab, 1, &["curl", "--silent", "--max-time", "5", &url]);
    assert!(response.contains("Hostname: "), "{response}");

    lab.docker(1, &["service", "scale", "--detach", "web=3"]);
    lab.wait("one is left on each node", || {
        resolve("tasks.web").matches("Address: 10.").count() == 3
    });
    // The restarted daemon responds, and container networks are unchanged.
    lab.crash(1);
    lab.wait("names resolve again", || resolve("web").contains("Address: 10."));
    lab.wait_until_ready();
    lab.docker(1, &["service", "rm", "web"]);
    lab.wait("no container is left", || {
        (1..=lab.nodes).all(|it| lab.container_processes(it).is_empty())
    });
}

#[tier::wide]
fn a_removed_service_leaks_no_network_state_whenever_a_daemon_is_killed() {
    let lab = Lab::with_whoami(2);
    let snapshot = |node| {
        let mut state = String::new();
        for arguments in [
            &["ip", "-o", "link"][..],
            &["ip", "route"],
            &["ip", "rule"],
            &["nft", "list", "ruleset"],
        ] {
            let mut command = lab.on_node(node, arguments[0]);
            let output = command.args(&arguments[1..]).output().expect("run the command");
            state.push_str(&all_output(&output));
        }
        let mounts = std::fs::read_to_string(format!("/proc/{}/mounts", lab.supervisor(node)));
        let mounts = mounts.expect("the node has power");
        state.extend(
            mounts.lines().filter(|line| line.starts_with("nsfs") && line.contains("links/")),
        );
        state
    };
    lab.wait("the mesh is up", || (1..=2).all(|node| snapshot(node).contains("chain members")));
    // Wait until both nodes know each other.
    lab.wait("the mesh is complete", || (1..=2).all(|node| snapshot(node).contains("fwmark")));
    sleep(Duration::from_secs(1));
    let before = [snapshot(1), snapshot(2)];
    let create = ["service", "create", "--detach", "--name", "web", "--replicas", "6"];
    let rest = ["--network", "back", "--publish", "8080:8000", "whoami"];
    for round in 0..figures::length("BRAMBLE_NETWORK_KILLS", 2_u8) {
        let crash = || {
            sleep(Duration::from_millis((u64::from(round) * 37 + 20) % 300));
            lab.crash(round % 2 + 1);
            lab.wait_until_ready();
        };
        lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
        lab.docker(1, &[&create[..], &rest].concat());
        crash();
        lab.wait("all tasks respond", || (1..=2).all(|node| responders(&lab, 1, node).len() == 6));
        assert!([snapshot(1), snapshot(2)].concat().contains("nsfs"), "the search works");
        lab.docker(1, &["service", "rm", "web"]);
        crash();
        lab.docker(1, &["network", "rm", "back"]);
        let mut reported = Vec::new();
        lab.wait("no state is leaked", || {
            let now = [snapshot(1), snapshot(2)];
            let leaked = now
                .iter()
                .zip(&before)
                .flat_map(|(now, before)| now.lines().filter(|it| !before.contains(it)));
            let leaked: Vec<String> = leaked.map(str::to_owned).collect();
            if leaked != reported {
                println!("round {round}, still there: {leaked:?}");
                reported = leaked;
            }
            now == before
        });
    }
}
