//! The cluster as its LAN's DNS and DHCP server, and clashes with the LAN's addresses.

use std::{
    fs::File,
    os::fd::AsFd,
    process::{Child, Command},
    thread::JoinHandle,
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_network::uplink::{self, Origin, Settings, Status};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::sync::watch;

use crate::{
    computer::Computer,
    lab::{Lab, all_output},
    project::Project,
};

const DNSMASQ: &str = "/usr/sbin/dnsmasq";
const OPTIONS: &str = "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --no-ping --leasefile-ro \
    --dhcp-authoritative --dhcp-range=10.67.0.1,10.67.0.40,1h \
    --dhcp-option=3,10.67.0.200 --dhcp-option=6,10.67.0.53";

/// An appliance's DHCP client in the namespace of a lab node, which has none of its own.
struct Uplink {
    status: watch::Receiver<Status>,
    thread: JoinHandle<()>,
}

impl Uplink {
    fn start(lab: &Lab, node: u8) -> Self {
        let settings = Settings {
            interface: Some("eth0".to_owned()),
            resolv_conf: lab.directory().join(format!("resolv-{node}.conf")),
            leases: Some(lab.directory().join(format!("{node}/data/leases"))),
            ..Settings::new(&format!("board{node}"))
        };
        let namespace = File::open(lab.network(node)).unwrap();
        let (sender, status) = watch::channel(Status::default());
        let thread = std::thread::spawn(move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                tokio::select! {
                    ended = uplink::run(settings, sender.clone()) => panic!("{ended:?}"),
                    () = sender.closed() => {}
                }
            });
        });
        Self { status, thread }
    }

    fn stop(self) {
        drop(self.status);
        self.thread.join().unwrap();
    }

    fn has_lease(&self, node: u8) -> bool {
        let expected = (std::net::IpAddr::from([10, 67, 0, node]), Origin::Dhcp);
        self.status.borrow().addresses.iter().any(|it| (it.address, it.origin) == expected)
    }
}

/// The router's DHCP server, which the cluster replaces.
struct Router(Child);

impl Drop for Router {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

fn ip(lab: &Lab, node: u8, arguments: &str) -> String {
    let output = lab.on_node(node, "ip").args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "ip {arguments}: {}", all_output(&output));
    all_output(&output)
}

/// Deploys a dnsmasq image that resolves `nas.lan` to `192.0.2.VERSION`.
fn deploy_dnsmasq(project: &Project, version: u8) {
    let linked = all_output(&Command::new("ldd").arg(DNSMASQ).output().unwrap());
    let record = format!("--address=/nas.lan/192.0.2.{version}");
    let mut image = ImageBuilder::new()
        .file("/etc/passwd", FileContent::Bytes("nobody:x:65534:65534::/:/\n".into()), 0o644)
        .entrypoint([DNSMASQ, &record]);
    for file in linked.split_whitespace().filter(|word| word.starts_with('/')).chain([DNSMASQ]) {
        image = image.file(file, FileContent::Copy(file.into()), 0o755);
    }
    let archive = File::create(project.lab.directory().join("dnsmasq.tar")).unwrap();
    image.write_archive(&format!("dnsmasq:{version}").parse().unwrap(), archive).unwrap();
    let stack = format!(
        "
services:
  dns:
    image: dnsmasq:{version}
    command: {OPTIONS}
    cap_add: [NET_ADMIN]
    stop_signal: SIGKILL
    networks: {{lan: {{ipv4_address: 10.67.0.53}}}}
networks:
  lan:
    driver: macvlan
    ipam: {{config: [{{subnet: 10.67.0.0/24, gateway: 10.67.0.200}}]}}
"
    );
    project.write("dns.yaml", &stack);
    project.run("docker load -i ../dnsmasq.tar && bramble stack deploy --detach -c dns.yaml home");
}

fn await_dns_and_dhcp(lab: &Lab, computer: &Computer, version: u8) {
    for (line, expected) in [
        ("nslookup -type=a nas.lan 10.67.0.53", format!("192.0.2.{version}")),
        ("udhcpc -fnq -r 10.67.0.30 -s /bin/true", "obtained from 10.67.0.53".to_owned()),
    ] {
        lab.wait(line, || {
            let output =
                computer.command("timeout").args(["1", "busybox"]).args(line.split(' ')).output();
            all_output(&output.unwrap()).contains(&expected)
        });
    }
}

