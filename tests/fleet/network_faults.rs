//! Regression tests for long-standing Docker networking bugs, and a multi-tier application.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, BufWriter},
    net::{Ipv4Addr, TcpStream, UdpSocket},
    path::PathBuf,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::{
    figures,
    traffic::{Requester, fetch, on},
};

use crate::{
    computer::Computer,
    lab::{Lab, all_output},
    network_costs::listen_in,
    networks::{REQUEST_INTERVAL, nodes, port},
};

/// The programs that the containers call by name.
const PROGRAMS: &[&str] =
    &["awk", "cat", "chmod", "hostname", "httpd", "mkdir", "nslookup", "sh", "sleep", "wget"];
/// A container that serves its host name.
const WEB: &str = "hostname > /tmp/index.html; exec httpd -f -h /tmp";

/// A lab with a `busybox` image.
pub(crate) fn with_busybox(nodes: u8) -> Lab {
    load_busybox(Lab::up(nodes))
}

pub(crate) fn load_busybox(lab: Lab) -> Lab {
    let found = Command::new("which").arg("busybox").output().expect("which starts");
    let binary = String::from_utf8_lossy(&found.stdout).trim().to_owned();
    let mut image = ImageBuilder::new()
        .file("/bin/busybox", FileContent::Copy(binary.into()), 0o755)
        .directory("/tmp", 0o1777)
        .env("PATH=/bin")
        .command(["sh"]);
    for program in PROGRAMS {
        image = image.symlink(&format!("/bin/{program}"), "busybox");
    }
    let archive = lab.directory().join("busybox.tar");
    let file = BufWriter::new(File::create(&archive).expect("the archive is created"));
    image.write_archive(&"busybox".parse().expect("a name"), file).expect("busybox is installed");
    lab.docker(1, &["load", "-i", archive.to_str().expect("a path")]);
    lab
}

/// Creates a service that runs a shell command. Detaches, because the tests wait for stricter
/// conditions than `docker` does.
fn create(lab: &Lab, name: &str, options: &[&str], line: &str) {
    let service = ["service", "create", "--detach", "--name", name, "--stop-grace-period", "1s"];
    lab.docker(1, &[&service[..], options, &["busybox", "sh", "-c", line]].concat());
}

/// A lab with four tasks on port 8080 and a client container on each node.
fn with_web() -> Lab {
    let lab = with_busybox(nodes());
    // Tests identify tasks by address, so use a large subnet: a /24 occasionally reuses addresses.
    lab.docker(1, &["network", "create", "--driver", "overlay", "--subnet=10.99.0.0/16", "back"]);
    create(&lab, "asker", &["--mode", "global", "--network", "back"], "exec sleep 9999");
    let options = ["--replicas", "4", "--network", "back", "--publish", "8080:80"];
    create(&lab, "web", &options, WEB);
    lab.wait("the clients run", || (1..=lab.nodes).all(|node| client_pid(&lab, node).is_some()));
    lab.wait("all tasks respond", || all_tasks_respond(&lab));
    lab
}

/// The PID of a node's client container.
fn client_pid(lab: &Lab, node: u8) -> Option<u32> {
    lab.container_processes(node).into_iter().find(|pid| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
        line.is_ok_and(|line| line.starts_with("sleep"))
    })
}

/// A command in the network namespace of a node's client container.
fn in_client(lab: &Lab, node: u8) -> Command {
    let process = client_pid(lab, node).expect("the container runs");
    let mut command = Command::new("nsenter");
    command.args(["--target", &process.to_string(), "--net"]);
    command
}

fn network_of_client(lab: &Lab, node: u8) -> PathBuf {
    format!("/proc/{}/ns/net", client_pid(lab, node).expect("the container runs")).into()
}

