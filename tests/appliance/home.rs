//! A LAN client discovers the cluster by name, signs in to the dashboard, uses the Docker CLI and
//! reaches a service through every node.

use std::collections::BTreeSet;

use crate::{
    busybox,
    command::all_output,
    computer::{ADDRESS, Computer},
    console::Console,
    machine::{API_READY, BOOT, Machine, Model},
    segment::Segment,
};

#[tier::deep]
fn a_lan_client_discovers_the_cluster_signs_in_and_uses_it() {
    let segment = Segment::new();
    let mut boards: Vec<Machine> =
        (1..=3).map(|number| Machine::parallel(&segment, number)).collect();
    let consoles: Vec<Console> = boards.iter_mut().map(Machine::start).collect();
    for console in &consoles {
        console.wait_for(API_READY, BOOT * 3);
    }
    let computer = Computer::new(&segment);
    let mut address = String::new();
    computer.wait("bramble.local has an address", || {
        let found = all_output(&computer.run("getent", &["ahostsv4", "bramble.local"]));
        address = found.split_whitespace().next().unwrap_or_default().to_owned();
        address.starts_with("10.77.0.")
    });

    computer.claim_and_log_in("https://bramble.local");

    let host = format!("tcp://{address}:2376");
    let docker = |arguments: &[&str]| computer.run("docker", &[&["-H", &host], arguments].concat());
    computer.wait("three nodes are Ready", || {
        let nodes = all_output(&docker(&["node", "ls", "--format", "{{.Status}}"]));
        nodes.lines().filter(|status| *status == "Ready").count() == 3
    });
    let image = computer.directory.join("busybox.tar");
    busybox::write_image(Model::Virt, &[], &image);
    let image = image.to_str().expect("a path");
    // Emulated nodes may change leader during the request.
    computer
        .wait("the image is loaded", || docker(&["load", "--quiet", "-i", image]).status.success());
    let script = "mkdir -p /tmp/cgi-bin; printf '#!/bin/sh\\necho; hostname; echo $REMOTE_ADDR\\n' \
                  > /tmp/cgi-bin/who; chmod +x /tmp/cgi-bin/who; exec httpd -f -p 0.0.0.0:80 -h /tmp";
    let create = ["service", "create", "--detach", "--quiet", "--name", "who", "--replicas", "3"];
    let rest = ["--publish", "8080:80", busybox::IMAGE, "sh", "-c", script];
    computer.wait("the service exists", || {
        docker(&[&create[..], &rest].concat());
        all_output(&docker(&["service", "ls", "--format", "{{.Name}}"])).trim() == "who"
    });
    for board in &boards {
        let url = format!("http://{}:8080/cgi-bin/who", board.address());
        computer.wait("all three tasks respond through each node and see the client", || {
            let responses = (0..12).map(|_| computer.browse(&url, &[]).1);
            let tasks: BTreeSet<String> = responses
                .filter_map(|text| {
                    let (task, client) = text.trim().split_once('\n')?;
                    (client == ADDRESS).then(|| task.to_owned())
                })
                .collect();
            tasks.len() == 3
        });
    }
}
