//! Runs the commands that problems print.

use std::collections::BTreeSet;

use bramble_planner::problems::ProblemKind;
use serde_json::Value;

use super::{
    remedies::{apply, await_problem, first_change, is_change, show},
    warnings,
};
use crate::{adopted_disks::plug_in, computer::ip, project::Project};

/// The kinds whose commands the tests in this file run.
const OF_SERVICES: &[&str] =
    &["degraded", "update_paused", "task_failed", "restarts_exhausted", "crash_loop"];
const OF_LOSSES: &[&str] = &["node_down", "volume_unavailable", "newer_data", "no_quorum"];
const OF_SETTINGS: &[&str] = &[
    "floating_ip_taken",
    "update_window_idle",
    "disk_without_node",
    "data_at_risk",
    "backup_target_failed",
];
/// The tests that run the commands of the remaining kinds, each of which they name.
const OTHER_TESTS: [&str; 5] = [
    include_str!("../adopted_disks.rs"),
    include_str!("commands.rs"),
    include_str!("settings.rs"),
    include_str!("new_router.rs"),
    include_str!("retirement.rs"),
];

#[tier::core]
fn every_kind_of_problem_has_a_test_of_its_commands() {
    let mut covered = BTreeSet::from_iter([OF_SERVICES, OF_LOSSES, OF_SETTINGS].concat());
    covered.extend(warnings::all().iter().map(|problem| problem.kind.name()));
    // Only emulated boards have DRBD.
    let replication = include_str!("../../appliance/replication/operations/damage.rs");
    covered.extend(replication.contains("why {VOLUME}").then_some("volume_degraded"));
    let mut missing = Vec::from_iter(ProblemKind::ALL.iter().map(|kind| kind.name()));
    missing.retain(|kind| {
        let call = format!(", \"{kind}\")");
        !covered.contains(kind) && !OTHER_TESTS.iter().any(|source| source.contains(&call))
    });
    assert_eq!(missing, [""; 0]);
}

#[tier::wide]
fn the_commands_for_failing_services_work() {
    let project = Project::new(2);
    let exits = "busybox sh -c 'echo broken; test -e /data/fixed && exec sleep 1d; exit 3'";
    for options in [
        "looping --restart-delay 100ms",
        "spent --restart-delay 100ms --restart-max-attempts 1",
        "once --restart-condition none",
    ] {
        let create = "bramble service create -d --constraint node.hostname==board1 --name";
        let name = options.split(' ').next().unwrap();
        project.run(&format!("{create} {options} --mount src={name},dst=/data {exits}"));
    }
    project.run("bramble service create --name web --replicas 2 busybox");
    project.run("bramble service update -d --entrypoint /missing --restart-condition any web");
    project.run(
        "bramble service create --name db --mount src=db,dst=/db \
         --constraint node.hostname==board2 busybox",
    );
    project.run("bramble node update --availability drain board2");
    for kind in OF_SERVICES {
        let problem = await_problem(&project, kind);
        let shown = read(&project, &problem);
        let name = problem["subject"]["name"].as_str().unwrap();
        if ["looping", "spent", "once"].contains(&name) {
            assert!(shown.contains("broken"), "{shown}");
            project.run(&format!("bramble volume files mkdir {name}:fixed"));
        }
        if *kind != "crash_loop" {
            apply(&project, &problem, first_change(&problem).unwrap());
        }
    }
    project.await_output("bramble problems", "No problems.");
}