/// Resolves a name with a container's resolver.
fn resolve(name: &str) -> io::Result<BTreeSet<Ipv4Addr>> {
    let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).expect("a short name"));
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    socket.send_to(&query, "127.0.0.11:53")?;
    let mut response = [0; 512];
    let length = socket.recv(&mut response)?;
    let address = |record: &[u8]| match *record {
        [0, 1, 0, 1, _, _, _, _, 0, 4, a, b, c, d] => Some(Ipv4Addr::new(a, b, c, d)),
        _ => None,
    };
    Ok(response[query.len().min(length)..length].windows(14).filter_map(address).collect())
}

fn addresses(lab: &Lab, node: u8, name: &'static str) -> BTreeSet<Ipv4Addr> {
    let request = on(&network_of_client(lab, node), move || resolve(name));
    request.join().expect("join the thread").unwrap_or_default()
}

/// Whether every node resolves the same four tasks and gets a response from each.
fn all_tasks_respond(lab: &Lab) -> bool {
    tasks_respond_on(lab, &(1..=lab.nodes).collect::<Vec<_>>())
}

fn tasks_respond_on(lab: &Lab, nodes: &[u8]) -> bool {
    let resolved = addresses(lab, nodes[0], "tasks.web");
    resolved.len() == 4
        && nodes.iter().all(|node| {
            let responds = |ip: &Ipv4Addr| {
                let address = (*ip, 80).into();
                let request = move || fetch(address, Duration::from_secs(1)).is_ok();
                on(&network_of_client(lab, *node), request).join().expect("join the thread")
            };
            addresses(lab, *node, "tasks.web") == resolved && resolved.iter().all(responds)
        })
}

/// A container on each node that resolves the others ten times a second.
struct DnsMonitor {
    requesters: Vec<Requester<io::Result<[BTreeSet<Ipv4Addr>; 2]>>>,
    /// Addresses that must not resolve, with the nodes and the time range.
    removed: Vec<(Vec<u8>, [Instant; 2], BTreeSet<Ipv4Addr>)>,
}

impl DnsMonitor {
    fn start(lab: &Lab) -> Self {
        let request = || Ok([resolve("tasks.web")?, resolve("web")?]);
        let begin = |node| {
            Requester::start(&network_of_client(lab, node), Duration::from_millis(100), request)
        };
        Self { requesters: (1..=lab.nodes).map(begin).collect(), removed: Vec::new() }
    }

    /// Records a short window in which these nodes must not resolve tasks removed since `before`.
    fn watch(&mut self, lab: &Lab, nodes: Vec<u8>, before: &BTreeSet<Ipv4Addr>) {
        let (removed, from) = (before - &addresses(lab, nodes[0], "tasks.web"), Instant::now());
        sleep(Duration::from_millis(400));
        self.removed.push((nodes, [from, Instant::now()], removed));
    }

    fn verify(self) {
        assert!(
            self.removed.iter().any(|(_, _, removed)| !removed.is_empty()),
            "tasks were replaced"
        );
        for (node, requesters) in (1..).zip(self.requesters) {
            let responses = requesters.stop();
            println!("node {node} sent {} queries", responses.len());
            assert!(responses.len() > 10);
            for (at, response) in responses {
                let [tasks, service] = response.expect("the resolver responds");
                assert!(!tasks.is_empty() && !service.is_empty(), "a lookup failed on node {node}");
                for (nodes, [from, to], removed) in &self.removed {
                    let is_due = nodes.contains(&node) && (*from..*to).contains(&at);
                    assert!(
                        !is_due || tasks.is_disjoint(removed),
                        "node {node}: {tasks:?}, gone: {removed:?}"
                    );
                }
            }
        }
    }
}

/// moby/moby#53141: lookups failed for hours after a 30-second link outage.
#[tier::wide]
fn no_dns_lookup_fails_during_or_after_a_link_outage() {
    let lab = with_web();
    let mut monitor = DnsMonitor::start(&lab);
    for flap in 0..figures::length("BRAMBLE_NETWORK_FLAPS", 2) {
        let mut running = Vec::new();
        lab.wait("all tasks run", || {
            running = lab.running(1, "web");
            running.len() == 4
        });
        let (node, before) = (running[flap % 4], addresses(&lab, 1, "tasks.web"));
        let others: Vec<u8> = (1..=lab.nodes).filter(|other| *other != node).collect();
        lab.cut(node);
        lab.wait("the others know the new tasks, and no other", || tasks_respond_on(&lab, &others));
        monitor.watch(&lab, others, &before);
        // Occasionally outlast every connection timeout between nodes.
        sleep(Duration::from_secs(if flap % 10 == 9 { 10 } else { 0 }));
        lab.heal(node);
        lab.wait_until_ready();
        lab.wait("all nodes know all tasks, and no other", || all_tasks_respond(&lab));
    }
    monitor.verify();
}

