//! Certificates from Pebble, which rejects three in ten valid nonces throughout.

mod pebble;

use std::{collections::BTreeSet, fs, thread::sleep, time::Duration};

use serde_json::json;

use self::pebble::{DNS, DUCKDNS, Pebble};
use crate::{computer::ip, ingress::fixture::Home, prefetch::await_spare};

const PHOTOS: &str = "photos.example.test";
const BROKEN: &str = "broken.example.test";
const VAULT: &str = "vault.home.test";
const OUTSIDE: &str = "203.0.113.9";
const NODES: [u8; 3] = [1, 2, 3];
const ORDERED: &str = "Added order";
const ISSUED: &str = "Issued certificate";

#[tier::wide]
fn certificates_are_issued_once_renewed_and_served_by_every_node() {
    let home = Home::new(3);
    let mut pebble = Pebble::new(&home);
    let directory = pebble.start_ca(14_000, 90 * 86_400);
    let first = http_validation_waits_for_every_node(&home, &pebble, &directory);
    a_returning_route_keeps_its_certificate_until_renewed(&home, &pebble, &first);
    let survivors = a_new_leader_resumes_a_dns_order(&home, &pebble);

    // Another CA replaces the certificate, and the short lifetime makes a renewal due.
    let directory = pebble.start_ca(15_000, 12);
    let host = home.project.lab.docker_host(survivors[0]);
    home.project
        .run(&format!("DOCKER_HOST={host} bramble ingress cert config --directory {directory}"));
    let mut seen = BTreeSet::new();
    home.project.lab.wait("a short-lived certificate is renewed automatically", || {
        seen.extend(served(&home, &pebble, survivors[1], VAULT));
        seen.len() >= 2
    });

    let command = format!("DOCKER_HOST={host} bramble ingress cert");
    home.project.refused(&format!("{command} rm {VAULT}"), "--disable");
    home.project.run(&format!("{command} config --disable && {command} rm {VAULT}"));
    home.await_page(survivors[1], &format!("http://{VAULT}"), "web for");
}

fn http_validation_waits_for_every_node(home: &Home, pebble: &Pebble, directory: &str) -> String {
    let (project, lab) = (&home.project, &home.project.lab);
    pebble.change_dns("add-a", &json!({"host": BROKEN, "addresses": ["10.67.0.200"]}));
    home.create("web", &format!("-l bramble.ingress={PHOTOS}:8000,{BROKEN}:8000,web.local:8000"));
    for node in NODES {
        home.await_page(node, &format!("http://{PHOTOS}"), "web for");
    }
    project.refused(&format!("bramble ingress cert renew {PHOTOS}"), "config --enable");

    // The CA's address is outside the LAN, and the route is private.
    ip(&home.computer.network, &["address", "add", OUTSIDE, "dev", "eth0"]);
    ip(&lab.network(2), &["route", "add", OUTSIDE, "via", "10.67.0.200"]);
    ip(&home.computer.network, &["route", "add", "10.67.0.2", "dev", "eth0", "src", OUTSIDE]);
    home.await_page(2, &format!("http://{PHOTOS}"), "[404]");

    // The CA asks node 2, but the proxy of node 3 cannot load the token yet.
    let is_proxy =
        |pid: &u32| fs::read(format!("/proc/{pid}/comm")).is_ok_and(|it| it == b"caddy\n");
    let proxy = lab.container_processes(3).into_iter().find(is_proxy).unwrap();
    project.run(&format!("kill -STOP {proxy}"));
    project.run(&format!(
        "bramble ingress cert config --enable --directory {directory} --ca-file server.pem"
    ));
    lab.wait("both names are ordered", || pebble.count("ca", ORDERED) >= 2);
    sleep(Duration::from_secs(2));
    assert_eq!(pebble.count("ca", "POST /chalZ/"), 0);
    project.run(&format!("kill -CONT {proxy}"));
    lab.wait("the CA issues a certificate", || pebble.count("ca", ISSUED) > 0);
    ip(&home.computer.network, &["route", "delete", "10.67.0.2"]);
    let certificate = await_same(home, pebble, &NODES, PHOTOS, "");
    assert!(pebble.count("ca", "POST /chalZ/") > 0);

    project.await_output("bramble ingress cert ls", "forward port 80");
    project.await_output("bramble why", &format!("certificate {BROKEN} was not issued"));
    let metrics =
        format!("curl -s --unix-socket {} http://node/metrics/cluster", lab.socket(1).display());
    project.await_output(&format!("{metrics} | grep certificate_expiry_timestamp"), PHOTOS);
    project.refused("bramble ingress cert renew web.local", "not found");
    certificate
}

