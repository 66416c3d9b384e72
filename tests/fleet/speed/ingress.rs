//! The outage of HTTPS after the loss of a node, and what ingress costs.

use std::{
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use bramble_tests::figures;

use super::MIB;
use crate::{
    footprint::memory,
    ingress::fixture::{FLOATING, Home, PROXY},
};

const URL: &str = "https://photos.example.org";
const ROUTE: &str = "-l bramble.ingress=photos.example.org:8000 --mode global";
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// A slower request counts as failed.
const REQUEST_TIMEOUT: &str = "0.35";
/// Enough to cover the election and the removal of the lost node's tasks.
const REQUESTS: usize = 80;

#[test]
fn https_recovers_after_a_node_is_lost() {
    let home = Home::new(3);
    let lab = &home.project.lab;
    home.create("photos", ROUTE);
    for id in ["ingress-failover-holder", "ingress-failover-leader", "ingress-failover-other"] {
        let outages = (0..figures::rounds(5)).map(|_| {
            lab.wait_until_whole();
            sleep(Duration::from_secs(3));
            lab.wait("all tasks run", || {
                [PROXY, "photos"].iter().all(|it| lab.running(1, it).len() == 3)
            });
            let (holder, leader) = (home.floating_ip_holder(), lab.leader(1).unwrap());
            for host in [1, 2, 3, FLOATING] {
                home.await_page(host, URL, "photos for");
            }
            let lost = match id {
                "ingress-failover-holder" => holder,
                "ingress-failover-leader" => leader,
                _ => (1..=3).find(|node| ![holder, leader].contains(node)).unwrap(),
            };
            let outage = outage(&home, lost);
            println!("holder {holder}, leader {leader}, lost {lost}: {outage:?}");
            lab.heal(lost);
            outage
        });
        figures::tell(id, outages.max().unwrap().as_secs_f64(), "s");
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

#[test]
fn the_proxy_uses_memory_only_while_a_route_exists() {
    let home = Home::new(1);
    let lab = &home.project.lab;
    let resident = || memory(&lab.container_processes(1), "Rss:").abs() / MIB;
    home.create("photos", "-l bramble.ingress=photos.example.org:8000 --replicas 0");
    home.await_page(1, URL, "[503]");
    figures::tell("ingress-memory", resident(), "MiB");
    home.project.run("docker service rm photos");
    home.await_page(1, "http://bramble.local", "[307]");
    sleep(Duration::from_secs(15));
    figures::tell("ingress-memory-unused", resident(), "MiB");
}