/// moby/moby#52236: names resolved to the addresses of removed tasks after rolling updates.
#[tier::wide]
fn a_rolling_update_loses_no_request_and_leaves_no_stale_address() {
    let lab = with_web();
    let before = addresses(&lab, 1, "web");
    let by_name = (*before.first().expect("the service has an address"), 80).into();
    let load: Vec<_> = (1..=3)
        .flat_map(|node| {
            [(lab.network(node % 3 + 1), port(node)), (network_of_client(&lab, node), by_name)]
        })
        .map(|(network, address)| {
            let request = move || fetch(address, Duration::from_secs(3));
            Requester::start(&network, Duration::from_millis(50), request)
        })
        .collect();
    let mut monitor = DnsMonitor::start(&lab);
    for order in ["start-first", "stop-first"] {
        let old = addresses(&lab, 1, "tasks.web");
        let update = ["service", "update", "--detach", "--force", "--update-order", order];
        lab.docker(1, &[&update[..], &["--update-parallelism", "2", "web"]].concat());
        lab.wait("all nodes know the new tasks, and no other", || {
            addresses(&lab, 1, "tasks.web").is_disjoint(&old) && all_tasks_respond(&lab)
        });
        monitor.watch(&lab, (1..=lab.nodes).collect(), &old);
        assert_eq!(addresses(&lab, 3, "web"), before, "a service keeps its address");
    }
    monitor.verify();
    for load in load {
        let mut responders = BTreeSet::new();
        for (_, page) in load.stop() {
            match page {
                Ok(name) => drop(responders.insert(name)),
                // A container that has just started may not listen yet.
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{error}"),
            }
        }
        assert!(responders.len() > 4, "old and new tasks respond: {responders:?}");
    }
}

/// moby/moby#51672: some packets between containers on different nodes were lost.
#[tier::wide]
fn no_packet_between_containers_of_two_nodes_is_lost_or_too_large() {
    let lab = with_web();
    for node in 1..=3 {
        for ip in addresses(&lab, node, "tasks.web").iter().map(Ipv4Addr::to_string) {
            // The packets fill the tunnel's MTU exactly and must not be fragmented.
            let send = ["-q", "-c", "100", "-i", "0.002", "-W", "5", "-M", "do", "-s", "1422", &ip];
            let output = in_client(&lab, node).arg("ping").args(send).output();
            let output_text = all_output(&output.expect("nsenter starts"));
            assert!(output_text.contains("100 received"), "node {node} to {ip}: {output_text}");
        }
    }
}

