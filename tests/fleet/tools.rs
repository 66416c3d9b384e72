//! Third-party Swarm tools get the same responses as from Docker: `tests/tools`.

use std::{fs, path::Path, process::Command};

use crate::{lab::all_output, network_faults::with_busybox};

#[tier::wide]
fn traefik_the_visualizer_and_portainer_find_every_field_that_docker_gives_them() {
    let (lab, directory) = (with_busybox(1), Path::new(env!("CARGO_MANIFEST_DIR")).join("tools"));
    // An image with a creation time.
    lab.docker(1, &["create", "--name", "made", "busybox"]);
    lab.docker(1, &["commit", "made", "busybox"]);
    lab.docker(1, &["rm", "made"]);
    let stack = directory.join("stack.yml");
    lab.docker(1, &["stack", "deploy", "--detach", "-c", stack.to_str().expect("a path"), "shop"]);
    lab.wait("the service runs", || lab.running(1, "shop_web") == [1]);
    let replayed =
        Command::new("python3").arg(directory.join("replay.py")).arg(lab.socket(1)).output();
    let replayed = replayed.expect("python3 starts");
    let ours = all_output(&replayed);
    assert!(replayed.status.success(), "{ours}");
    let [theirs, absent] = ["docker.txt", "absent.txt"]
        .map(|name| fs::read_to_string(directory.join(name)).expect(name));
    let mut missing: Vec<&str> =
        theirs.lines().filter(|line| !ours.lines().any(|it| it == *line)).collect();
    for field in absent.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let excused = missing.extract_if(.., |line| line.starts_with(field)).count();
        assert!(excused > 0, "`{field}` is present: remove it from absent.txt");
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
