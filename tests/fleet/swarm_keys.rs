//! CA rotation and autolock: `docker swarm ca`, `unlock-key` and `unlock`.

use std::{
    io::Write,
    process::{Command, Output, Stdio},
};

use crate::lab::{Lab, all_output};

/// Runs `docker swarm unlock` with a key on standard input.
pub(crate) fn unlock(lab: &Lab, node: u8, key: &str) -> Output {
    let mut docker = Command::new("docker")
        .env("DOCKER_HOST", lab.docker_host(node))
        .args(["swarm", "unlock"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the docker client is installed");
    let mut stdin = docker.stdin.take().expect("a pipe");
    writeln!(stdin, "{key}").expect("write to stdin");
    drop(stdin);
    docker.wait_with_output().expect("wait for exit")
}

/// A node's swarm state from `docker info`.
fn state(lab: &Lab, node: u8) -> String {
    lab.docker(node, &["info", "--format", "{{.Swarm.LocalNodeState}}"]).trim().to_owned()
}

#[tier::wide]
fn the_certificate_authority_is_replaced_while_everything_runs() {
    let lab = Lab::with_whoami(3);
    let create = ["service", "create", "--quiet", "--name", "web", "--replicas", "3", "whoami"];
    lab.docker(1, &create);
    let tasks = lab.docker(1, &["service", "ps", "--quiet", "web"]);
    let before = lab.docker(2, &["swarm", "ca"]);
    assert!(before.starts_with("-----BEGIN CERTIFICATE-----"), "{before}");
    // One node is offline when the rotation starts.
    let offline = (1..=3).find(|node| lab.leader(1) != Some(*node)).expect("a follower");
    lab.kill(offline);
    let online = offline % 3 + 1;
    lab.wait("the others continue", || lab.leader(online).is_some());
    lab.docker(online, &["swarm", "ca", "--rotate", "--detach"]);
    let after = lab.docker(online, &["swarm", "ca"]);
    assert_ne!(after, before);
    // The leader crashes during the rotation.
    let leader = lab.leader(online).expect("a leader");
    lab.crash(leader);
    lab.start(offline);
    lab.wait_until_ready();
    let is_rotated =
        || lab.get(online, "/swarm").is_some_and(|it| it["RootRotationInProgress"] == false);
    lab.wait("every node has a certificate from the new CA", is_rotated);
    lab.wait_until_ready();
    let again = lab.docker(offline, &["swarm", "ca", "--rotate", "--quiet"]);
    assert_eq!(again, "", "the command waits for the rotation");
    assert!(is_rotated());
    assert_ne!(lab.docker(offline, &["swarm", "ca"]), after);
    lab.wait("all tasks run", || lab.running(1, "web").len() == 3);
    let now = lab.docker(1, &["service", "ps", "--quiet", "web"]);
    let surviving = tasks.lines().filter(|task| now.contains(*task)).count();
    assert!(surviving >= 2, "only the node without power lost its task: {now}");
}

#[tier::wide]
fn a_locked_manager_waits_for_its_key_and_its_containers_keep_running() {
    let lab = Lab::with_whoami(1);
    let create = ["service", "create", "--quiet", "--name", "web", "whoami"];
    lab.docker(1, &create);
    let output_text = lab.docker(1, &["swarm", "update", "--autolock=true"]);
    let key =
        output_text.split_whitespace().find(|text| text.starts_with("SWMKEY-1-")).expect("a key");
    assert_eq!(lab.docker(1, &["swarm", "unlock-key", "--quiet"]).trim(), key);
    let lock = lab.directory().join("1/data/consensus/lock");
    lab.wait("the log is locked", || lock.exists());
    let first = std::fs::read(&lock).expect("a lock");
    lab.wait("the node leads again", || lab.leader(1) == Some(1));
    let rotated = lab.docker(1, &["swarm", "unlock-key", "--rotate", "--quiet"]);
    assert_ne!(rotated.trim(), key);
    // A user who gets the new key discards the previous one.
    assert_ne!(std::fs::read(&lock).expect("a lock"), first, "the new key applies at once");
    let containers = lab.container_processes(1);
    assert_eq!(containers.len(), 1);

    lab.crash(1);
    lab.wait("the node responds", || lab.get(1, "/info").is_some());
    assert_eq!(state(&lab, 1), "locked");
    let refused = lab.try_docker(1, &["node", "ls"]);
    let expected = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
                 \"docker swarm unlock\" to unlock it.";
    assert!(all_output(&refused).contains(expected), "{}", all_output(&refused));
    let refused = all_output(&unlock(&lab, 1, key));
    assert!(refused.contains("swarm could not be unlocked: invalid key provided"), "{refused}");
    assert_eq!(lab.container_processes(1), containers);
    let opened = unlock(&lab, 1, rotated.trim());
    assert!(opened.status.success(), "{}", all_output(&opened));
    lab.wait_until_ready();
    assert_eq!(lab.running(1, "web"), [1]);
    assert_eq!(lab.container_processes(1), containers, "the containers are unchanged");

    lab.docker(1, &["swarm", "update", "--autolock=false"]);
    lab.wait("the log is unlocked", || !lock.exists());
    lab.wait("the node leads again", || lab.leader(1) == Some(1));
    lab.crash(1);
    lab.wait_until_ready();
    assert_eq!(state(&lab, 1), "active");
}

#[tier::wide]
fn a_removed_node_cannot_change_the_cluster_and_the_keys_it_held_are_rotated() {
    let lab = Lab::with_whoami(4);
    let nodes = lab.docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
    let worker = nodes.lines().find_map(|it| it.strip_suffix(' ')).expect("three of four vote");
    let worker: u8 = worker.trim_start_matches("board").parse().expect("a number");
    // Pick a follower: as a manager, it holds all of the cluster's secrets.
    let is_follower = |it: &u8| *it != worker && *it != 1 && lab.leader(1) != Some(*it);
    let removed = (1..=4).find(is_follower).expect("a follower");
    let name = format!("board{removed}");
    lab.docker(1, &["node", "update", "--role", "worker", &name]);
    lab.wait("the node is no longer a voter", || {
        let nodes = lab.docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
        nodes.lines().any(|line| line == format!("{name} "))
    });
    lab.docker(1, &["node", "rm", "--force", &name]);
    let create = |node: u8, name: &str| {
        let create = ["service", "create", "--quiet", "--detach", "--name", name, "whoami"];
        lab.try_docker(node, &create)
    };
    for attempt in 0..3 {
        let refused = create(removed, &format!("stolen-{attempt}"));
        assert!(!refused.status.success(), "{}", all_output(&refused));
    }

    let key = lab.bramble(&["cluster", "key", "--rotate"]);
    assert_eq!(key.trim().len(), 64, "{key}");
    let is_rotated =
        || lab.get(1, "/swarm").is_some_and(|it| it["RootRotationInProgress"] == false);
    lab.wait("every node has a certificate from the new CA", is_rotated);
    for node in (1..=4).filter(|node| *node != removed) {
        let created = create(node, &format!("own-{node}"));
        assert!(created.status.success(), "{}", all_output(&created));
    }
    let services = lab.docker(worker, &["service", "ls", "--format", "{{.Name}}"]);
    assert_eq!(services.lines().filter(|name| name.starts_with("own")).count(), 3, "{services}");
    assert!(!services.contains("stolen"), "{services}");
}
