//! The outage of HTTPS after the loss of a node, and what ingress costs.

use std::{
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use bramble_tests::figures;

use super::MIB;
use crate::{
    footprint::memory,
    ingress::{
        fixture::{FLOATING, Home, PROXY},
        http::Client,
    },
};

const URL: &str = "https://photos.example.org";
const ROUTE: &str = "-l bramble.ingress=photos.example.org:8000 --mode global";
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// A slower request counts as failed.
const REQUEST_TIMEOUT: &str = "0.35";
/// Enough to cover the election and the removal of the lost node's tasks.
const REQUESTS: usize = 80;

#[tier::release]
fn https_recovers_after_a_node_is_lost() {
    let home = Home::new(3);
    let lab = &home.project.lab;
    home.create("photos", ROUTE);
    for role in ["holder", "leader", "other"] {
        let outages = (0..figures::rounds(3)).map(|_| {
            lab.wait_until_ready();
            sleep(Duration::from_secs(3));
            lab.wait("all tasks run", || {
                [PROXY, "photos"].iter().all(|it| lab.running(1, it).len() == 3)
            });
            let (holder, leader) = (home.floating_ip_holder(), lab.leader(1).unwrap());
            for host in [1, 2, 3, FLOATING] {
                home.await_page(host, URL, "photos for");
            }
            let lost = match role {
                "holder" => holder,
                "leader" => leader,
                _ => (1..=3).find(|node| ![holder, leader].contains(node)).unwrap(),
            };
            let outage = outage(&home, lost);
            println!("holder {holder}, leader {leader}, lost {lost}: {outage:?}");
            lab.heal(lost);
            outage
        });
        figures::record("ingress-failover", outages.max().unwrap().as_secs_f64(), "s");
    }
}

/// The time from the cut to the first response after which no request fails.
fn outage(home: &Home, lost: u8) -> Duration {
    home.project.lab.cut(lost);
    let cut = Instant::now();
    let request = || {
        let page = home.get(FLOATING, URL, &["-m", REQUEST_TIMEOUT]);
        page.contains("photos for").then(|| cut.elapsed())
    };
    let responses: Vec<Option<Duration>> = scope(|scope| {
        let requests = Vec::from_iter((0..REQUESTS).map(|_| {
            let thread = scope.spawn(request);
            sleep(REQUEST_INTERVAL);
            thread
        }));
        requests.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    responses.into_iter().rev().map_while(|time| time).min().unwrap_or_else(|| {
        home.await_page(FLOATING, URL, "photos for");
        cut.elapsed()
    })
}

#[tier::release]
fn the_proxy_uses_memory_only_while_a_route_exists() {
    let home = Home::new(1);
    let lab = &home.project.lab;
    let resident = || memory(&lab.container_processes(1), "Rss:").abs() / MIB;
    home.create("photos", "-l bramble.ingress=photos.example.org:8000 --replicas 0");
    home.await_page(1, URL, "[503]");
    figures::record("ingress-memory", resident(), "MiB");
    home.project.run("docker service rm photos");
    home.await_page(1, "http://bramble.local", "[307]");
    lab.wait("the proxy exits", || lab.container_processes(1).is_empty());
}

#[tier::release]
fn a_route_is_compared_with_caddy_configured_by_hand() {
    let home = Home::new(1);
    home.project.run("docker network create -d overlay web");
    let route = "--network web -l bramble.ingress=web.local:8000";
    home.create_caddy("web", route, "respond --listen :8000 --body hello");
    let port = "--network web -p mode=host,published=8080,target=80";
    home.create_caddy("manual", port, "reverse-proxy --from http://web.local --to web:8000");
    home.await_page(1, "http://web.local", "hello");
    home.await_page(1, "http://web.local:8080", "hello");
    let ratios = [1, 8, 32].map(|clients| {
        // Short alternating rounds give both the same background load.
        let rounds = (0..21).map(|_| load(&home, 80, clients) / load(&home, 8080, clients));
        let mut rounds = Vec::from_iter(rounds);
        rounds.sort_by(f64::total_cmp);
        println!("{clients} clients: {rounds:.2?}");
        rounds[rounds.len() / 2]
    });
    figures::record("ingress-request-time", ratios.into_iter().fold(0.0, f64::max), "times");
}

/// The seconds that a fixed number of requests take.
fn load(home: &Home, port: u16, clients: usize) -> f64 {
    let connections = Vec::from_iter((0..clients).map(|_| Client::connect(home, 1, port)));
    let started = Instant::now();
    scope(|scope| {
        for mut client in connections {
            scope.spawn(move || {
                for _ in 0..1_024 / clients {
                    assert_eq!(client.send("GET", "web.local"), "hello");
                }
            });
        }
    });
    started.elapsed().as_secs_f64()
}
