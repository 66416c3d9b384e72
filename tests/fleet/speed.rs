//! Docker CLI latency and the cost of long-lived streams. Only `tests/run bench` runs these long
//! tests.

mod backups;
mod card;
mod catalog;
mod changes;
mod containers;
mod files;
mod idle;
mod images;
mod import;
mod ingress;
mod mesh;
mod offsite;
mod prefetch;
mod socket;
mod stacks;
mod updates;
mod writes;

use std::{
    fmt::Write as _,
    fs,
    io::{Read, Write},
    os::unix::net::UnixStream,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use bramble_tests::figures::{self, median};

use crate::{
    computer::Computer, dockerd::Dockerd, footprint::resident, lab::Lab,
    network_faults::with_busybox,
};

const SERVICES: usize = 200;
const TASKS: usize = 1_000;
const FOLLOWERS: usize = 200;
/// The buffer size for a list response.
const RESPONSE_BYTES: usize = 1 << 20;
const MIB: f64 = 1_048_576.0;

/// Runs the client and returns how long it took.
fn timed(host: &str, arguments: &[&str]) -> Duration {
    let mut client = Command::new("docker");
    client.env("DOCKER_HOST", host).args(arguments).stdout(Stdio::null());
    let started = Instant::now();
    let status = client.status().expect("a docker client");
    let elapsed = started.elapsed();
    assert!(status.success(), "docker {arguments:?} at {host}");
    elapsed
}

#[tier::release]
fn programs_run_in_half_of_the_time_that_dockerd_takes() {
    let (lab, dockerd) = (with_busybox(1), Dockerd::start());
    let hosts = [lab.docker_host(1), dockerd.host()];
    let archive = lab.directory().join("saved.tar");
    let archive = archive.to_str().expect("a path");
    timed(&hosts[0], &["save", "--output", archive, "busybox"]);
    timed(&hosts[1], &["load", "--quiet", "--input", archive]);
    let run = ["run", "--network", "none"];
    for host in &hosts {
        timed(
            host,
            &[&run[..], &["--detach", "--name", "here", "busybox", "sleep", "9999"]].concat(),
        );
    }
    let exec = ["exec", "here", "busybox", "true"];
    let once = [&run[..], &["--rm", "busybox", "busybox", "true"]].concat();
    for (benchmark, arguments) in [("exec", &exec[..]), ("run", &once[..])] {
        let mut times = [Vec::new(), Vec::new()];
        // Alternate, so that background load affects both equally.
        for _ in 0..figures::rounds(50) {
            for (host, times) in hosts.iter().zip(&mut times) {
                times.push(timed(host, arguments));
            }
        }
        let [ours, theirs] = times.map(median);
        println!("{benchmark}: {:.1} ms and {:.1} ms", ours * 1e3, theirs * 1e3);
        figures::record(benchmark, ours / theirs, "times");
    }
    timed(&hosts[1], &["rm", "--force", "here"]);
}

/// Sends a request and returns the connection.
fn request(lab: &Lab, node: u8, path: &str) -> UnixStream {
    let mut stream = UnixStream::connect(lab.socket(node)).expect("the node responds");
    let request = format!("GET {path} HTTP/1.1\r\nHost: board\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the node listens");
    stream
}

#[tier::release]
fn two_hundred_services_are_listed_within_milliseconds() {
    let lab = Lab::with_whoami(3);
    let mut stack = "services:\n".to_owned();
    for number in 0..SERVICES {
        // The tasks stay pending, which does not change the listing.
        let deploy = "{replicas: 5, placement: {constraints: [node.hostname == elsewhere]}}";
        let service = format!("  web{number}: {{image: whoami, deploy: {deploy}}}\n");
        stack.write_str(&service).expect("an in-memory write");
    }
    let file = lab.directory().join("stack.yml");
    fs::write(&file, stack).expect("write the file");
    let file = file.to_str().expect("a path");
    lab.docker(1, &["stack", "deploy", "--detach", "--compose-file", file, "many"]);
    lab.wait("all tasks are planned", || {
        lab.get(1, "/tasks").is_some_and(|tasks| tasks.as_array().map_or(0, Vec::len) == TASKS)
    });
    let leader = lab.leader(1).expect("a leader");
    let other = (1..=lab.nodes).find(|node| *node != leader).expect("another node");
    for (benchmark, node) in [("list-leader", leader), ("list-follower", other)] {
        let mut response = vec![0; RESPONSE_BYTES];
        let mut times = Vec::new();
        for _ in 0..figures::rounds(50) {
            let started = Instant::now();
            let mut stream = request(&lab, node, "/v1.41/services?status=true");
            let mut length = 0;
            while let Ok(count @ 1..) = stream.read(&mut response[length..]) {
                length += count;
            }
            times.push(started.elapsed());
        }
        let count = String::from_utf8_lossy(&response).matches("\"DesiredTasks\":5").count();
        assert_eq!(count, SERVICES, "each service is in the response");
        figures::record(benchmark, median(times) * 1e3, "ms");
    }
}

#[tier::release]
fn two_hundred_log_followers_use_little_memory() {
    let lab = with_busybox(1);
    let command = ["busybox", "sh", "-c", "while true; do echo a line; sleep 1; done"];
    lab.docker(1, &[&["run", "--detach", "--name", "talker"], &command[..]].concat());
    let create = ["service", "create", "--quiet", "--name", "talkers", "--replicas", "2"];
    lab.docker(1, &[&create[..], &command[..]].concat());
    std::thread::sleep(Duration::from_secs(5));
    let before = resident(&lab, 1);
    let paths = ["/containers/talker/logs", "/services/talkers/logs"];
    let followers: Vec<UnixStream> = (0..FOLLOWERS)
        .map(|number| {
            let path = paths[number % paths.len()];
            request(&lab, 1, &format!("{path}?follow=1&stdout=1&stderr=1"))
        })
        .collect();
    for mut follower in &followers {
        let (mut received, mut buffer) = (Vec::new(), [0; 1_024]);
        while !received.windows(6).any(|window| window == b"a line") {
            let length = follower.read(&mut buffer).expect("the node responds");
            assert_ne!(length, 0, "unexpected end: {}", String::from_utf8_lossy(&received));
            received.extend_from_slice(&buffer[..length]);
        }
    }
    // Some clients stop reading.
    std::thread::sleep(Duration::from_secs(10));
    let growth = (resident(&lab, 1) - before) / MIB;
    figures::record("memory-log-followers", growth, "MiB");
}

/// A process's CPU time in hundredths of a second.
fn ticks(process: u32) -> f64 {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).expect("the process exists");
    text.split(' ').skip(13).take(2).map(|it| it.parse::<f64>().expect("a number")).sum()
}

