//! Tools that expect one Docker host: readers of a stack's socket, and Docker Compose.

mod real_programs;

use std::path::Path;

use crate::project::Project;

/// One service on each node, and a job. `db` keeps a file that every test checks at its end.
const APPS: &str = "services:
  notes:
    image: busybox
    container_name: notes
    labels: {homepage.name: Notes}
    command: sh -c 'echo started notes; sleep 1d'
    deploy: {placement: {constraints: [node.hostname==board1]}}
  db:
    image: busybox
    command: sh -c 'echo started db; echo start >>/data/starts; sleep 1d'
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname==board2]}}
  wiki:
    image: busybox
    deploy: {placement: {constraints: [node.hostname==board3]}}
  setup:
    image: busybox
    command: ls
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==board3]}}
volumes: {data: {}}";

/// The mounts of the socket and of this machine's programs, as a YAML list.
fn volumes(programs: &[&str]) -> String {
    let paths = ["/lib", "/lib64"].iter().chain(programs).filter(|path| Path::new(path).exists());
    let mounts = String::from_iter(paths.map(|path| format!("'{path}:{path}:ro', ")));
    format!("[{mounts}'/var/run/docker.sock:/var/run/docker.sock']")
}

fn project_with_apps() -> Project {
    let project = Project::new(3);
    project.write("apps/compose.yaml", APPS);
    project.run("bramble stack deploy -c apps apps");
    project
}

#[tier::wide]
fn a_stacks_socket_shows_the_whole_cluster_and_other_sockets_show_their_node() {
    let project = project_with_apps();
    let lab = &project.lab;
    lab.docker(3, &["run", "--detach", "--name", "alone", "busybox"]);
    let docker = project.run("realpath $(command -v docker)");
    let common = format!("image: busybox, volumes: {}", volumes(&[&docker]));
    let pinned = "placement: {constraints: [node.hostname==board1]}";
    let old = format!("services:\n  old: {{{common}, deploy: {{{pinned}}}}}\n");
    project.write("tools.yaml", &old);
    project.run("docker stack deploy --detach=false --resolve-image never -c tools.yaml tools");
    let new = format!(
        "{old}  all: {{{common}, deploy: {{{pinned}}}}}
  each: {{{common}, deploy: {{mode: global, {pinned}}}}}
  own: {{{common}, labels: {{bramble.docker-socket: node}}, deploy: {{{pinned}}}}}"
    );
    project.write("tools.yaml", &new);
    project.run("bramble stack deploy -c tools.yaml tools");
    let inside = |service: &str| format!("docker exec tools-{service}-1 {docker}");
    let names = "ps --filter label=com.docker.stack.namespace=apps --format {{.Names}} | sort";
    let each = project.run("docker ps -q --filter name=tools_each");
    for client in
        [inside("old"), inside("own"), format!("docker exec {each} {docker}"), docker.clone()]
    {
        let listed = project.run(&format!("{client} {names}"));
        assert!(
            listed.starts_with("apps_notes.1.") && listed.lines().count() == 1,
            "{client}: {listed}"
        );
    }

    let all = inside("all");
    let run = |line: &str| project.run(&format!("{all} {line}"));
    assert_eq!(run(names), "apps-db-1\napps-wiki-1\nnotes");
    assert_eq!(run("ps --filter name=alone --format {{.Names}}"), "alone");
    assert_eq!(
        run("ps --filter since=alone --last 9 --format {{.Names}} | grep -c ^apps || :"),
        "0"
    );
    assert_eq!(run("ps --filter label=homepage.name=Notes --format {{.Names}}"), "notes");
    let identity = r#"'{{.Name}} {{index .Config.Labels "com.docker.compose.service"}}'"#;
    assert_eq!(run(&format!("inspect -f {identity} apps-db-1")), "/apps-db-1 db");
    assert_eq!(run("logs apps-db-1"), "started db");
    assert_eq!(run("exec apps-db-1 cat /data/starts"), "start");
    assert_eq!(
        run("stats --no-stream --format '{{.Name}} {{.PIDs}}' apps-wiki-1"),
        "apps-wiki-1 1"
    );

    let events =
        format!("{docker} events --format '{{{{.Action}}}} {{{{.Actor.Attributes.name}}}}'");
    project.run(&format!("docker exec -d tools-all-1 sh -c \"{events} >/tmp/events\""));
    let await_event = |command: &str, event: &str| {
        lab.wait(event, || {
            project.shell(&format!("{all} {command}"));
            project.run("docker exec tools-all-1 cat /tmp/events").contains(event)
        });
    };
    await_event("exec alone ls", "exec_start: ls");
    run("restart apps-db-1");
    project.await_output("docker exec tools-all-1 cat /tmp/events", "start apps-db-1");
    project.await_output(&format!("{all} exec apps-db-1 cat /data/starts"), "start\nstart");
    assert_eq!(run("ps --all --filter name=apps-db --format {{.State}}"), "running");

    run("stop apps-db-1");
    project.await_output(&format!("{all} ps --all --filter name=apps-db"), "Exited");
    project.refused(&format!("{all} rm apps-db-1"), "stays listed");
    project.run("docker rm apps-db-1");
    project
        .lab
        .wait("the stand-in is kept", || !project.shell("docker rm apps-db-1").status.success());
    project.refused("docker rm apps-db-1", "stays listed");
    run("start apps-db-1");

    lab.kill(3);
    project.await_output("docker node ls", "Down");
    assert_eq!(run(names), "apps-db-1\nnotes");
    project.refused("docker rm --force apps-wiki-1", "board3 did not answer");
    project.run("docker rm --force never-created");
    lab.start(3);
    await_event("restart alone", "start alone");
}

