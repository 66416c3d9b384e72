//! A node's first container must not start before the node has its rules.

use std::process::Command;

use bramble_cluster::ContainerId;
use bramble_network::{ContainerLinks, LinkedContainer, serve_containers_standalone};
use nix::sched::{CloneFlags, unshare};

use crate::{TASKS, test_cluster::attachments};

#[tokio::test]
async fn the_first_container_is_masqueraded_from_its_first_packet() {
    unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
    let dir = tempfile::tempdir().unwrap();
    let (links, id) = (ContainerLinks::new(dir.path().join("links")), ContainerId::from_random(1));
    let container =
        LinkedContainer { attachments: attachments(&TASKS[0]), ..LinkedContainer::default() };
    tokio::select! {
        biased;
        never = serve_containers_standalone(&links, dir.path().join("resolv.conf")) => match never {},
        linked = links.link(id, container) => drop(linked.unwrap()),
    }
    let rules = Command::new("nft").args(["list", "ruleset"]).output().unwrap();
    links.unlink(id).await.unwrap();
    assert!(String::from_utf8_lossy(&rules.stdout).contains("masquerade"), "{rules:?}");
}