#[tier::release]
fn twenty_open_dashboards_cost_a_node_little() {
    let lab = with_busybox(3);
    lab.docker(
        1,
        &["service", "create", "--quiet", "--replicas", "30", "busybox", "sleep", "9999"],
    );
    let (computer, leader) = (Computer::attach(&lab), lab.leader(1).expect("a leader"));
    computer.issue_credential(&lab, "phone", &[]);
    let token = fs::read_to_string(computer.bundle("phone").join("token")).expect("a token");
    let daemon = lab.daemon(leader).expect("a running daemon");
    let cost = || {
        let before = ticks(daemon);
        std::thread::sleep(Duration::from_secs(20));
        ((ticks(daemon) - before) / 20.0, resident(&lab, leader) / MIB)
    };
    let baseline = cost();
    let url = format!("https://10.67.0.{leader}:7443/api/bramble/live");
    let open = |number: u8| {
        let mut curl = lab.on_node(number % 3 + 1, "curl");
        curl.args([
            "--silent",
            "--insecure",
            "--max-time",
            "22",
            "--oauth2-bearer",
            token.trim(),
            &url,
        ]);
        curl.stdout(Stdio::piped()).spawn().expect("curl starts")
    };
    let dashboards: Vec<_> = (0..20).map(open).collect();
    let loaded = cost();
    for dashboard in dashboards {
        let output = dashboard.wait_with_output().expect("wait for exit").stdout;
        assert!(String::from_utf8_lossy(&output).lines().count() > 1, "each is kept up to date");
    }
    figures::record("cpu-dashboards", loaded.0 - baseline.0, "%");
    figures::record("memory-dashboards", loaded.1 - baseline.1, "MiB");
}