/// Some VLANs, Wi-Fi bridges and VPNs carry less than Ethernet's 1,500 bytes.
#[tier::wide]
fn containers_adapt_to_a_smaller_lan_mtu() {
    let lab = with_busybox(2);
    for node in 1..=2 {
        let result = lab.on_node(node, "ip").args(["link", "set", "eth0", "mtu", "1380"]).status();
        assert!(result.is_ok_and(|status| status.success()));
    }
    lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
    create(&lab, "asker", &["--mode", "global", "--network", "back"], "exec sleep 9999");
    let options =
        ["--network", "back", "--publish", "8080:80", "--constraint", "node.hostname==board2"];
    create(&lab, "web", &options, "exec httpd -f -h /bin");
    lab.wait("all tasks run", || {
        client_pid(&lab, 1).is_some() && addresses(&lab, 1, "tasks.web").len() == 1
    });
    let by_name = addresses(&lab, 1, "web").pop_first().expect("an address");
    for (mut client, host) in
        [(in_client(&lab, 1), by_name.to_string()), (lab.on_node(1, "env"), port(1).to_string())]
    {
        client.args([
            "curl",
            "--silent",
            "--fail",
            "--max-time",
            "5",
            &format!("http://{host}/busybox"),
        ]);
        lab.wait("megabytes arrive", || client.output().is_ok_and(|it| it.status.success()));
    }
    let task = addresses(&lab, 1, "tasks.web").pop_first().expect("an address").to_string();
    let ping = |pmtu_mode: &str, size: &str| {
        let send = ["ping", "-c", "5", "-i", "0.1", "-W", "2", "-M", pmtu_mode, "-s", size, &task];
        all_output(&in_client(&lab, 1).args(send).output().expect("nsenter starts"))
    };
    let too_large = ping("do", "1422");
    assert!(too_large.contains("mtu = 1330"), "the MTU is reported: {too_large}");
    for output_text in [ping("do", "1302"), ping("dont", "4000")] {
        assert!(output_text.contains("5 received"), "{output_text}");
    }
}

/// A DHCP server may change a node's address at any time.
#[tier::wide]
fn a_node_with_a_new_address_becomes_reachable_and_restarts_nothing() {
    let lab = with_web();
    let containers =
        || (1..=lab.nodes).map(|node| lab.container_processes(node)).collect::<Vec<_>>();
    let (before, leader) = (containers(), lab.leader(1).expect("a leader"));
    let computer = Computer::attach(&lab);
    let load = [leader % 3 + 1, leader + 50]
        .map(|node| Requester::fetching(&computer.network, REQUEST_INTERVAL, port(node)));
    let changed_at = Instant::now();
    for change in [format!("del 10.67.0.{leader}/24"), format!("add 10.67.0.{}/24", leader + 50)] {
        let mut command = lab.on_node(leader, "ip");
        command.arg("address").args(change.split(' ')).args(["dev", "eth0"]);
        assert!(command.status().is_ok_and(|status| status.success()), "{change}");
    }
    lab.wait("containers reach each other", || all_tasks_respond(&lab));
    let url = format!("http://10.67.0.{}:8080/", leader + 50);
    lab.wait("the port responds", || {
        let mut command = lab.on_node(leader % 3 + 1, "curl");
        let request = command.args(["--silent", "--fail", "--max-time", "1", &url]);
        request.output().is_ok_and(|output| output.status.success())
    });
    let benchmark = "address-change";
    figures::record(benchmark, changed_at.elapsed().as_secs_f64(), "s");
    sleep(Duration::from_secs(2));
    for requester in load {
        figures::record(benchmark, requester.outage(changed_at).0, "s");
    }
    assert_eq!(containers(), before);
}

/// A page that queries its backend, resolved through `/etc/resolv.conf`.
const PAGE: &str = r#"mkdir -p /tmp/cgi-bin; cat > /tmp/cgi-bin/page <<'END'
#!/bin/sh
server=$(awk '/^nameserver/ { print $2; exit }' /etc/resolv.conf)
address=$(nslookup "$BEHIND" "$server" | awk '/^Address: [0-9.]+$/ { last = $2 } END { print last }')
printf 'Content-Type: text/plain\r\n\r\n'
echo "$BEHIND"
wget -q -O - "http://$address$AT"
END
chmod +x /tmp/cgi-bin/page; exec httpd -f -h /tmp"#;

