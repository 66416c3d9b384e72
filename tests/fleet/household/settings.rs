//! Settings that have no effect.

use super::remedies::{apply, assert_names, await_problem};
use crate::{ingress::fixture::Home, project::Project};

#[tier::core]
fn backups_without_a_target_are_refused() {
    let project = Project::new(1);
    project.refused("bramble protection enable", "no other node can hold the backups");
    assert!(project.lab.get(1, "/bramble/protection").unwrap()["Default"].is_null());
}

#[tier::wide]
fn addresses_and_targets_that_cannot_work_get_a_refusal_or_advice_that_can() {
    let project = Project::new(2);
    for address in ["10.67.0.0", "10.67.0.255"] {
        project.refused(&format!("bramble cluster update --floating-ip {address}"), "broadcast");
    }
    let file = "services:
  web: {image: busybox, ports: ['10.67.0.9:8099:80']}
  client: {image: busybox, environment: [NAS=10.67.0.9]}";
    project.write("compose.yml", file);
    project.run("bramble stack deploy -c compose.yml site");
    assert_names(&await_problem(&project, "address_unheld"), &["also", "service site_client"]);

    project.run(
        "bramble service create --name db --mount src=rows,dst=/rows -l bramble.backup=@daily \
         -l bramble.backup.to=absent/backups: busybox",
    );
    project.refused("bramble volume backup rows --now", "absent");
    project.await_output("bramble problems", "Volume rows is not backed up");
    assert!(!project.run("bramble problems").contains("--now"));
    apply(&project, &await_problem(&project, "backup_no_target"), 0);
    project.await_output("bramble volume backup rows --now", "rows-");
}

#[tier::wide]
fn a_removed_node_leaves_no_target_or_address_silently_dead() {
    let project = Project::new(3);
    let file = "services:
  web:
    image: busybox
    command: httpd -f -h /tmp
    ports: ['10.67.0.3:8099:80']
    volumes: ['pages:/tmp']
    deploy: {placement: {constraints: [node.hostname==board1]}}
volumes: {pages: {}}";
    project.write("compose.yml", file);
    project.run("bramble stack deploy -c compose.yml site");
    project.run("bramble exec site_web sh -c 'echo page > /tmp/index.html'");
    project.run("bramble protection enable --to board3/backups:");
    project.lab.wait("the port answers", || project.reaches(2, "http://10.67.0.3:8099"));
    project.lab.kill(3);
    project.await_output("bramble problems", "Port 8099 of site_web is unreachable");
    project.await_output("docker node rm board3", "board3\n");

    let problem = await_problem(&project, "address_unheld");
    assert_names(&problem, &["10.67.0.3"]);
    let output = apply(&project, &problem, 0);
    let address = output.split("-> ").nth(1).unwrap().split_whitespace().next().unwrap();
    project.lab.wait("the port answers", || project.reaches(2, &format!("http://{address}:8099")));

    let problem = await_problem(&project, "backup_no_target");
    assert_names(&problem, &["board3/backups:"]);
    apply(&project, &problem, 0);
    project.await_output("bramble stack backup site", "board2");
}

#[tier::wide]
fn a_route_to_a_closed_port_is_a_problem() {
    let home = Home::new(2);
    home.create("photos", "-l bramble.ingress=photos.local:8001 --constraint node.role==worker");
    home.await_page(1, "http://photos.local", "[503]");
    let problem = await_problem(&home.project, "route_closed");
    assert_names(&problem, &["8001", "8000"]);
    apply(&home.project, &problem, 0);
    home.await_page(1, "http://photos.local", "photos for");
}

#[tier::wide]
fn without_a_quorum_each_node_says_whom_it_reaches() {
    let mut project = Project::new(4);
    let nodes = project.run("docker node ls --filter role=worker --format {{.Hostname}}");
    let worker: u8 = nodes.trim_start_matches("board").parse().unwrap();
    let managers = Vec::from_iter((1..=4).filter(|node| *node != worker));
    project.lab.kill(managers[1]);
    project.lab.kill(managers[2]);
    for [node, other] in [[managers[0], worker], [worker, managers[0]]] {
        project.node = node;
        let expected = format!(
            "board{node} can reach board{other}. board{node} cannot reach board{}, board{}.",
            managers[1], managers[2]
        );
        project.await_output("bramble problems", &expected);
    }
}

#[tier::wide]
fn a_schedule_without_a_target_gets_one_from_its_remedy() {
    let project = Project::new(2);
    project.run(
        "bramble service create --name notes --label bramble.backup=@daily \
         --mount src=notes,dst=/notes busybox",
    );
    let remedy = "bramble problems | grep -o 'bramble service update .*'";
    project.await_output(remedy, "bramble.backup.to=");
    project.run(&project.run(remedy));
    project.await_output("bramble problems", "No problems.");
    project.await_output("bramble volume backups notes", "backups:");
}