fn a_returning_route_keeps_its_certificate_until_renewed(
    home: &Home,
    pebble: &Pebble,
    first: &str,
) {
    route(home, "web.local");
    home.project.lab.wait("the route is gone", || served(home, pebble, 1, PHOTOS).is_none());
    route(home, PHOTOS);
    assert_eq!(await_same(home, pebble, &NODES, PHOTOS, ""), first);
    assert_eq!(pebble.count("ca", ISSUED), 1);

    home.project.run("bramble ingress cert config --email admin@example.test");
    let renew = format!("bramble ingress cert renew {PHOTOS}");
    for _ in 0..3 {
        home.project.run(&renew);
    }
    home.project.refused(&renew, "4 times within a week");
    await_same(home, pebble, &NODES, PHOTOS, first);
    assert_eq!(pebble.count("ca", ISSUED), 4);
}

/// Orders a wildcard through a delegated record. Returns the nodes that survive.
fn a_new_leader_resumes_a_dns_order(home: &Home, pebble: &Pebble) -> Vec<u8> {
    let (project, lab) = (&home.project, &home.project.lab);
    let delegation = json!({"host": "_acme-challenge.home.test", "target": "home.duckdns.org."});
    pebble.change_dns("set-cname", &delegation);
    project.write("token", "wrong-token");
    project.run(&format!(
        "bramble ingress cert config --dns-provider duckdns --dns-token-file token \
         --dns-api {DUCKDNS} --dns-resolver {DNS} --wildcard home.test"
    ));
    route(home, VAULT);
    project.await_output("bramble ingress cert ls", "check the token");
    let before = [ORDERED, ISSUED].map(|text| pebble.count("ca", text));
    await_spare(project, lab.running(1, "web")[0]);

    project.write("hold", "");
    project.write("token", "\u{feff}right-token\r\n");
    project.run("bramble ingress cert config --dns-token-file token");
    lab.wait("the leader publishes the record", || pebble.count("duckdns", "set-txt") > 0);
    let mut leader = None;
    lab.wait("a leader", || {
        leader = lab.leader(1);
        leader.is_some()
    });
    lab.kill(leader.unwrap());
    project.run("rm hold");
    let survivors: Vec<u8> = NODES.into_iter().filter(|node| Some(*node) != leader).collect();
    await_same(home, pebble, &survivors, VAULT, "");
    lab.wait("the record is removed", || pebble.count("duckdns", "clear-txt") > 0);
    assert_eq!([ORDERED, ISSUED].map(|text| pebble.count("ca", text)), [before[0], before[1] + 1]);
    for node in NODES {
        let log = fs::read_to_string(lab.directory().join(format!("{node}/log"))).unwrap();
        assert!(!["wrong-token", "right-token", "PRIVATE KEY"].iter().any(|it| log.contains(it)));
    }
    survivors
}

fn route(home: &Home, host: &str) {
    home.project
        .run(&format!("docker service update -d --label-add bramble.ingress={host}:8000 web"));
}

/// The certificate that a node serves, if the latest CA issued it for the host name.
fn served(home: &Home, pebble: &Pebble, node: u8, host: &str) -> Option<String> {
    let mut client = home.computer.command("timeout");
    client.args(["10", "openssl", "s_client", "-connect", &format!("10.67.0.{node}:443")]);
    client.args(["-servername", host, "-verify_hostname", host, "-verify_return_error"]);
    client.args(["-no_check_time", "-CAfile"]).arg(pebble.directory.join("root.pem"));
    let output = client.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let certificate = text.split_once("BEGIN CERTIFICATE")?.1.split_once("END CERTIFICATE")?.0;
    output.status.success().then(|| certificate.to_owned())
}

/// Waits until the nodes serve one certificate other than `previous`.
fn await_same(home: &Home, pebble: &Pebble, nodes: &[u8], host: &str, previous: &str) -> String {
    let mut certificate = None;
    home.project.lab.wait(&format!("every node serves the same certificate for {host}"), || {
        certificate = served(home, pebble, nodes[0], host).filter(|it| it != previous);
        certificate.is_some()
            && nodes[1..].iter().all(|node| served(home, pebble, *node, host) == certificate)
    });
    certificate.unwrap()
}
