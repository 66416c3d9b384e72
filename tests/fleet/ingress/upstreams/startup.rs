//! The connections that a proxy accepts as soon as it starts.

use std::{
    collections::BTreeSet,
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{Client, Home, RESPOND};
use crate::ingress::fixture::PROXY;

/// The dashboard would answer on port 80 until the proxy starts.
const PORT: u16 = 8080;
/// How long a node gets to act on the assignment of a quorum that has returned.
const OBSERVATION: Duration = Duration::from_secs(3);

#[tier::wide]
fn a_new_proxy_keeps_its_first_connection() {
    let home = unrouted_home(1);
    add_route(&home);
    await_reuse_on(&home, &mut Client::connect_first(&home, 1, PORT));
}

#[tier::wide]
fn a_proxy_that_starts_without_a_quorum_keeps_connections_when_it_returns() {
    let home = unrouted_home(2);
    let lab = &home.project.lab;
    let manager = lab.leader(1).unwrap();
    let worker = 3 - manager;
    let record = lab.directory().join(format!("{worker}/data/cold-start"));
    let size = || fs::metadata(&record).map_or(0, |metadata| metadata.len());
    lab.wait("the application is saved", || size() > 0);
    let unrouted = size();
    add_route(&home);
    let url = format!("http://web.local:{PORT}");
    home.await_page(worker, &url, "[200]");
    lab.wait("the proxy's configuration is saved", || size() > unrouted + 2_000);

    lab.kill(manager);
    lab.kill(worker);
    lab.start(worker);
    home.await_page(worker, &url, "[200]");
    let mut client = Client::connect(&home, worker, PORT);
    client.send("GET", "web.local");
    lab.start(manager);
    lab.wait_until_ready();
    lab.wait("both proxies run", || lab.running(manager, PROXY).len() == 2);
    home.await_page(manager, &url, "[200]");
    let returned = Instant::now();
    while returned.elapsed() < OBSERVATION {
        client.send("GET", "web.local");
        sleep(Duration::from_millis(50));
    }
    await_reuse_on(&home, &mut client);
}

fn unrouted_home(nodes: u8) -> Home {
    let home = Home::new(nodes);
    // A node that is marked down on a busy host would get a new proxy.
    home.project.lab.allow_slow_restarts();
    home.project.run(&format!("bramble ingress config --http-port {PORT}"));
    home.create_caddy("web", "--mode global", RESPOND);
    home.project.await_output("docker service ls", &format!("{nodes}/{nodes}"));
    home
}

fn add_route(home: &Home) {
    home.project.run("docker service update -d --label-add bramble.ingress=web.local:8000 web");
}

/// Only the node's own configuration reuses upstream connections, so the client has outlived its
/// loading when this returns.
fn await_reuse_on(home: &Home, client: &mut Client) {
    home.project.lab.wait("connections are reused", || {
        BTreeSet::from_iter((0..200).map(|_| client.send("GET", "web.local"))).len() <= 32
    });
}
