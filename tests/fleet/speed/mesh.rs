//! Routing latency for a new task, and published port performance compared with Docker.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
    sync::mpsc,
    thread::{sleep, spawn},
    time::Duration,
};

use bramble_tests::figures;
use jiff::Timestamp;

use crate::{
    computer::Computer,
    dockerd::Dockerd,
    lab::Lab,
    network_costs::{listen_in, measure},
    network_faults::with_busybox,
};

const SERVICES: usize = 50;

#[tier::release]
fn among_two_hundred_tasks_a_new_one_promptly_updates_its_own_elements_on_every_node() {
    let lab = with_busybox(5);
    lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
    for number in 0..SERVICES {
        let (name, port) = (format!("web{number}x"), format!("{}:80", 8_000 + number));
        let create = ["service", "create", "--detach", "--replicas", "4", "--network", "back"];
        let rest = ["--name", &name, "--publish", &port, "busybox", "sleep", "9999"];
        lab.docker(1, &[&create[..], &rest].concat());
        lab.wait("the tasks run", || lab.running(1, &name).len() == 4);
    }
    let (sender, receiver) = mpsc::channel();
    let monitors = [1, 2, 3, 4, 5].map(|node| {
        let monitor = lab.on_node(node, "nft").arg("monitor").stdout(Stdio::piped()).spawn();
        let (mut monitor, sender) = (monitor.expect("nft starts"), sender.clone());
        let lines = BufReader::new(monitor.stdout.take().expect("a pipe")).lines();
        spawn(move || {
            lines.map_while(Result::ok).try_for_each(|it| sender.send((node, Timestamp::now(), it)))
        });
        monitor
    });
    sleep(Duration::from_secs(3));
    let mut times = Vec::new();
    for number in (0..SERVICES).cycle().take(figures::rounds(100)) {
        receiver.try_iter().for_each(drop);
        let (started, ip) = replace_a_task(&lab, &format!("web{number}x"));
        let changes: Vec<_> =
            receiver.try_iter().filter(|(_, _, line)| !line.starts_with('#')).collect();
        let service_port = format!(" tcp-{} ", 8_000 + number);
        for (_, _, line) in &changes {
            assert!(
                line.contains(" element ")
                    && line.contains(" tcp-") == line.contains(&service_port),
                "{line}"
            );
        }
        let on_node = |node| {
            let updates = changes.iter().filter(move |(source, _, line)| {
                *source == node && line.starts_with("add") && line.contains(" service-")
            });
            assert_eq!(updates.clone().count(), 30, "15 buckets are reassigned and then restored");
            updates
                .rev()
                .find(|(_, _, line)| line.contains(&format!(" {ip} ")))
                .expect("a rule for the task")
                .1
        };
        let last = (1..=5).map(on_node).max().expect("a node");
        times.push(last.duration_since(started).as_secs_f64() * 1e3);
    }
    for mut monitor in monitors {
        monitor.kill().and_then(|()| monitor.wait()).expect("wait for exit");
    }
    times.sort_by(f64::total_cmp);
    println!("the median is {:.1} ms", times[times.len() / 2]);
    let benchmark = "mesh-propagation";
    figures::record(benchmark, times[(times.len() * 99).div_ceil(100) - 1], "ms");
}

/// Kills a task, and returns the start time and address of its replacement.
fn replace_a_task(lab: &Lab, service: &str) -> (Timestamp, String) {
    let first = || {
        let ps = [
            "service",
            "ps",
            "--no-trunc",
            "--filter",
            "desired-state=running",
            "--format",
            "{{.Name}}.{{.ID}}",
            service,
        ];
        lab.docker(1, &ps).lines().next().expect("a task").to_owned()
    };
    lab.docker(1, &["kill", &first()]);
    // Polling would distort the measurement.
    sleep(Duration::from_millis(600));
    let container =
        lab.get(1, &format!("/containers/{}/json", first())).expect("a replacement task");
    let text = |path| container.pointer(path).and_then(|it| it.as_str()).expect(path);
    (
        text("/State/StartedAt").parse().expect("a time"),
        text("/NetworkSettings/Networks/back/IPAddress").to_owned(),
    )
}

#[tier::release]
fn a_published_port_handles_more_connections_with_less_cpu_than_dockers() {
    let lab = with_busybox(2);
    let computer = Computer::attach(&lab);
    let dockerd = Dockerd::on(&computer);
    let archive = lab.directory().join("saved.tar");
    let archive = archive.to_str().expect("a path");
    lab.docker(1, &["save", "--output", archive, "busybox"]);
    dockerd.docker(&["load", "--input", archive]);
    let what = ["--detach", "--name", "web", "-p", "8080:9000", "busybox", "sleep", "9999"];
    dockerd.docker(&[&["run"][..], &what].concat());
    lab.docker(
        1,
        &[&["service", "create", "--constraint", "node.hostname==board2"][..], &what].concat(),
    );
    lab.wait("the task runs", || lab.running(1, "web") == [2]);
    sleep(Duration::from_secs(1));
    let theirs = dockerd.docker(&["inspect", "--format", "{{.State.Pid}}", "web"]);
    let servers =
        [lab.container_processes(2)[0], theirs.trim().parse().expect("a process")].map(listen_in);
    for (path, endpoints) in [
        ("iptables", [(lab.network(1), [10, 67, 0, 2]), (lab.network(1), [10, 67, 0, 200])]),
        ("proxy", [(lab.network(2), [127, 0, 0, 1]), (computer.network.clone(), [127, 0, 0, 1])]),
    ] {
        let [ours, theirs] = measure(
            [0, 1]
                .map(|it| (endpoints[it].0.clone(), (endpoints[it].1, 8080).into(), &servers[it])),
        );
        println!("ours {ours:.1?}, by {path} {theirs:.1?}");
        let record = |what, ratio| {
            figures::record(&format!("port-{what}-{path}"), ratio, "times");
        };
        record("connect", ours.connection / theirs.connection);
        record("cpu", ours.chunk / theirs.chunk);
    }
    dockerd.docker(&["rm", "--force", "web"]);
}
