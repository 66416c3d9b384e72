//! A cluster warns before its disks fill up and can still be cleaned up afterwards.

use crate::{
    disks::Disk,
    lab::{Lab, all_output},
};

/// Creates a service without tasks.
const CREATE: &[&str] =
    &["service", "create", "--detach", "--quiet", "--replicas", "0", "--network", "host", "--name"];

#[tier::core]
fn nodes_warn_before_their_disks_fill_and_still_fail_over_and_accept_removals() {
    let lab = Lab::with_whoami(3);
    let disks: Vec<Disk> = (1..=3).map(|node| Disk::attach(&lab, node, 160)).collect();
    lab.wait_until_ready();
    for name in ["one", "two", "three"] {
        lab.docker(1, &[CREATE, &[name, "whoami"]].concat());
    }
    let problem = |node: &str| {
        let labels = "{{index .Description.Engine.Labels \"board.problems\"}}";
        lab.docker(1, &["node", "inspect", node, "--format", labels])
    };
    disks[1].fill(12 << 20);
    lab.wait("all nodes report low disk space on node 2", || {
        problem("board2").contains("the disk is nearly full")
    });
    let daemons = || (1..=3).map(|node| lab.daemon(node)).collect::<Vec<_>>();
    let before = daemons();
    disks.iter().for_each(|disk| disk.fill(0));
    let create = || lab.try_docker(1, &[CREATE, &["four", "whoami"]].concat());
    let mut output_text = String::new();
    lab.wait("writes are rejected", || {
        let created = create();
        output_text = all_output(&created);
        if created.status.success() {
            lab.docker(1, &["service", "rm", "four"]);
        }
        !created.status.success()
    });
    assert!(output_text.contains("disk") && output_text.contains("full"), "{output_text}");
    lab.docker(2, &["service", "rm", "one"]);
    let leader = lab.leader(1).expect("a leader");
    let witness = leader % 3 + 1;
    lab.kill(leader);
    lab.wait("a new leader accepts a removal", || {
        lab.try_docker(witness, &["service", "rm", "two"]).status.success()
    });
    lab.start(leader);
    lab.wait_until_ready();
    let listing = lab.docker(leader, &["service", "ls", "--format", "{{.Name}}"]);
    assert_eq!(listing.trim(), "three");
    let others = |daemons: Vec<Option<u32>>| {
        (1..=3).zip(daemons).filter(|(node, _)| *node != leader).collect::<Vec<_>>()
    };
    assert_eq!(others(daemons()), others(before), "no daemon has exited");
    disks.iter().for_each(Disk::clear);
    // Leadership moves to the first node with free space, so a concurrent change may apply without
    // a response.
    lab.wait("there is free space again", || {
        let created = create();
        created.status.success() || all_output(&created).contains("already exists")
    });
    drop(lab);
}
