//! Where `bramble stack` follows Compose instead of Swarm.

use crate::project::Project;

/// The database never passes its check until the test creates `/data/ready`.
const SLOW: &str = "services:
  db:
    image: busybox
    container_name: store
    command: sh -c 'echo started | tee -a /data/starts; exec httpd -f -h /data'
    volumes: [data:/data]
    healthcheck: {test: ls /data/ready, interval: 500ms, retries: 2}
  probe: {image: busybox, depends_on: [db]}
  web: {image: busybox, depends_on: {db: {condition: service_healthy}}}
volumes: {data: {}}";

const MIGRATION: &str = "services:
  migrate:
    image: busybox
    command: sh -c 'sleep 3; test ! -s /data/broken && echo $V >/data/schema'
    restart: 'no'
    volumes: [data:/data]
  app:
    image: busybox
    command: sh -c 'echo $V:$$(cat /data/schema) >>/data/log; exec sleep 1d'
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [data:/data]
    deploy: {update_config: {monitor: 100ms}}
volumes: {data: {}}";

#[tier::wide]
fn a_task_that_was_never_healthy_keeps_running_and_is_reachable() {
    let mut project = Project::new(2);
    project.write("slow.yaml", SLOW);
    project.run("bramble stack deploy --detach -c slow.yaml app");
    project.await_output("bramble why store", "health check has never passed: ls: /data/ready");
    project.await_output("bramble exec app_probe timeout 5 wget -qO- db/starts", "started\n");
    project.await_output("bramble why app_web", "waits for app_db to be healthy");
    project.lab.allow_slow_restarts();
    for node in [1, 2] {
        project.node = node;
        project.lab.crash(node);
        project.await_output("docker inspect -f {{.State.Health.Status}} store", "unhealthy");
        project.await_output("bramble exec app_probe timeout 5 wget -qO- db/starts", "started\n");
        for command in
            ["docker logs store", "docker exec store cat /data/starts", "bramble logs store"]
        {
            project.await_output(command, "started");
        }
    }
    project.run("bramble exec store touch /data/ready");
    project.await_output("docker service ls --filter name=app_web", "1/1");
    assert_eq!(project.run("bramble exec app_db cat /data/starts"), "started");
}

#[tier::deep]
fn an_automatic_rollback_leaves_a_slow_migration_running() {
    let project = Project::new(1);
    project.write("old.yaml", "services: {db: {image: busybox}}");
    project.write("slow.yaml", SLOW);
    project.run("bramble stack deploy -c old.yaml app");
    project.refused("bramble stack deploy --rollback -c slow.yaml app", "may still be migrating");
    project.run("bramble exec store touch /data/ready");
    project.await_output("bramble stack history app --format {{.Outcome}}", "succeeded\nsucceeded");
    assert_eq!(project.run("bramble exec store cat /data/starts"), "started");
}

#[tier::wide]
fn dockers_client_keeps_swarms_health_checks() {
    let project = Project::new(1);
    let check = "{test: 'false', interval: 200ms, retries: 1}";
    project
        .write("app.yaml", &format!("services: {{db: {{image: busybox, healthcheck: {check}}}}}"));
    project.run("docker stack deploy -c app.yaml app");
    project.await_output("docker service ps --no-trunc app_db", "unhealthy container");
}

#[tier::wide]
fn updates_and_rollbacks_wait_for_their_migration() {
    let project = Project::new(1);
    project.write("app.yaml", MIGRATION);
    project.run("V=1 bramble stack deploy -c app.yaml app");
    project.run("V=2 bramble stack deploy -c app.yaml app");
    project.run("bramble stack rollback app");
    assert_eq!(project.run("bramble exec app_app cat /data/log"), "1:1\n2:2\n1:1");

    project.run("echo yes >broken && bramble volume cp broken app_data:/");
    project.refused("V=3 bramble stack deploy -c app.yaml app", "non-zero exit");
    project.run(": >broken && bramble volume cp broken app_data:/");
    project.run("V=3 bramble stack deploy -c app.yaml app");
    assert_eq!(project.run("bramble exec app_app cat /data/log"), "1:1\n2:2\n1:1\n3:3");
}

#[tier::wide]
fn a_plan_warns_of_a_service_that_no_node_can_run() {
    let project = Project::new(1);
    for (setting, is_warned) in [
        ("devices: [/dev/video99]", true),
        ("mem_reservation: 9000g", true),
        ("deploy: {placement: {constraints: [node.hostname==absent]}}", true),
        ("mem_reservation: 9m", false),
    ] {
        project.write("app.yaml", &format!("services: {{web: {{image: busybox, {setting}}}}}"));
        let plan = project.run("bramble stack deploy --dry-run -c app.yaml app 2>&1");
        assert_eq!(plan.contains("app_web: no node can run it"), is_warned, "{plan}");
    }
}

