//! A new router brings another subnet and another resolver.

use std::fs;

use super::remedies::{apply, assert_names, await_problem};
use crate::{
    computer::ip,
    ingress::{avahi::Avahi, fixture::Home},
    lab::all_output,
};

const STACK: &str = "services:
  web: {image: app, environment: {APP: web}, labels: {bramble.ingress: 'web.local:8000'}}
  hub: {image: busybox, network_mode: host}
  filter:
    image: app
    environment: {APP: filter}
    networks: {lan: {ipv4_address: '${FILTER}'}}
  admin: {image: app, environment: {APP: admin}, ports: ['10.67.0.1:8099:8000']}
networks:
  lan: {driver: macvlan, ipam: {config: [{subnet: 10.67.0.0/24, gateway: 10.67.0.200}]}}";

/// The computer stands for the router. The nodes get other last bytes, as they do from DHCP.
fn connect(home: &Home, network: &str, first: u8) {
    let lab = &home.project.lab;
    let computer = lab.directory().join("net/computer");
    ip(&computer, &["-4", "address", "flush", "dev", "eth0"]);
    ip(&computer, &["address", "add", &format!("{network}.200/24"), "dev", "eth0"]);
    for node in 1..=lab.nodes {
        let namespace = lab.network(node);
        let address = format!("{network}.{}/24", first + node - 1);
        ip(&namespace, &["-4", "address", "flush", "dev", "eth0"]);
        ip(&namespace, &["address", "add", &address, "dev", "eth0"]);
        let resolvers = format!("/proc/{}/root/etc/resolv.conf", lab.daemon(node).unwrap());
        fs::write(resolvers, format!("nameserver {network}.200\n")).unwrap();
    }
}

fn await_page(home: &Home, address: impl Fn() -> Option<String>, host: &str, text: &str) {
    let mut previous = String::new();
    home.project.lab.wait(&format!("{text} answers"), || {
        let response = address().map_or_else(
            || format!("{host} has no address"),
            |address| {
                let mut curl = home.computer.command("curl");
                curl.args(["-sS", "-m", "2", "--noproxy", "*", "-w", "[%{http_code}]"]);
                curl.args(["-H", &format!("Host: {host}"), &address]);
                format!("{address}: {}", all_output(&curl.output().unwrap()))
            },
        );
        // A timeout shows these.
        if response != previous {
            println!("{response}");
        }
        previous = response;
        previous.contains(text)
    });
}

#[tier::wide]
fn a_new_subnet_is_one_problem_whose_remedy_renumbers_everything() {
    let home = Home::new(3);
    let project = &home.project;
    project.write("house/compose.yml", STACK);
    project.write("house/.env", "FILTER=10.67.0.53\n");
    project.run("bramble stack deploy -c house/compose.yml house");
    home.floating_ip_holder();
    project.await_output("bramble problems", "No problems.");

    // The second node gets the address that the floating IP would have.
    connect(&home, "192.168.50", 49);
    let problem = await_problem(project, "lan_changed");
    assert_names(&problem, &["the floating IP (10.67.0.50)", "network house_lan", "house_filter"]);
    let avahi = Avahi::start(&home, "laptop");
    let by_name = || Some(format!("192.168.50.{}", avahi.resolve("web.local")?));
    await_page(&home, by_name, "web.local", "web for");
    project
        .await_output("bramble exec house_hub cat /etc/resolv.conf", "nameserver 192.168.50.200");
    project.await_output("bramble network renumber --dry-run", "10.67.0.1 -> 192.168.50.49");

    apply(project, &await_problem(project, "lan_changed"), 0);
    await_page(&home, || Some("192.168.50.52".to_owned()), "web.local", "web for");
    await_page(&home, || Some("192.168.50.53:8000".to_owned()), "filter", "filter for");
    await_page(&home, || Some("192.168.50.49:8099".to_owned()), "admin", "admin for");
    project.lab.wait("the name has the floating IP", || avahi.resolve("web.local") == Some(52));
    project.await_output("bramble problems", "No problems.");

    // The stored files have the new addresses, so deploying them again keeps the services working.
    project.run("bramble stack export house -o exported && ! grep -r 10.67 exported");
    project.run("cd exported && sh bramble-deploy.sh");
    await_page(&home, || Some("192.168.50.53:8000".to_owned()), "filter", "filter for");
}