#[tier::wide]
fn compose_shows_a_stack_from_any_node_and_cannot_damage_it() {
    let mut project = project_with_apps();
    let compose = "cd apps; $BRAMBLE_DOCKER_COMPOSE";
    let tasks = "docker stack ps -q apps | sort";
    let before = project.run(tasks);
    project.write("apps/other.yaml", "services: {other: {image: busybox, network_mode: none}}");
    for node in [1, 2] {
        project.node = node;
        let listed = project.run(&format!("{compose} ls"));
        assert!(listed.contains("apps") && listed.contains("running(3)"), "{listed}");
        let services =
            project.run(&format!("{compose} ps --format '{{{{.Service}}}} {{{{.Name}}}}'"));
        assert_eq!(services, "db apps-db-1\nwiki apps-wiki-1\nnotes notes");
        let logs = project.run(&format!("{compose} logs"));
        assert!(logs.contains("started db") && logs.contains("started notes"), "{logs}");
        let orphans = "-f other.yaml up -d --remove-orphans";
        for command in ["up -d", "run --rm db", "down", "down -v --rmi all", "kill", orphans] {
            project.refused(&format!("{compose} {command}"), "bramble stack");
        }
        assert!(!project.run("docker ps --all --format {{.Names}}").contains("apps-"));
    }
    assert_eq!(project.run(tasks), before);

    // A reboot removes a stopped container.
    project.run("docker stop apps-db-1");
    project.lab.kill(2);
    project.lab.start(2);
    project.await_output(&format!("{compose} ps --all db"), "Exited");
    project.lab.wait_until_ready();
    project.run(&format!("{compose} logs db"));
    project.run(&format!("{compose} start"));
    project.await_output(&format!("{compose} exec db cat /data/starts"), "start\nstart");

    // Without containers, Compose goes on to the volumes and images.
    project.run("docker service rm apps_setup");
    project.run("docker service scale --detach apps_db=0 apps_wiki=0 apps_notes=0");
    project.lab.wait("no container is left", || {
        project.run(&format!("{compose} ps --all --quiet")).is_empty()
    });
    project.refused(&format!("{compose} up -d"), "bramble stack");
    project.shell(&format!("{compose} down -v --rmi all"));
    project.run("docker service scale --detach apps_db=1");
    project.await_output(&format!("{compose} exec db cat /data/starts"), "start\nstart\nstart");

    project.run(&format!("{compose} -p own -f other.yaml up -d"));
    project.node = 1;
    assert_eq!(project.run(&format!("{compose} -p own -f other.yaml ps -q")), "");
    project.node = 2;
    project.run(&format!("{compose} -p own -f other.yaml down"));
}

#[tier::wide]
fn compose_on_a_worker_cannot_start_a_second_writer_of_a_host_network_stack() {
    let mut project = Project::new(3);
    project.demote(3);
    project.write(
        "host/compose.yaml",
        "services:
  db:
    image: busybox
    network_mode: host
    command: sh -c 'echo start >>/data/starts; sleep 1d'
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname==board3]}}
volumes: {data: {}}",
    );
    project.run("bramble stack deploy -c host host");
    project.node = 3;
    project.refused("cd host; $BRAMBLE_DOCKER_COMPOSE run --rm db true", "bramble stack");
    project.run("bramble stack stop host");
    project.refused("cd host; $BRAMBLE_DOCKER_COMPOSE run --rm db true", "bramble stack");
    assert_eq!(project.run("bramble volume files cat host_data:starts"), "start");
}

