//! The cost of a socket that lists the whole cluster.

use std::process::Command;

use bramble_tests::figures;

use crate::lab::Lab;

const CONTAINERS: usize = 200;
const REQUESTS: usize = 21;

/// The median time, in seconds, that the cluster-wide list takes.
fn listing_time(nodes: u8) -> f64 {
    let lab = Lab::with_whoami(nodes);
    let replicas = format!("--replicas={CONTAINERS}");
    lab.docker(1, &["service", "create", "--detach", "--name=web", &replicas, "whoami"]);
    lab.wait("all tasks run", || lab.running(1, "web").len() == CONTAINERS);
    let mut times = Vec::new();
    for _ in 0..REQUESTS {
        let mut curl = Command::new("curl");
        curl.args(["-s", "-H", "Bramble-View: cluster", "-w", "%{stderr}%{time_total}"]);
        curl.arg("--unix-socket").arg(lab.socket(1)).arg("http://node/containers/json");
        let output = curl.output().unwrap();
        let listed: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(listed.len(), CONTAINERS);
        times.push(String::from_utf8_lossy(&output.stderr).parse::<f64>().unwrap());
    }
    times.sort_by(f64::total_cmp);
    times[REQUESTS / 2]
}

#[tier::release]
fn a_list_of_five_nodes_costs_little_more_than_one() {
    figures::record("cluster-list", listing_time(5) / listing_time(1), "times");
}
