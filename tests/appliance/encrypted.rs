//! Encrypted networks use the appliance kernel's WireGuard between nodes.

use crate::{
    busybox,
    inspect::run_on,
    observer::{NAME, Node, Observer},
    segment::Segment,
    three_boards::boot_together,
};

const MESSAGE: &str = "nobody in between reads this";

/// Runs a shell command on the encrypted network, on one node.
fn serve(observer: &Observer, name: &str, node: &Node, line: &str) {
    let constraint = format!("node.id=={}", node.id);
    let create = ["service", "create", "--detach", "--quiet", "--network", "secret"];
    let service = ["--name", name, "--constraint", &constraint, busybox::IMAGE, "sh", "-c", line];
    observer.docker_with_retry(&[&create[..], &service].concat());
}

/// The bytes received on a node's encrypted tunnel.
fn received_bytes(observer: &Observer, node: &Node) -> u64 {
    let devices = run_on(observer, node, "cat /proc/net/dev");
    let counts = devices.lines().find_map(|line| line.trim().strip_prefix("bramble1:"));
    let first = counts.and_then(|counts| counts.split_whitespace().next()?.parse().ok());
    first.unwrap_or_else(|| panic!("{} has no encrypted tunnel:\n{devices}", node.hostname))
}

#[tier::deep]
fn an_encrypted_network_connects_nodes_over_wireguard_across_a_key_change() {
    let segment = Segment::new();
    let mut boards = boot_together(&segment, 2);
    let observer = Observer::join(&segment, 2);
    let machines = observer.wait_for_machines(2);
    observer.load_busybox();
    // The host kernel may lack WireGuard, which a drained node does not need.
    observer.docker_with_retry(&["node", "update", "--availability", "drain", NAME]);
    observer.docker_with_retry(&[
        "network",
        "create",
        "-d",
        "overlay",
        "--opt",
        "encrypted",
        "secret",
    ]);
    let web = format!("echo {MESSAGE} > /tmp/words; exec busybox httpd -f -p 80 -h /tmp");
    serve(&observer, "web", &machines[0], &web);
    let script = "while sleep 1; do busybox wget -q -T 5 -O - http://web/words; done";
    serve(&observer, "asker", &machines[1], script);
    let response_count = || {
        let logs = observer.try_docker(&["service", "logs", "--raw", "asker"]).stdout;
        String::from_utf8_lossy(&logs).matches(MESSAGE).count()
    };
    observer.wait("containers on two nodes reach each other", || response_count() > 0);
    assert!(machines.iter().all(|machine| received_bytes(&observer, machine) > 0));

    let board = boards.iter_mut().find(|board| board.address() == machines[0].address);
    let board = board.expect("the node is one of the machines");
    board.cut_power();
    board.boot();
    observer.wait_for_machines(2);
    observer.wait("the task is back", || observer.running("web").contains(&machines[0].id));
    let before = response_count();
    observer.wait("the containers reach each other with the new key", || response_count() > before);
}