#[tier::wide]
fn a_stack_never_shares_a_volume_with_the_compose_project_that_it_replaces() {
    let mut project = Project::new(2);
    let file = |restart: &str| {
        format!(
            "services:
  db:
    image: busybox
    init: true
    restart: {restart}
    command: sh -c 'echo start >>/data/starts; sleep 1d'
    volumes: [data:/data]
volumes: {{data: {{}}}}"
        )
    };
    let compose = "cd shop; $BRAMBLE_DOCKER_COMPOSE";
    let deploy = "bramble stack deploy -c shop shop";
    let advice = "`docker compose -p shop down` on node board2";
    let starts = "docker exec shop-db-1 cat /data/starts";
    project.spread_image("busybox", 2);
    project.node = 2;
    project.write("shop/compose.yaml", &file("always"));
    project.run(&format!("{compose} up -d"));
    project.await_output(starts, "start");
    project.refused(deploy, advice);
    // A reboot would start it again.
    project.run(&format!("{compose} stop"));
    project.refused(deploy, advice);
    project.run("$BRAMBLE_DOCKER_COMPOSE -p shop down");

    project.write("shop/compose.yaml", &file("unless-stopped"));
    project.run(&format!("{compose} up -d"));
    project.await_output(starts, "start\nstart");
    project.refused(deploy, advice);
    project.run(&format!("{compose} stop"));
    project.run(deploy);
    project.await_output("bramble exec shop_db cat /data/starts", "start\nstart\nstart");
    for start in [&format!("{compose} up -d"), "docker start shop-db-1", "docker restart shop-db-1"]
    {
        project.refused(start, "`docker compose -p shop down`");
    }
    project.run("$BRAMBLE_DOCKER_COMPOSE -p shop down");
    assert_eq!(project.run(starts), "start\nstart\nstart");
}

#[tier::wide]
fn a_compose_project_keeps_the_services_that_share_no_data_with_the_stack() {
    let project = Project::new(3);
    let service = |name: &str| {
        format!(
            "  {name}:
    image: busybox
    command: sh -c 'echo start >>/data/starts; sleep 1d'
    volumes: [{name}:/data]
"
        )
    };
    let volumes = "volumes: {db: {}, notes: {}}";
    project.write("stack/compose.yaml", &format!("services:\n{}{volumes}", service("db")));
    let both = format!("services:\n{}{}{volumes}", service("db"), service("notes"));
    project.write("shop/compose.yaml", &both);
    project.run("cd shop; $BRAMBLE_DOCKER_COMPOSE up -d");
    let starts = "docker exec shop-notes-1 cat /data/starts";
    project.await_output(starts, "start");
    project.run("cd shop; $BRAMBLE_DOCKER_COMPOSE stop");

    project.lab.kill(3);
    project.await_output("docker node ls", "Down");
    let output = project.run("bramble stack deploy -c stack shop 2>&1");
    let warning = "node board3 did not answer: if it has a Compose project named shop";
    assert!(output.contains(warning), "{output}");
    project.refused("docker start shop-db-1", "`docker compose -p shop down`");
    project.run("docker start shop-notes-1");
    project.await_output(starts, "start\nstart");
}

#[tier::wide]
fn a_deployment_and_a_restore_keep_off_a_directory_that_the_compose_project_writes_to() {
    let project = Project::new(1);
    let file = |source: &str| {
        format!(
            "services:
  db:
    image: busybox
    command: sh -c 'echo start >>/data/starts; sleep 1d'
    volumes: ['{source}:/data']"
        )
    };
    project.write("stack/compose.yaml", &file("/srv/bramble-nested/db"));
    project.write("shop/compose.yaml", &file("/srv/bramble-nested"));
    let deploy = "bramble stack deploy -c stack shop";
    project.run(deploy);
    project.await_output("bramble exec shop_db cat /data/starts", "start");
    project.run("bramble stack backup shop --to board1/backups: && bramble stack rm shop");
    project.await_output("docker ps --all --quiet | wc -l", "0");

    project.run("cd shop; $BRAMBLE_DOCKER_COMPOSE up -d");
    let restore = "bramble stack restore shop --overwrite";
    for command in [deploy, restore] {
        project.refused(command, "`docker compose -p shop down` on node board1");
    }
    assert_eq!(project.run("docker exec shop-db-1 cat /data/db/starts"), "start");
    project.run("$BRAMBLE_DOCKER_COMPOSE -p shop down");
    project.run(restore);
    project.await_output("bramble exec shop_db cat /data/starts", "start\nstart");
}

#[tier::wide]
fn a_request_that_a_later_one_reverses_returns() {
    let project = Project::new(1);
    project.write(
        "compose.yaml",
        r#"services:
  slow:
    image: busybox
    container_name: slow
    stop_signal: SIGTERM
    command: [sh, -c, 'trap "echo stopping; sleep 4; exit" TERM; touch /ready; sleep 1d & wait']"#,
    );
    project.run("bramble stack deploy shop");
    let overlap = |first: &str, second: &str| {
        project.await_output("docker exec slow ls /", "ready");
        let id = project.run("docker inspect -f {{.Id}} slow");
        let stopping = format!("until docker logs {id} | grep stopping; do sleep 0.1; done");
        project.run(&format!("docker {first} slow & {stopping}; docker {second} slow && wait $!"));
    };
    let running = "docker ps -q | wc -l";
    overlap("stop", "start");
    assert_eq!(project.run(running), "1");
    overlap("restart", "stop");
    project.await_output(running, "0");
}
