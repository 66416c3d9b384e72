//! Two nodes: manual recovery from the standby, and automatic failover with a witness.

use std::{
    fs::{self, File},
    os::unix::fs::chown,
    process::{Child, Command},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    computer::Computer,
    lab::{Lab, all_output, binary},
    project::Project,
};

const NOBODY: u32 = 65534;
const FORCE: &str = "docker swarm init --force-new-cluster";

/// A witness that runs as `nobody` on a computer beside the lab.
struct Witness {
    computer: Computer,
    home: TempDir,
    token: String,
    manager: String,
    process: Option<Child>,
}

impl Witness {
    fn new(project: &Project) -> Self {
        let home = TempDir::new().unwrap();
        chown(home.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        let token = project.run("docker swarm join-token -q manager");
        let manager = format!("10.67.0.{}", leader(&project.lab, 1));
        Self { computer: Computer::attach(&project.lab), home, token, manager, process: None }
    }

    /// Completes a `setpriv` command.
    fn command(&self, mut setpriv: Command) -> Command {
        setpriv.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
        setpriv.arg("--clear-groups").arg(binary()).current_dir(&self.home);
        setpriv.args("witness --data-dir data --listen 0.0.0.0:7999 --hostname nas".split(' '));
        setpriv.args(["--join", &self.manager]);
        setpriv.env("BRAMBLE_JOIN_TOKEN", &self.token);
        setpriv
    }

    fn start(&mut self) {
        let log = File::create(self.home.path().join("log")).unwrap();
        self.process =
            Some(self.command(self.computer.command("setpriv")).stderr(log).spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    /// Runs it under a `timeout` command, and expects it to fail with a message.
    #[track_caller]
    fn refused(&self, mut timeout: Command, arguments: &[&str], message: &str) {
        timeout.args(["30", "setpriv"]);
        let output = self.command(timeout).args(arguments).output().unwrap();
        let text = all_output(&output);
        assert!(!output.status.success() && text.contains(message), "{text}");
        assert!(!text.contains(&self.token));
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.kill();
        eprintln!("-- witness\n{}", self.log());
    }
}

fn leader(lab: &Lab, asked: u8) -> u8 {
    let mut leader = None;
    lab.wait("a node leads", || {
        leader = lab.leader(asked);
        leader.is_some()
    });
    leader.unwrap()
}

fn await_three_voters(lab: &Lab) {
    let votes = |node: &&Value| {
        node["Status"]["State"] == "ready" && node["ManagerStatus"]["Reachability"] == "reachable"
    };
    lab.wait("both nodes and the witness vote", || {
        (1..=2).all(|node| {
            let nodes = lab.get(node, "/nodes").unwrap_or_default();
            nodes.as_array().into_iter().flatten().filter(votes).count() == 3
        })
    });
    // The second step of a voter change precedes this write.
    lab.wait("a write commits", || {
        lab.try_docker(1, &["node", "update", "--label-add", "a=b", "board1"]).status.success()
    });
}

/// Starts `web` with a replica on each node, so that both have its image.
fn deploy(project: &Project) {
    project.run("docker service create -d --name web --replicas 2 busybox");
    project.lab.wait("both nodes run the service", || {
        let running = project.lab.running(project.node, "web");
        running.contains(&1) && running.contains(&2)
    });
}

fn await_takeover(project: &mut Project, survivor: u8) {
    project.node = survivor;
    let lab = &project.lab;
    let elapsed = lab.wait("the survivor leads and runs all tasks", || {
        lab.leader(survivor) == Some(survivor) && lab.running(survivor, "web") == [survivor; 2]
    });
    eprintln!("node {survivor} took over after {elapsed:?}");
}

#[tier::wide]
fn the_second_node_recovers_after_a_reboot_and_the_first_rejoins() {
    let mut project = Project::new(2);
    let first = leader(&project.lab, 1);
    let second = 3 - first;
    project.run("echo x | docker secret create kept -");
    deploy(&project);
    let rehearse = |node| format!("bramble rehearse --lose board{node}");
    project.await_output(&rehearse(first), &format!("`{FORCE}` on board{second}"));
    project.lab.kill(second);
    project.node = first;
    project.run(FORCE);
    project.lab.kill(first);
    project.lab.start(second);
    project.node = second;
    project.await_output("docker node ls", FORCE);
    project.run(FORCE);
    await_takeover(&mut project, second);
    project.run("docker secret inspect kept && echo x | docker secret create later -");

    project.lab.start(first);
    project.await_output(&rehearse(second), &format!("`{FORCE}` on board{first}"));
    project.node = first;
    project.await_output("docker secret ls", "later");
    project.refused(FORCE, "still has a leader");
    project.run(&format!(
        "docker service create -d --name back --constraint node.hostname==board{first} busybox"
    ));
    project.lab.wait("it takes tasks", || project.lab.running(first, "back") == [first]);
}

#[tier::wide]
fn the_standby_waits_for_a_manager_that_is_briefly_busy() {
    let mut project = Project::new(2);
    let manager = leader(&project.lab, 1);
    project.node = 3 - manager;
    project.await_output(
        &format!("bramble rehearse --lose board{manager}"),
        &format!("`{FORCE}` on board{}", project.node),
    );
    let daemon = project.lab.daemon(manager).unwrap();
    project.run(&format!(
        "kill -STOP {daemon}; (sleep 2; kill -CONT {daemon}) & echo x | docker secret create late -"
    ));
    project.run("docker secret inspect late");
}

#[tier::core]
fn a_witness_lets_either_node_take_over() {
    let mut project = Project::new(2);
    let mut witness = Witness::new(&project);
    witness.start();
    await_three_voters(&project.lab);
    deploy(&project);
    let first = leader(&project.lab, 1);
    let second = 3 - first;
    project.lab.kill(first);
    await_takeover(&mut project, second);

    // The first node lags, so only the witness can win the next election.
    project.run("echo x | docker secret create missed -");
    project.lab.kill(second);
    project.lab.start(first);
    await_takeover(&mut project, first);
    project.run("docker secret inspect missed");
    assert!(witness.log().contains("handing over to a node"));
    project.lab.start(second);
    await_three_voters(&project.lab);

    // The leader's packets still leave, but none reach it.
    let isolated = leader(&project.lab, 1);
    for mut ip in [witness.computer.command("ip"), project.lab.on_node(3 - isolated, "ip")] {
        let line =
            format!("neighbour replace 10.67.0.{isolated} lladdr 02:00:00:00:99:99 dev eth0");
        assert!(ip.args(line.split(' ')).status().unwrap().success());
    }
    await_takeover(&mut project, 3 - isolated);
    project.run("echo x | docker secret create majority -");
    project.node = isolated;
    assert!(!project.shell("echo x | docker secret create minority -").status.success());
}

#[tier::wide]
fn a_witness_only_votes_and_can_be_wiped_and_removed() {
    let project = Project::new(2);
    let (lab, mut witness) = (&project.lab, Witness::new(&project));
    let outside = || witness.computer.command("timeout");
    let worker = project.run("docker swarm join-token -q worker");
    witness.refused(outside(), &["--token", &worker], "needs the manager token");
    witness.refused(outside(), &["--token", "x"], "invalid join token");
    witness.refused(outside(), &["--advertise", "10.67.0.2:7999"], "belongs to node board2");
    for node in 1..=2 {
        witness.refused(lab.on_node(node, "timeout"), &[], "must run outside the cluster");
    }
    witness.start();
    await_three_voters(lab);
    witness.refused(witness.computer.command("timeout"), &[], "another witness");

    project.run("bramble node ls | grep 'nas .*Witness .*10.67.0.200'");
    project.run("docker service create -d --name all --mode global busybox");
    project.run("docker service create -d --name db --mount src=data,dst=/data busybox");
    project.await_output("docker service ls --format '{{.Replicas}}' | sort | xargs", "1/1 2/2");
    project.refused("docker node update --availability active nas", "cannot run tasks");
    project.refused("bramble node logs nas", "is a witness");
    assert!(!project.run("bramble os status && bramble volume ls 2>&1").contains(" nas "));

    let doctor = all_output(&project.shell("bramble doctor"));
    assert!(doctor.contains("2 of 2 nodes") && !doctor.contains("node nas"), "{doctor}");

    let old = project.run("docker node inspect --format '{{.ID}}' nas");
    witness.kill();
    project.await_output("docker node ls", "Down");
    fs::remove_dir_all(witness.home.path().join("data")).unwrap();
    witness.start();
    await_three_voters(lab);
    project.await_output(
        &format!("docker node inspect --format '{{{{.Spec.Role}}}}' {old}"),
        "worker",
    );
    project.run(&format!("docker node rm {old}"));

    project.run("docker node rm --force nas");
    lab.wait("the witness exits", || witness.log().contains("this witness was removed"));
    project.await_output("bramble rehearse --lose $(docker node ls -qf role=manager)", FORCE);
}
