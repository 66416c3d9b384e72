//! HTTPS upstreams, tunnels, `.local` names in containers, and backends that change under load.

use std::{
    collections::BTreeSet,
    thread::{scope, sleep},
    time::Duration,
};

use bramble_cluster::{Subnet, ingress::PROXY_IMAGE};

use super::{Client, FORGED, Home, RESPOND, await_reuse, create_echo, proxy_source};
use crate::{
    ingress::{avahi::Avahi, caddy_image},
    project::Project,
};

const TUNNEL: &str = "services: {tunnel: {image: busybox, extra_hosts: ['ingress:host-gateway']}}";

#[tier::deep]
fn containers_serve_https_resolve_local_names_and_relay_clients() {
    let home = Home::new(1);
    let project = &home.project;
    create_echo(&home);
    let labels = "-l bramble.ingress=unifi.local:8443 -l bramble.ingress.upstream-tls";
    project.refused(&format!("docker service create -d {labels}=yes app"), "expected true, false");
    let server = "reverse-proxy --from unifi.local:8443 --to 10.67.0.1:9000 --internal-certs";
    home.create_caddy("unifi", &format!("{labels}=true"), server);
    home.await_page(1, "http://unifi.local", "\nHost: unifi.local\n");

    project.write("edge.yaml", TUNNEL);
    project.run("bramble stack deploy -c edge.yaml edge");
    let _printer = Avahi::start(&home, "printer");
    for container in ["bramble exec edge_tunnel", "docker run --rm busybox"] {
        project.await_output(&format!("{container} wget -qO- http://Echo.local"), "X-Real-Ip");
        for (name, address) in [("printer", 200), ("board1", 1), ("bramble", 1)] {
            let ping = format!("{container} ping -c 1 {name}.local");
            project.await_output(&ping, &format!("(10.67.0.{address})"));
        }
    }

    let relay = |host: &str, client: &str| {
        format!(
            "bramble exec edge_tunnel wget -qO- http://ingress --header 'Host: {host}' \
             --header 'X-Forwarded-For: {FORGED}' --header 'X-Forwarded-For: {FORGED}, {client}' \
             --header 'X-Forwarded-Proto: https'"
        )
    };
    let public = relay("echo.example.org", "203.0.113.9");
    assert!(!project.run(&public).contains("203.0.113.9"));
    project.run(&format!("bramble ingress config --trusted-proxy {}", proxy_source(&home)));
    project.await_output(&public, "X-Real-Ip: 203.0.113.9\n");
    let page = project.run(&public);
    assert!(page.contains("X-Forwarded-Proto: https") && !page.contains(FORGED), "{page}");
    for (host, client) in
        [("echo.local", FORGED), ("bramble.local", FORGED), ("echo.example.org", "unknown")]
    {
        project.refused(&relay(host, client), "404");
    }
    project.run("bramble exec edge_tunnel wget -qO- http://echo.local");
}

#[tier::deep]
fn reused_connections_follow_scaling_an_update_and_a_lost_node() {
    let home = Home::new(3);
    let (project, lab) = (&home.project, &home.project.lab);
    let options = "-l bramble.ingress=web.local:8000 --hostname {{.Node.Hostname}} \
                   --replicas-max-per-node 1 --stop-signal TERM --update-delay 2s";
    home.create_caddy("web", options, RESPOND);
    home.await_page(1, "http://web.local", "[200]");
    let source: Subnet = proxy_source(&home).parse().unwrap();
    let nodes = || {
        BTreeSet::from_iter(await_reuse(&home, "web.local").iter().map(|page| {
            let words = Vec::from_iter(page.split([' ', ':']));
            assert!(source.contains(words[1].parse().unwrap()), "{page}");
            words[0].to_owned()
        }))
    };
    assert_eq!(nodes().len(), 1);
    project.run("docker service scale -d web=3");
    lab.wait("all replicas get requests", || nodes().len() == 3);

    let mut client = Client::connect(&home, 1, 80);
    scope(|scope| {
        let update = scope.spawn(|| project.run("docker service update -q --force web"));
        while !update.is_finished() {
            client.send("GET", "web.local");
            client.send("POST", "web.local");
            sleep(Duration::from_millis(5));
        }
    });

    lab.wait("all replicas get requests", || nodes().len() == 3);
    lab.cut(3);
    assert!(nodes().iter().eq(["board1", "board2"]));
}

#[tier::deep]
fn an_offline_cluster_starts_with_the_former_default_image() {
    let project = Project::new(1);
    let (archive, name) = (project.lab.directory().join("caddy.tar"), caddy_image::NAME);
    caddy_image::write(&archive);
    project.run(&format!("docker load -i {} && docker tag {name} caddy:2", archive.display()));
    project.run("docker service create -d -l bramble.ingress=web.local:80 busybox");
    project.await_output("bramble ingress ls", "ready");
    project.run(&format!("docker tag {name} {PROXY_IMAGE} && bramble ingress config --image ''"));
    project.await_output("docker service ls", PROXY_IMAGE);
}