#[tier::wide]
fn the_commands_for_a_lost_node_work() {
    let mut project = Project::new(3);
    project.write(
        "compose.yml",
        "{services: {db: {image: busybox, volumes: ['rows:/rows']}}, volumes: {rows: {}}}",
    );
    project.run("bramble volume create --node board3 shop_rows");
    project.run("bramble stack deploy -c compose.yml shop");
    project.run("bramble exec shop_db sh -c 'echo saved > /rows/file'");
    project.run("bramble stack protect shop --no-replication --to board1/backups: --yes");
    project.run("bramble exec shop_db sh -c 'echo newer > /rows/file'");
    let [down, unavailable, newer, no_quorum] = OF_LOSSES.try_into().unwrap();

    project.lab.kill(3);
    project.await_output("bramble problems", "bramble volume backups shop_rows");
    assert!(read(&project, &await_problem(&project, down)).contains("board1"));
    project.run("bramble volume restore --latest --stack shop");
    project.lab.start(3);
    let problem = await_problem(&project, newer);
    let [switch, _] = commands(&problem).try_into().unwrap();
    apply(&project, &problem, 1);
    project.await_output("bramble exec shop_db cat /rows/file", "saved");
    project.run(&switch);
    project.await_output("bramble exec shop_db cat /rows/file", "newer");

    project.lab.wipe(3);
    project.await_output("docker node ls", "Down");
    project.await_output("docker node rm --force board3", "board3\n");
    assert!(read(&project, &await_problem(&project, unavailable)).contains("shop_rows"));

    let leader = project.lab.leader(1).unwrap();
    project.await_output("docker node ls --filter role=manager --quiet | wc -l", "1");
    project.lab.kill(leader);
    project.node = 3 - leader;
    assert!(read(&project, &await_problem(&project, no_quorum)).contains("board"));
}

#[tier::wide]
fn the_commands_for_settings_without_effect_work() {
    let project = Project::new(3);
    let [taken, idle, without_node, at_risk, target_failed] = OF_SETTINGS.try_into().unwrap();
    project.run("bramble cluster update --floating-ip 10.67.0.77");
    let network = project.lab.network(3);
    ip(&network, &["address", "flush", "dev", "eth0"]);
    ip(&network, &["address", "add", "10.67.0.77/24", "dev", "eth0"]);
    apply(&project, &await_problem(&project, taken), 0);

    let deploy = |image: &str| {
        project.write("compose.yml", &format!("services: {{web: {{image: '{image}'}}}}"));
        project.run("bramble stack deploy -c compose.yml site");
    };
    deploy("busybox");
    project.run("bramble stack auto-update site --window 02:00-05:00");
    deploy(&format!("busybox@{}", project.run("docker image inspect -f {{.Id}} busybox")));
    let problem = await_problem(&project, idle);
    read(&project, &problem);
    apply(&project, &problem, 0);

    project.run("bramble exec site_web sh -c 'mkdir /photos && echo cat > /photos/cat.jpg'");
    let problem = await_problem(&project, "unmounted_data");
    read(&project, &problem);
    project.await_output("bramble problems | grep -c 'outside its mounts'", "0");

    for name in ["old", "new"] {
        let service = "{image: busybox, volumes: ['rows:/rows']}";
        let file = format!("{{services: {{{name}: {service}}}, volumes: {{rows: {{}}}}}}");
        project.write("docker.yml", &file);
        project.run("docker stack deploy --detach=true -c docker.yml twice");
    }
    assert!(read(&project, &await_problem(&project, at_risk)).contains("twice_"));
    project.run("docker stack rm twice");

    for name in ["first", "second"] {
        project.run(&format!(
            "bramble service create --name {name} --mount src={name},dst=/data \
             --constraint node.hostname==board1 -l bramble.backup=@daily \
             -l bramble.backup.to=/proc/absent busybox"
        ));
        project.refused(&format!("bramble volume backup {name} --now"), "/proc/absent");
    }
    assert!(read(&project, &await_problem(&project, target_failed)).contains("first"));

    project.run("mkfs.ext4 -q spare 64m");
    let (device, _open) = plug_in(&project, "spare");
    project.run(&format!("bramble disk adopt spare board3 {device}"));
    project.lab.kill(3);
    project.await_output("docker node ls", "Down");
    project.await_output("docker node rm --force board3", "board3\n");
    apply(&project, &await_problem(&project, without_node), 0);
}

fn commands(problem: &Value) -> Vec<String> {
    let remedies = problem["remedies"].as_array().unwrap().iter();
    remedies.map(|remedy| remedy["command"].as_str().unwrap().to_owned()).collect()
}

/// Runs the remedies that only show something, and returns what they print.
fn read(project: &Project, problem: &Value) -> String {
    let remedies = problem["remedies"].as_array().unwrap().iter();
    let reading = remedies.zip(commands(problem)).filter(|(remedy, _)| !is_change(remedy));
    reading.map(|(_, command)| show(project, &command)).collect()
}
