//! Which clients reach a Compose task: at its own addresses, and while its update is on trial.

use std::{
    fs::File,
    io::ErrorKind,
    net::UdpSocket,
    os::fd::AsFd,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::{ingress::fixture::Home, lab::all_output};

/// `httpd` takes only numeric addresses, so the shell resolves the names.
const OWN_NAMES: &str = "x-app: &app
  image: app
  deploy: {placement: {constraints: [node.hostname==board2]}}
services:
  host:
    <<: *app
    command: sh -c 'APP=host exec httpd -f -h /www -p $$(hostname -i):80'
    ports: ['3000:80']
    labels: {bramble.ingress: 'host.local:80'}
  named:
    <<: *app
    command: sh -c 'APP=named exec httpd -f -h /www -p $$(nslookup named | grep -o 10[.].*):80'
    healthcheck: {test: 'wget -qO- named && wget -qO- own-named-1', interval: 500ms}
    ports: ['3001:80']
    labels: {bramble.ingress: 'named.local:80'}
  fixed:
    <<: *app
    environment: {APP: fixed, PORT: '172.30.0.5:80'}
    ports: ['3002:80', '3002:53/udp']
    labels: {bramble.ingress: 'fixed.local:80'}
    networks: {default: {}, second: {ipv4_address: 172.30.0.5}}
  node: {<<: *app, command: sleep 1d, network_mode: host}
  client:
    image: busybox
    networks: {default: {}, second: {ipv4_address: 172.30.0.6}}
    deploy: {placement: {constraints: [node.hostname==board1]}}
networks:
  second: {ipam: {config: [{subnet: 172.30.0.0/24}]}}";

/// `peer` becomes healthy, and so enters the map, only after it has reached `web`.
const TRIAL: &str = "services:
  web:
    image: app
    environment: {APP: $V}
    volumes: [data:/data]
    ports: ['3000:8000', '3000:53/udp', {published: 3001, target: 8000, mode: host}]
    labels: {bramble.ingress: 'web.local:8000'}
    networks: {shared: {ipv4_address: 172.30.0.5, ipv6_address: 'fd30::5'}, second: {}}
    deploy: {placement: {constraints: [node.hostname==board2]}}
  peer:
    image: busybox
    networks: [shared]
    healthcheck: {test: wget -qO- web:8000 | grep $V, interval: 500ms, retries: 1000}
    deploy: {placement: {constraints: [node.hostname==board1]}}
networks: {shared: {external: true}, second: {external: true}}
volumes: {data: {}}";

/// The addresses at which another container can reach `web`.
const ADDRESSES: [&str; 5] =
    ["web.shared", "web.second", "tasks.web.second", "172.30.0.5", "[fd30::5]"];

fn udp_socket(namespace: &Path, address: &str) -> UdpSocket {
    let bind = || {
        let namespace = File::open(namespace).unwrap();
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        UdpSocket::bind(address).unwrap()
    };
    let socket = thread::scope(|scope| scope.spawn(bind).join().unwrap());
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    socket
}

/// A client on the LAN that has sent a datagram to a node.
fn udp_client(home: &Home, node: u8, port: u16) -> UdpSocket {
    let client = udp_socket(&home.computer.network, "0.0.0.0:0");
    client.connect(format!("10.67.0.{node}:{port}")).unwrap();
    client.send(b"ping").unwrap();
    client
}

#[track_caller]
fn assert_echoes(client: &UdpSocket, server: &UdpSocket) {
    let (_, from) = server.recv_from(&mut [0; 8]).unwrap();
    assert_eq!(from, client.local_addr().unwrap());
    server.send_to(b"pong", from).unwrap();
    assert_eq!(client.recv(&mut [0; 8]).unwrap(), 4);
}

#[tier::core]
fn a_program_on_its_own_name_or_address_is_reachable() {
    let home = Home::new(2);
    let project = &home.project;
    project.write("own.yaml", OWN_NAMES);
    project.run("bramble stack deploy --detach -c own.yaml own");
    project.await_output("docker service ls --filter name=own_named", "1/1");
    project.await_output("bramble exec own_node hostname | sed s/^/=/", "=board2\n");
    for (port, name, network) in
        [(3000, "host", ""), (3001, "named", ""), (3002, "fixed", ".own_second")]
    {
        let page = format!("{name} for");
        for node in [1, 2] {
            home.await_page(node, &format!("http://node:{port}"), &page);
            home.await_page(node, &format!("http://{name}.local"), &page);
            assert!(project.reaches(node, &format!("127.0.0.1:{port}")), "{name} on {node}");
        }
        for (client, address) in [
            ("client", format!("{name}{network}")),
            ("client", format!("own-{name}-1{network}")),
            ("client", format!("10.67.0.1:{port}")),
            (name, format!("10.67.0.2:{port}")),
        ] {
            let fetch = format!("bramble exec own_{client} timeout 5 wget -qO- {address}");
            project.await_output(&fetch, &page);
        }
    }
    project.lab.allow_slow_restarts();
    project.lab.crash(2);
    project.await_output("bramble exec own_named timeout 5 wget -qO- named", "named for");
    for address in ["0.0.0.0:53", "172.30.0.5:53"] {
        let server = udp_socket(&home.namespace(2, "fixed"), address);
        for node in [1, 2] {
            assert_echoes(&udp_client(&home, node, 3002), &server);
        }
    }
}

/// Deploys version `old`, and an unrelated container on each node.
fn before_trial() -> Home {
    let home = Home::new(2);
    let project = &home.project;
    let create = "docker network create -d overlay --attachable";
    project.run(&format!("{create} --ipv6 --subnet 172.30.0.0/24 --subnet fd30::/64 shared"));
    project.run(&format!("{create} second"));
    project.write("app.yaml", TRIAL);
    project.run("V=old bramble stack deploy -c app.yaml app");
    let networks = "--network shared --network second";
    home.create("other", &format!("{networks} --constraint node.hostname==board2"));
    project.run(&format!("docker run -d --name guest {networks} busybox"));
    await_open(&home, "old for");
    home
}

fn fetches() -> impl Iterator<Item = String> {
    ["bramble exec other", "docker exec guest"].into_iter().flat_map(|client| {
        ADDRESSES.map(|address| format!("{client} timeout 9 wget -qO- 'http://{address}:8000'"))
    })
}

fn await_open(home: &Home, page: &str) {
    for url in ["http://node:3000", "http://web.local"] {
        home.await_page(1, url, page);
        home.await_page(2, url, page);
    }
    home.await_page(2, "http://node:3001", page);
    fetches().for_each(|fetch| home.project.await_output(&fetch, page));
}

/// Starts the update to version `new`, runs `checks`, and returns the operation. Throughout,
/// clients send requests and must never get a response from that version.
fn during_trial(home: &Home, checks: impl FnOnce()) -> String {
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (project, is_finished) = (&home.project, AtomicBool::new(false));
    // A fixed address is reachable on its node before the task is in any map.
    let request = "while :; do timeout 1 wget -qO- 172.30.0.5:8000 && echo; usleep 20000; done";
    project.lab.docker(
        2,
        &["run", "-d", "--name", "eager", "--network", "shared", "busybox", "sh", "-c", request],
    );
    project.await_output("docker logs eager", "old for");
    thread::scope(|scope| {
        let _end = SetOnDrop(&is_finished);
        scope.spawn(|| {
            while !is_finished.load(Ordering::Relaxed) {
                for url in ["http://node:3000", "http://web.local"] {
                    assert!(!home.get(1, url, &["-m", "0.3"]).contains("new for"), "{url} leaks");
                    thread::sleep(Duration::from_millis(50));
                }
            }
        });
        project.run("V=new bramble stack update app -c app.yaml --yes --detach --monitor 10m");
        await_trial(home);
        checks();
    });
    assert!(!project.run("docker logs eager").contains("new for"));
    project.run("docker rm -f eager");
    project.run("bramble operation ls -q")
}

fn await_trial(home: &Home) {
    let project = &home.project;
    project.await_output("bramble exec app_peer timeout 5 wget -qO- web:8000", "new for");
    project.await_output("docker service ls --filter name=app_peer", "1/1");
}

fn assert_ports_refuse(home: &Home, node: u8) {
    let response = home.get(node, "http://node:3000", &["-v"]);
    assert!(response.contains("Connection refused"), "{response}");
    let error = udp_client(home, node, 3000).recv(&mut [0; 8]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    assert!(!home.project.reaches(node, "127.0.0.1:3000"));
    assert!(!home.project.reaches(node, "172.30.0.5:8000"));
}

#[tier::core]
fn a_trial_admits_only_its_own_stack_until_it_is_accepted() {
    let home = before_trial();
    let project = &home.project;
    let mut server = None;
    let operation = during_trial(&home, || {
        server = Some(udp_socket(&home.namespace(2, "new"), "0.0.0.0:53"));
        for node in [1, 2] {
            assert_ports_refuse(&home, node);
            let response = home.get(node, "http://web.local", &["-i"]);
            assert!(
                response.contains("Retry-After: 30") && response.contains("[503]"),
                "{response}"
            );
        }
        assert!(home.get(2, "http://node:3001", &["-v"]).contains("Connection refused"));
        for fetch in fetches() {
            project.refused(&fetch, "Connection refused");
        }
        for (client, address, page) in [
            ("web", "web.shared", "new for"),
            ("web", "web.second", "new for"),
            ("web", "other", "other for"),
            ("peer", "[fd30::5]", "new for"),
            ("peer", "172.30.0.5", "new for"),
        ] {
            let fetch = format!("bramble exec app_{client} wget -qO- 'http://{address}:8000'");
            assert_eq!(all_output(&project.shell(&fetch)).trim(), page, "{fetch}");
        }
        project.lab.allow_slow_restarts();
        project.lab.crash(2);
        project.await_output("bramble exec app_web wget -qO- web.second:8000", "new for");
        assert_ports_refuse(&home, 2);
    });
    project.lab.wait_until_ready();
    project.run(&format!("bramble operation accept {operation}"));
    await_open(&home, "new for");
    // The socket is in the namespace of the trial's task, which therefore still runs.
    assert_echoes(&udp_client(&home, 1, 3000), &server.unwrap());
}

mod extended {
    use super::{assert_ports_refuse, await_trial, before_trial, during_trial};

    #[tier::deep]
    fn a_host_network_service_reaches_its_companion_while_its_route_is_closed() {
        let home = super::Home::new(1);
        let compose = "services:
  db: {image: app, environment: {APP: $V}, volumes: [./data:/data], ports: ['3000:8000']}
  hub:
    image: app
    environment: {APP: $V, PORT: 8001}
    network_mode: host
    labels: {bramble.ingress: 'hub.local:8001'}";
        home.project.write("hub/compose.yaml", compose);
        home.project.run("V=old bramble stack deploy -c hub/compose.yaml app");
        home.await_page(1, "http://hub.local", "old for");
        home.project
            .run("V=new bramble stack update app -c hub/compose.yaml --yes --detach --monitor 10m");
        home.project.await_output("bramble exec app_hub wget -qO- 127.0.0.1:3000", "new for");
        assert!(home.get(1, "http://hub.local", &[]).contains("[503]"));
    }

    #[tier::wide]
    fn a_trial_stays_closed_without_a_quorum_and_after_a_reboot() {
        let home = before_trial();
        let (project, lab) = (&home.project, &home.project.lab);
        let operation = during_trial(&home, || {
            lab.cut(1);
            lab.crash(2);
            assert!(lab.on_node(2, "nft").args(["flush", "ruleset"]).status().unwrap().success());
            assert_ports_refuse(&home, 2);
            lab.kill(2);
            lab.start(2);
            lab.heal(1);
            lab.wait_until_ready();
            await_trial(&home);
            assert_ports_refuse(&home, 1);
            assert_ports_refuse(&home, 2);
        });
        project.run(&format!("bramble operation cancel {operation}"));
        lab.wait("the old version is back", || {
            let page = home.get(1, "http://node:3000", &["-m", "2"]);
            assert!(!page.contains("new for"));
            page.contains("old for")
        });
    }
}
