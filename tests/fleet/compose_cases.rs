//! The patterns of home-lab Compose files in `tests/fixtures/compose` have Compose's meaning.

use crate::project::Project;

/// Deploys a case as a stack of the same name.
fn deploy(project: &Project, case: &str) {
    project.run(&format!("bramble stack deploy -c $(ls -d {case} {case}.yaml 2>/dev/null) {case}"));
}

fn await_log(project: &Project, stack: &str, text: &str) {
    project.await_output(&format!("bramble stack logs --raw {stack}"), text);
}

#[tier::wide]
fn files_are_found_and_read_as_compose_does() {
    let project = Project::new(1);
    let config = project.run("mkdir override/below && cd override/below && bramble stack config");
    assert!(config.contains(r#""MODE": "mine""#) && config.contains(r#""extra""#), "{config}");
    assert!(
        project
            .run("cd override && COMPOSE_FILE=docker-compose.yml bramble stack config")
            .contains("shipped")
    );
    let config = "bramble stack config -c env-encoding";
    assert!(project.run(config).contains(r#""PASSWORD": "mine""#));
    project.run("echo PASSWORD=other | iconv -t UTF-16 >other.env");
    assert!(project.run(&format!("{config} --env-file other.env")).contains(r#""other""#));
    project.refused(&format!("{config} --env-file absent.env"), "absent.env");
    for line in [r"A=hunter2\374", "A=hunter2${", "hunter2 !"] {
        project.run(&format!("printf '{line}' >env-encoding/.env"));
        assert!(!project.refused(config, "line 1").contains("hunter2"));
    }
    for case in ["dollar", "bracket", "utf16", "restart-condition", "journald"] {
        deploy(&project, case);
    }
    assert_eq!(project.run("bramble exec dollar_app sh -c 'echo $MATCH $HASH'"), "^a+$ $2y$05$/x");
    project.run("$BRAMBLE_DOCKER_COMPOSE -f journald.yaml up -d");
}

#[tier::core]
fn containers_get_their_settings() {
    let project = Project::new(1);
    project.run("docker build -t entry entrypoint");
    for (case, text) in [
        ("entrypoint", "command"),
        ("tmpfs", "uid=1000"),
        ("hostname", "my_db"),
        ("label-template", "attic"),
        ("own-braces", "{{ year }}-{{ name }}"),
        ("beside", "a.conf"),
        ("one-shot", "ran"),
    ] {
        deploy(&project, case);
        await_log(&project, case, text);
    }
    assert!(!project.run("bramble logs tmpfs_app").contains("noexec"));
    project.run("bramble exec beside_app test -f /m/store.json");
    project.run("docker service create -d --name subpath_app -l com.docker.stack.namespace=subpath --mount src=subpath_data,dst=/one,volume-label=a=b busybox");
    project.refused("bramble stack deploy -c subpath.yaml subpath", "would hide its files");
    project.run("docker service rm subpath_app");
    deploy(&project, "subpath");
    project.run(
        "bramble exec subpath_app sh -c 'touch /one/a && test -e /all/one/a -a ! -e /one/top'",
    );
    deploy(&project, "build");
    let task = project.run("docker service ps -q build_app");
    deploy(&project, "build");
    assert_eq!(project.run("docker service ps -q build_app"), task, "nothing changed");
    project.run("echo 'RUN touch /new' >>build/Dockerfile");
    deploy(&project, "build");
    project.run("bramble exec build_app test -e /new");
    assert_eq!(project.run("bramble logs --raw one-shot_setup"), "ran");
    for case in ["tmpfs", "subpath", "own-braces"] {
        project.run(&format!("bramble stack diff -c {case}.yaml {case}"));
    }
}

#[tier::core]
fn services_stay_with_their_data() {
    let project = Project::new(3);
    project.refused("bramble stack deploy -c external-volume.yaml x", "volume absent not found");
    deploy(&project, "shared-volume");
    deploy(&project, "volumes-from");
    await_log(&project, "shared-volume", "hello");
    project.run("bramble exec volumes-from_b test -e /data/f");
    for case in ["folder-left-behind", "volume-forgotten", "unnamed-volume"] {
        deploy(&project, case);
        project.run(&format!("bramble stack rm {case}"));
        deploy(&project, case);
        await_log(&project, case, "2 /data/starts");
    }
    project.run("V=2 bramble stack deploy -d -c unnamed-volume.yaml unnamed-volume");
    await_log(&project, "unnamed-volume", "3 /data/starts");
}

#[tier::wide]
fn names_addresses_and_ports_are_those_of_the_file() {
    let project = Project::new(2);
    for case in [
        "names",
        "dotted-service",
        "dotted-network",
        "loopback-port",
        "fixed-address",
        "host-gateway",
        "sidecar",
    ] {
        deploy(&project, case);
    }
    project.await_output("bramble exec names_app wget -qO- shelf_db dbhost linked", "ok\nok\nok");
    project.run("bramble exec dotted-service_home.app.1 nslookup -type=a home.app");
    project
        .await_output("bramble exec host-gateway_app wget -qO- host.docker.internal:8082", "ok\n");
    project.lab.wait("the loopback port responds", || {
        (1..=2).all(|it| project.reaches(it, "127.0.0.1:8081"))
    });
    assert!(!project.reaches(1, "10.67.0.2:8081") && !project.reaches(2, "10.67.0.1:8081"));
    project.run("docker service update -d --label-add a=b loopback-port_app");
    assert!(!project.reaches(1, "10.67.0.2:8081"), "Docker's client keeps the restriction");

    await_log(&project, "fixed-address", "10.67.0.203/24");
    project
        .run("bramble stack rm fixed-address && sed -i 's/, ip_range[^}]*//' fixed-address.yaml");
    deploy(&project, "fixed-address");
    await_log(&project, "fixed-address", "10.67.0.203/24");

    project.run("docker network create front");
    project.refused("bramble stack deploy --dry-run -c outer-network.yaml outer", "-d overlay");
}

#[tier::wide]
fn a_sidecar_restarts_and_fails_over_with_its_vpn_and_has_no_network_without_it() {
    let mut project = Project::new(3);
    // The client outlives the VPN container for a while.
    project.run(r"printf '    stop_signal: SIGCONT\n    stop_grace_period: 1h\n' >>sidecar.yaml");
    deploy(&project, "sidecar");
    let lab = &project.lab;
    lab.wait("the sidecar serves the VPN's port", || project.reaches(1, "10.67.0.2:8082"));
    project.run("bramble exec sidecar_vpn sh -c 'echo nameserver 127.0.0.1 >/etc/resolv.conf'");
    assert_eq!(
        project.run("bramble exec sidecar_app cat /etc/resolv.conf"),
        "nameserver 127.0.0.1"
    );

    let client = project.run("docker service ps -q --no-trunc sidecar_app");
    let routes = format!("docker exec {client} sh -c 'echo routes=$(ip route | wc -l)'");
    assert_ne!(project.run(&routes), "routes=0");
    project.run("docker kill sidecar_vpn.1");
    project.await_output(&routes, "routes=0");
    project.run(&format!("docker kill {client}"));
    lab.wait("the group has restarted", || project.reaches(1, "10.67.0.2:8082"));

    let lost = lab.running(1, "sidecar_vpn")[0];
    crate::prefetch::await_spare(&project, lost);
    lab.kill(lost);
    project.node = lost % 3 + 1;
    let (lab, node) = (&project.lab, project.node);
    lab.wait("the group has moved", || project.reaches(node, "127.0.0.1:8082"));
}