#[tier::wide]
fn dnsmasq_serves_the_lan_through_an_update_a_failover_and_a_cold_start() {
    const NODES: [u8; 3] = [1, 2, 3];
    let project = Project::new(3);
    let (lab, computer) = (&project.lab, Computer::attach(&project.lab));
    let hosts = NODES.map(|node| format!("--dhcp-host=board{node},10.67.0.{node}"));
    let router =
        Router(computer.command(DNSMASQ).args(OPTIONS.split(' ')).args(hosts).spawn().unwrap());
    let uplinks = NODES.map(|node| Uplink::start(lab, node));
    lab.wait("the router's leases", || {
        uplinks.iter().zip(NODES).all(|(it, node)| it.has_lease(node))
    });
    drop(router);
    lab.wait("the gateway is a resolver", || uplinks[0].status.borrow().dns.len() == 2);

    for version in [1, 2] {
        deploy_dnsmasq(&project, version);
        await_dns_and_dhcp(lab, &computer, version);
    }
    lab.wait("dnsmasq is the only resolver", || {
        uplinks.iter().all(|it| it.status.borrow().dns.len() == 1)
    });

    lab.wait("the task is reported", || lab.running(1, "home_dns").len() == 1);
    let server = lab.running(1, "home_dns")[0];
    crate::prefetch::await_spare(&project, server);
    lab.kill(server);
    await_dns_and_dhcp(lab, &computer, 2);

    for (uplink, node) in uplinks.into_iter().zip(NODES) {
        uplink.stop();
        lab.kill(node);
        ip(lab, node, "-4 address flush dev eth0");
    }
    let uplinks = NODES.map(|node| {
        lab.start(node);
        Uplink::start(lab, node)
    });
    await_dns_and_dhcp(lab, &computer, 2);
    lab.wait_until_ready();
    // The server has no record of these leases. Its own node's broadcasts do not reach it.
    lab.wait("dnsmasq confirms the old addresses", || {
        uplinks.iter().zip(NODES).filter(|(it, node)| it.has_lease(*node)).count() >= 2
    });
    uplinks.into_iter().for_each(Uplink::stop);
}

#[tier::wide]
fn a_macvlan_task_starts_on_a_node_that_has_no_lease() {
    let project = Project::new(1);
    let (lab, computer) = (&project.lab, Computer::attach(&project.lab));
    ip(lab, 1, "-4 address flush dev eth0");
    deploy_dnsmasq(&project, 1);
    ip(lab, 1, "address add 169.254.7.7/16 dev eth0");
    await_dns_and_dhcp(lab, &computer, 1);
}

#[tier::wide]
fn a_clash_with_a_route_is_reported_and_its_remedy_frees_the_range() {
    let project = Project::new(2);
    let lab = &project.lab;
    let set_all = |availability: &str| {
        project.run(&format!(
            "docker node ls -q | xargs -n1 docker node update --availability {availability}"
        ));
    };
    let is_served = || {
        project.reaches(1, "10.67.0.2:8080/hostname")
            && project.reaches(2, "10.67.0.1:8080/hostname")
    };
    project.run("docker service create -d --name web -p 8080:80 busybox httpd -f -h /etc");
    lab.wait("the port responds", is_served);

    ip(lab, 1, "route add 10.228.0.0/24 via 10.67.0.200");
    project.await_output("docker node inspect board1", "(10.228.0.0/16) overlaps 10.228.0.0/24");
    let node = project.run("docker node inspect board1");
    let remedy = node.split('`').find(|part| part.starts_with("docker network create")).unwrap();
    set_all("drain");
    project.await_output(&format!("{remedy} && echo replaced"), "replaced");
    set_all("active");
    project.await_output("docker network inspect ingress", "10.229.0.0/16");
    lab.wait("the port responds again", is_served);
    lab.wait("the old node addresses are routed to the LAN", || {
        (1..=2).all(|host| {
            ip(lab, 1, &format!("route get 10.228.0.{host}")).contains("via 10.67.0.200")
        })
    });
}