#[tier::wide]
fn host_network_services_share_a_node_and_leave_it_together() {
    let project = Project::new(2);
    let services = "services:
  server:
    image: busybox
    network_mode: host
    command: sh -c 'echo hello >/tmp/index.html; exec httpd -f -p 8123 -h /tmp'
    deploy: {placement: {constraints: ['node.id${SERVER:-!=none}']}}
  local:
    image: busybox
    network_mode: host
    deploy: {placement: {constraints: ['node.id${LOCAL:-!=none}']}}
  bridged: {image: busybox, extra_hosts: ['host:host-gateway'], depends_on: [server]}";
    project.write("app.yaml", services);
    let meet = || {
        project.await_output("bramble exec app_local wget -qO- 127.0.0.1:8123", "hello");
        project.await_output("bramble exec app_bridged timeout 5 wget -qO- host:8123", "hello");
    };
    project.run("bramble stack deploy -c app.yaml app");
    meet();
    let node =
        project.run("docker inspect --type task -f {{.NodeID}} $(docker service ps -q app_server)");
    let deploy = format!("SERVER='!={node}' bramble stack deploy -c app.yaml app");
    let plan = project.run(&format!("LOCAL='=={node}' {deploy} --dry-run 2>&1"));
    assert!(plan.contains("will not reach each other on the host network"), "{plan}");
    project.run(&deploy);
    meet();
}

#[tier::wide]
fn why_asks_the_node_of_a_task_about_its_directories() {
    let project = Project::new(2);
    project.write("data/file", "sent\n");
    project.run("chown -R 501:20 data");
    // One of the two is not the leader.
    for node in ["board1", "board2"] {
        let service =
            "image: busybox, user: '1000', volumes: [./data:/data], command: touch /data/new";
        let deploy = format!("deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}");
        project.write("app.yaml", &format!("services: {{red: {{{service}, {deploy}}}}}"));
        project.run(&format!("bramble stack deploy --detach -c app.yaml on{node}"));
        project.await_output(&format!("bramble why on{node}"), "cannot write /data");
    }
}

#[tier::wide]
fn why_names_an_unwritable_directory_and_its_remedy_works() {
    let project = Project::new(1);
    let command = "sh -c 'touch /data/new && echo task >>/data/sub/file && exec sleep 1d'";
    let service =
        format!("image: busybox, user: '1000:1000', volumes: [./data:/data], command: {command}");
    project.write("app.yaml", &format!("services: {{red: {{{service}}}}}"));
    project.write("data/sub/file", "sent\n");
    project.run("chown -R 501:20 data && bramble stack deploy --detach -c app.yaml app");
    project.await_output("bramble why app", "cannot write /data (owner 501:20, mode 755)");
    project.await_output("bramble why app_red", "run `chown -R 1000:1000 ./data` and deploy again");
    project.run("chown -R 1000:1000 ./data && bramble stack deploy --detach -c app.yaml app");
    project.await_output("bramble exec app_red cat /data/sub/file", "sent\ntask\n");
    project.await_output("bramble why app_red | grep -c 'cannot write'", "0");
}

/// Both programs exit with 0 when they are stopped. `db` records each start in its volume.
const STOPPABLE: &str = r#"services:
  web:
    image: busybox
    container_name: web
    stop_signal: SIGTERM
    command: sh -c 'trap "exit 0" TERM; sleep 1d & wait'
  db:
    image: busybox
    container_name: db
    restart: unless-stopped
    stop_signal: SIGTERM
    command: sh -c 'trap "exit 0" TERM; echo started >>/data/starts; sleep 1d & wait'
    volumes: [data:/data]
  pool: {image: busybox, deploy: {replicas: 2}}
volumes: {data: {}}"#;

#[tier::wide]
fn docker_stops_starts_and_restarts_a_container_from_any_node() {
    let mut project = Project::new(2);
    project.write("app.yaml", STOPPABLE);
    project.run("bramble stack deploy -c app.yaml app");
    let mut starts = vec!["started"];
    for node in [1, 2] {
        project.node = node;
        let before = project.run("docker inspect -f {{.Id}} web");
        project.run("docker restart web");
        project.await_output("docker inspect -f {{.State.Status}} web", "running");
        assert_ne!(project.run("docker inspect -f {{.Id}} web"), before);

        project.run("docker stop db");
        project.await_output("docker inspect -f {{.State.Status}} db", "exited");
        assert!(project.run("bramble why app_db").contains("is stopped"));
        let desired = project.run("docker service ps -q --filter desired-state=running app_db");
        assert_eq!(desired, "");

        project.run("docker start db");
        starts.push("started");
        project.await_output("docker exec db cat /data/starts", &starts.join("\n"));
        project.run("docker start db");
        assert_eq!(project.run("docker exec db cat /data/starts"), starts.join("\n"));
    }
    project.run("docker stop db");
    project.run("bramble stack deploy -c app.yaml app");
    starts.push("started");
    project.await_output("docker exec db cat /data/starts", &starts.join("\n"));

    let replaced = project.run("docker inspect -f {{.Id}} db");
    project.run("docker restart db");
    project.refused(&format!("docker stop {replaced}"), "has replaced it");

    project.refused("docker run --volumes-from db busybox", "cannot use the volumes of db");
    let other = project.run("docker inspect -f {{.Id}} app-pool-2");
    project.run("docker stop -t 0 app-pool-1");
    project.await_output("docker service ls --filter name=app_pool", "1/1");
    assert_eq!(project.run("docker inspect -f {{.State.Status}} app-pool-1"), "exited");
    project.run("docker restart -t 0 app_pool.1");
    assert_eq!(project.run("docker inspect -f {{.Id}} app-pool-2"), other);
    project.await_output("docker service ls --filter name=app_pool", "2/2");
}

