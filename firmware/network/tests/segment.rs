//! The segment on a real kernel. Needs root, because it creates network namespaces.

#![expect(clippy::tests_outside_test_module, reason = "this file contains only tests")]

use std::{net::Ipv4Addr, process::Command};

use bramble_network::Segment;

const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 67, 99, 0);

fn ping(segment: &Segment, from: u8, to: u8) -> bool {
    let mut ping = Command::new("ping");
    ping.args(["-c1", "-W1", "-q"]).arg(segment.address(to).to_string());
    ping.stdout(std::process::Stdio::null());
    segment.spawn(from, ping).expect("ping starts").wait().expect("ping exits").success()
}

#[tokio::test]
async fn a_node_is_unreachable_only_while_its_cable_is_pulled() {
    let directory = tempfile::tempdir().unwrap();
    let segment = Segment::new(&directory.path().join("net"), NETWORK);
    segment.create().await.expect("creating network namespaces requires root");
    for number in 1..=3 {
        segment.attach(number).await.expect("the node is attached to the switch");
    }
    assert!(ping(&segment, 1, 2) && ping(&segment, 3, 2), "nodes reach each other");

    segment.set_cable(2, false).await.expect("a cable is pulled");
    assert!(!segment.is_plugged_in(2).await.expect("the switch answers"));
    assert!(!ping(&segment, 1, 2), "a node without its cable cannot be reached");
    assert!(ping(&segment, 1, 3), "the others are not touched");

    segment.set_cable(2, true).await.expect("a cable is plugged in");
    assert!(segment.is_plugged_in(2).await.expect("the switch answers"));
    // A failed ARP resolution is retried about once a second.
    assert!((0..10).any(|_| ping(&segment, 1, 2)), "the node is back");

    segment.remove().expect("the segment is removed");
    assert!(!directory.path().join("net").exists(), "leaked network state");
    segment.remove().expect("removal is idempotent");
}
