//! Three nodes with the same image form a cluster, and lose nothing when one loses power.

use std::time::Duration;

use crate::{
    command::wait_for,
    console::Console,
    inspect::run_on_with,
    machine::{API_READY, BOOT, Machine, Settings},
    observer::{NAME, Node, Observer},
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// Excludes the observer, which has another CPU architecture.
const ON_MACHINES: [&str; 2] = ["--constraint", "node.platform.arch==aarch64"];

/// The message that a node logs when it joins a cluster.
pub const JOINED: &str = "joined the cluster";
/// The message that it logs when its session with the leader opens.
const SESSION_OPENED: &str = "session opened";

/// Starts machines with the same card at once and waits until all are members.
pub fn boot_together(segment: &Segment, count: u8) -> Vec<Machine> {
    start_together((1..=count).map(|number| Machine::parallel(segment, number)).collect())
}

/// Starts machines at once and waits until all are members of a cluster.
pub fn start_together(mut boards: Vec<Machine>) -> Vec<Machine> {
    let consoles: Vec<Console> = boards.iter_mut().map(Machine::start).collect();
    for console in &consoles {
        console.wait_for(API_READY, BOOT * u32::try_from(consoles.len()).expect("a small number"));
    }
    // An observer that starts before discovery completes might bootstrap the cluster itself.
    let is_member =
        |console: &Console| console.has_printed(BOOTSTRAPPING) || console.has_printed(JOINED);
    let diagnostics = || consoles.iter().map(Console::tail).collect();
    wait_for("every machine is a member", BOOT, diagnostics, || consoles.iter().all(is_member));
    boards
}

#[tier::deep]
fn three_nodes_form_a_cluster_and_reschedule_the_tasks_of_a_lost_node() {
    let segment = Segment::new();
    let mut boards = boot_together(&segment, 3);
    let observer = Observer::join(&segment, 3);
    let before = observer.wait_for_machines(3);
    assert_eq!(before.iter().filter(|node| node.is_leader).count(), 1, "{before:#?}");
    observer.load_busybox();
    let options = [&ON_MACHINES[..], &["--replicas", "6"]].concat();
    observer.serve_on_default_network("web", &options, "exec sleep 100000");
    for lost_is_leader in [false, true] {
        observer.wait("six tasks on three machines", || {
            let running = observer.running("web");
            let is_used = |node: &Node| running.contains(&node.id);
            running.len() == 6 && before.iter().all(is_used)
        });
        let nodes = observer.wait_for_machine_leader(3);
        let victim = nodes.iter().find(|node| node.is_leader == lost_is_leader);
        let victim = victim.expect("a matching node").clone();
        let content = format!("written before {} was lost", victim.hostname);
        let write = format!("echo {content} > /data/words; sync");
        // A task would wait for the other victim's volume.
        let mount = format!("type=volume,source=kept-{},target=/data", victim.hostname);
        let volume = ["--mount", &mount];
        run_on_with(&observer, &victim, &volume, &write);

        let board = boards.iter_mut().find(|board| board.address() == victim.address);
        let board = board.expect("the node is one of the machines");
        board.cut_power();
        observer.wait("six tasks run elsewhere", || {
            let running = observer.running("web");
            running.len() == 6 && !running.contains(&victim.id)
        });

        board.boot();
        let after = observer.wait_for_machines(3);
        let ids = |nodes: &[Node]| {
            let mut ids: Vec<String> = nodes.iter().map(|node| node.id.clone()).collect();
            ids.sort();
            ids
        };
        assert_eq!(ids(&before), ids(&after), "the same members");
        let read = run_on_with(&observer, &victim, &volume, "cat /data/words");
        assert_eq!(read, content, "the volume is unchanged");
    }
}

#[tier::deep]
fn a_temporary_link_outage_changes_nothing() {
    let segment = Segment::new();
    let boards = boot_together(&segment, 2);
    let observer = Observer::join(&segment, 2);
    let before = observer.wait_for_machines(2);
    let follower = before.iter().find(|node| !node.is_leader).expect("a follower");
    let number = (1..=2).find(|number| crate::dhcp::address(*number) == follower.address);
    let number = number.expect("the node is one of the machines");
    segment.set_link(number, false);
    observer.wait("the node is down", || observer.ready_machines().len() == 1);
    std::thread::sleep(Duration::from_secs(5));
    segment.set_link(number, true);
    observer.wait_for_machines(2);
    drop(boards);
}

/// The clock advances past certificate expiry on no node, then on one, then on all.
#[tier::deep]
fn nodes_rejoin_their_cluster_after_a_year_without_power() {
    let segment = Segment::new();
    // In real time, cold emulation is ten times slower than any board, too slow to keep a leader.
    let settings = Settings { counts_instructions: true, ..Settings::default() };
    let machine = |number| Machine::with(&segment, number, settings.clone());
    let mut boards = start_together((1..=3).map(machine).collect());
    let observer = Observer::join(&segment, 3);
    let ids = || {
        std::collections::BTreeSet::from_iter(
            observer.wait_for_machines(3).into_iter().map(|node| node.id),
        )
    };
    let before = ids();
    // Otherwise the observer, which stays on, would be a voter.
    observer.wait("the machines are the managers", || {
        observer.try_docker(&["node", "demote", NAME]);
        observer.nodes().iter().all(|node| node.is_manager == before.contains(&node.id))
    });
    let later = crate::command::run("date", &["--date", "next year", "+%F"]);
    for clocks_set in [0, 1, 3] {
        for (number, board) in boards.iter_mut().enumerate() {
            board.cut_power();
            board.set_clock(if number < clocks_set { later.trim() } else { "1970-01-01" });
        }
        for console in boards.iter_mut().map(Machine::start).collect::<Vec<_>>() {
            // Ready is not enough: a new leader initially assumes that all nodes are up.
            console.wait_for(SESSION_OPENED, BOOT * 3);
        }
        for id in &before {
            observer.docker_with_retry(&[
                "node",
                "update",
                "--label-add",
                &format!("clocks_set={clocks_set}"),
                id,
            ]);
        }
        assert_eq!(ids(), before);
    }
    observer.load_busybox();
    let node = observer.machine_at(&boards[2].address());
    assert_eq!(run_on_with(&observer, &node, &[], "date +%F"), later.trim());
}