#[tier::wide]
fn a_proxy_an_application_and_a_database_serve_requests_on_every_node() {
    let lab = with_busybox(nodes());
    for network in ["front", "back"] {
        lab.docker(1, &["network", "create", "--driver", "overlay", network]);
    }
    let mount = ["--mount", "type=volume,src=rows,dst=/data", "--constraint"];
    let options = [&["--network", "back"][..], &mount, &["node.hostname==board2"]].concat();
    let rows = "[ -e /data/row ] || hostname > /data/row; exec httpd -f -h /data";
    create(&lab, "database", &options, rows);
    let both_networks = ["--network", "front", "--network", "back", "--replicas", "2"];
    let upstream = ["--env", "BEHIND=database", "--env", "AT=/row"];
    create(&lab, "application", &[&both_networks[..], &upstream].concat(), PAGE);
    let outside = ["--network", "front", "--publish", "8080:80"];
    let upstream = ["--env", "BEHIND=application", "--env", "AT=/cgi-bin/page"];
    create(&lab, "proxy", &[&outside[..], &upstream].concat(), PAGE);
    let page = |node: u8| {
        let url = format!("http://10.67.0.{node}:8080/cgi-bin/page");
        let mut command = lab.on_node(node % 3 + 1, "curl");
        all_output(&command.args(["--silent", "--max-time", "5", &url]).output().expect("curl"))
    };
    let is_complete = |text: &str| {
        let lines: Vec<&str> = text.lines().collect();
        lines.len() == 3 && lines[..2] == ["application", "database"]
    };
    lab.wait("every node responds", || (1..=lab.nodes).all(|node| is_complete(&page(node))));
    let (before, containers) = (page(1), lab.container_processes(2));
    lab.docker(1, &["service", "update", "--detach", "--force", "database"]);
    lab.wait("the next database has the same rows", || {
        lab.container_processes(2) != containers && (1..=3).all(|node| page(node) == before)
    });
}

/// As Pi-hole and AdGuard Home do.
#[tier::wide]
fn a_container_serves_dns_on_port_53_and_still_resolves_services() {
    let lab = with_busybox(1);
    lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
    create(&lab, "asker", &["--network", "back", "--publish", "53:53/udp"], "exec sleep 9999");
    lab.wait("the client runs", || client_pid(&lab, 1).is_some());
    let bind = |network: PathBuf, address: &'static str| {
        on(&network, move || UdpSocket::bind(address))
            .join()
            .expect("join the thread")
            .expect("bind the port")
    };
    let server = bind(network_of_client(&lab, 1), "0.0.0.0:53");
    server.set_read_timeout(Some(Duration::from_millis(200))).expect("a valid timeout");
    let computer = Computer::attach(&lab);
    let client = bind(computer.network.clone(), "10.67.0.200:0");
    lab.wait("the server sees the client address", || {
        client.send_to(b"?", "10.67.0.1:53").expect("send the data");
        server
            .recv_from(&mut [0])
            .is_ok_and(|(_, from)| client.local_addr().is_ok_and(|it| it == from))
    });
    // Simulate a VPN that installs its own firewall.
    assert!(
        in_client(&lab, 1).args(["nft", "flush", "ruleset"]).status().is_ok_and(|it| it.success())
    );
    assert_eq!(addresses(&lab, 1, "asker").len(), 1);
    let _node_listener = listen_in(lab.daemon(1).expect("a running daemon"));
    let reached = on(&network_of_client(&lab, 1), || {
        [53, 9000].map(|port| {
            TcpStream::connect_timeout(&([127, 0, 0, 11], port).into(), Duration::from_secs(2))
                .is_ok()
        })
    });
    assert_eq!(reached.join().expect("join the thread"), [true, false], "only DNS is reachable");
}

#[tier::wide]
fn a_container_reaches_the_api_but_not_the_peer_port_of_any_node() {
    let lab = with_web();
    let reaches = |ip: [u8; 4], port| {
        let address = (ip, port).into();
        let connect = move || TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok();
        on(&network_of_client(&lab, 1), connect).join().expect("join the thread")
    };
    let (own, gateway, other) = ([10, 67, 0, 1], [169, 254, 1, 1], [10, 67, 0, 2]);
    lab.wait("the container reaches nodes", || reaches(own, 8080) && reaches(other, 7443));
    assert!(reaches(own, 2376) && reaches(own, 7443) && reaches(gateway, 7443));
    for (ip, port) in [(own, 7420), (gateway, 7420), (other, 7420)] {
        assert!(!reaches(ip, port), "{ip:?} at {port}");
    }
}