#[tier::wide]
fn a_name_on_another_node_takes_precedence_over_the_beginning_of_an_id() {
    let mut project = Project::new(3);
    project.spread_image("busybox", 3);
    project.run("docker service create --name task --constraint node.hostname==board1 busybox");
    let task = project.run("docker ps --quiet --no-trunc --filter name=task");
    let standalone = project.run("docker run --detach busybox");
    for id in [task, standalone] {
        let name = &id[..4];
        assert_eq!(project.run(&format!("docker inspect -f {{{{.Id}}}} {name}")), id);
        project.node = 2;
        let named = project.run(&format!("docker run --detach --name {name} busybox"));
        for node in [3, 2, 1] {
            project.node = node;
            let inspect = format!("docker container inspect -f {{{{.Id}}}} {name}");
            assert_eq!(project.run(&inspect), named, "from node {node}");
        }
        project.run(&format!("docker rm --force {name}"));
        assert_eq!(
            project.run(&format!("docker inspect -f {{{{.State.Status}}}} {id}")),
            "running"
        );
    }
}

#[tier::wide]
fn a_very_short_id_is_not_used_while_a_node_may_have_that_name() {
    let mut project = Project::new(3);
    project.spread_image("busybox", 3);
    let id = project.run("docker run --detach busybox");
    let name = &id[..2];
    project.node = 3;
    project.run(&format!("docker run --detach --name {name} busybox"));
    project.node = 1;
    project.run(&format!("docker volume create {name}"));
    project.lab.cut(3);
    project.refused(&format!("docker stop {name}"), "board3");
    project.await_output("docker node ls", "Down");
    project.refused(&format!("docker stop {name}"), "board3");
    project.refused(&format!("docker rm --force {name}"), "at least 4 characters");
    assert_eq!(project.run(&format!("docker inspect -f {{{{.Driver}}}} {name}")), "local");
    let status = format!("docker container inspect -f {{{{.State.Status}}}} {}", &id[..4]);
    assert_eq!(project.run(&status), "running");
}

#[tier::wide]
fn the_beginning_of_several_network_ids_selects_none() {
    let project = Project::new(1);
    let mut ids: Vec<String> = Vec::new();
    let shared = loop {
        let id = project.run(&format!("docker network create net{}", ids.len()));
        let is_shared = ids.iter().any(|other| other[..1] == id[..1]);
        ids.push(id.clone());
        if is_shared {
            break id[..1].to_owned();
        }
    };
    project.refused(&format!("docker network rm {shared}"), "ambiguous");
    project.refused(&format!("docker network inspect {shared}"), "ambiguous");
    for id in ids {
        project.run(&format!("docker network rm {}", &id[..12]));
    }
}

/// `db` records every signal, and needs longer than its grace period to shut down.
const SLOW_SHUTDOWN: &str = r#"services:
  db:
    image: busybox
    container_name: db
    stop_signal: SIGTERM
    stop_grace_period: 1s
    command:
      - sh
      - -c
      - |
        trap 'echo TERM >>/data/log; end=1' TERM
        trap 'echo HUP >>/data/log; end=1' HUP
        echo started >>/data/log
        until test "$$end"; do sleep 1; done
        sleep 2; echo clean >>/data/log
    volumes: [data:/data]
  side: {image: busybox, container_name: side, network_mode: 'service:db'}
volumes: {data: {}}"#;

#[tier::wide]
fn docker_stop_uses_the_clients_signal_and_timeout_and_outlasts_a_reboot() {
    let project = Project::new(1);
    project.write("app.yaml", SLOW_SHUTDOWN);
    project.run("bramble stack deploy -c app.yaml app");
    project.await_output("docker exec db cat /data/log", "started");
    project.run("docker restart -s HUP -t 60 db");
    project.await_output("docker exec db cat /data/log", "started\nHUP\nclean\nstarted");

    project.run("docker stop -t -1 db");
    project.await_output("docker start side", "app_db, which is stopped");
    project.refused("docker cp db:/data/log log", "bramble volume cp");
    project.run("bramble volume cp app_data:/log log");
    let expected = "started\nHUP\nclean\nstarted\nTERM\nclean";
    assert_eq!(project.run("cat log"), expected);

    project.lab.kill(1);
    project.lab.start(1);
    project.await_output("bramble why app_db", "is stopped");
    project.await_output("docker node ls", "Ready");
    project.run("docker start db");
    project.await_output("docker exec db cat /data/log", &format!("{expected}\nstarted"));
}
