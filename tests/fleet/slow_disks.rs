//! Clusters whose Raft logs flush slowly.

use std::{
    fs,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use bramble_tests::figures;
use serde_json::json;

use crate::{http::request, lab::Lab};

/// Delays each flush of one node's Raft log until it is dropped.
struct SlowLog(Child);

impl SlowLog {
    fn on(lab: &Lab, node: u8, delay: Duration) -> Self {
        let mut writer = None;
        lab.wait("the node has a Raft log", || {
            writer = log_writer(lab, node);
            writer.is_some()
        });
        let writer = writer.expect("a thread");
        let inject = format!("inject=fdatasync:delay_enter={}", delay.as_micros());
        let mut strace = Command::new("strace");
        strace.args(["-e", "trace=fdatasync", "-e", &inject, "-p", &writer]).stderr(Stdio::null());
        let slow = Self(strace.spawn().expect("strace is installed (tests/run installs it)"));
        let tracer = format!("TracerPid:\t{}\n", slow.0.id());
        lab.wait("strace is attached", || {
            fs::read_to_string(format!("/proc/{writer}/status"))
                .is_ok_and(|it| it.contains(&tracer))
        });
        slow
    }
}

impl Drop for SlowLog {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// The ID of the thread that writes a node's Raft log.
fn log_writer(lab: &Lab, node: u8) -> Option<String> {
    let threads = fs::read_dir(format!("/proc/{}/task", lab.daemon(node)?)).ok()?;
    let writer = threads.flatten().find(|thread| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "raft-log\n")
    });
    writer?.file_name().into_string().ok()
}

/// Waits for three reachable managers and returns the leader and its followers.
fn roles(lab: &Lab) -> (u8, [u8; 2]) {
    lab.wait_until_ready();
    lab.wait("three managers are reachable", || {
        let nodes = lab.get(1, "/nodes").unwrap_or_default();
        let nodes = nodes.as_array().into_iter().flatten();
        nodes.filter(|node| node["ManagerStatus"]["Reachability"] == "reachable").count() == 3
    });
    let leader = lab.leader(1).expect("a leader");
    (leader, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// Creates a config with a single request, which must succeed.
fn write(lab: &Lab, node: u8, name: &str) {
    let (config, timeout) = (json!({"Name": name, "Data": "eA=="}), Duration::from_secs(60));
    let response = request(&lab.socket(node), "POST", "/configs/create", Some(&config), timeout);
    assert!(response.as_ref().is_some_and(|it| it.status == 201), "{name}: {response:?}");
}

/// Disconnects the leader and returns the time until a write at `follower` has succeeded.
fn fail_over(lab: &Lab, leader: u8, follower: u8, name: &str) -> Duration {
    let lost = lab.get(leader, "/bramble/board").expect("the node responds")["node"].clone();
    let started = Instant::now();
    lab.cut(leader);
    // A write that is forwarded to the lost leader has an unknown outcome.
    lab.wait("the follower notices the loss", || {
        let own = lab.get(follower, "/bramble/board").expect("the node responds");
        own["consensus"]["leader"] != lost
    });
    write(lab, follower, name);
    started.elapsed()
}

fn has_warning(lab: &Lab, node: u8) -> bool {
    let node = lab.get(node, "/bramble/board").expect("the node responds");
    node["problems"].to_string().contains("the data disk is slow")
}

#[tier::wide]
fn one_second_flushes_raise_a_warning_and_fail_no_write() {
    let lab = Lab::up(3);
    let (leader, followers) = roles(&lab);
    let delay = Duration::from_secs(1);
    let slow_followers = followers.map(|node| SlowLog::on(&lab, node, delay));
    for node in 1..=3 {
        let started = Instant::now();
        write(&lab, node, &format!("slow-followers-{node}"));
        assert!(started.elapsed() >= delay, "the write was acknowledged before a quorum's flush");
    }
    assert_eq!(lab.leader(leader), Some(leader));
    lab.wait("the followers warn", || followers.iter().all(|node| has_warning(&lab, *node)));

    let slow_leader = SlowLog::on(&lab, leader, delay);
    write(&lab, leader, "all-slow");
    fail_over(&lab, leader, followers[0], "after-failover");
    lab.heal(leader);
    lab.wait_until_ready();

    drop((slow_followers, slow_leader));
    write(&lab, leader, "fast");
    lab.wait("the warnings clear", || (1..=3).all(|node| !has_warning(&lab, node)));
    assert_eq!(lab.docker(leader, &["config", "ls", "--quiet"]).lines().count(), 6);
}

#[tier::wide]
fn the_first_write_after_losing_the_leader_succeeds_with_half_second_flushes() {
    let lab = Lab::up(3);
    roles(&lab);
    let _slow = [1, 2, 3].map(|node| SlowLog::on(&lab, node, Duration::from_millis(500)));
    let mut worst = Duration::ZERO;
    for run in 0..figures::rounds(10) {
        let (leader, [follower, _]) = roles(&lab);
        write(&lab, follower, &format!("before-{run}"));
        let elapsed = fail_over(&lab, leader, follower, &format!("after-{run}"));
        println!("run {run}: first write after {elapsed:.2?}");
        worst = worst.max(elapsed);
        lab.heal(leader);
    }
    figures::record("failover-slow-disks", worst.as_secs_f64(), "s");
}
