//! Convergence checks.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use super::history::{Services, services};
use crate::{
    http::{first_line, request},
    lab::Lab,
};

/// How long the cluster must stay converged.
const STABLE_FOR: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a task may take to move.
const MOVE_MILLISECONDS: u64 = 2_000;

/// Waits until all nodes agree and exactly the desired containers run. Returns the elapsed time and
/// the services, or the discrepancy on timeout.
///
/// Rebalancing briefly runs a second container per task. It must finish, but does not count towards
/// the elapsed time.
pub(super) fn wait(lab: &Lab, timeout: Duration) -> Result<(Duration, Services), String> {
    let started = Instant::now();
    let mut converged_at = None;
    let mut last = String::new();
    loop {
        match check(lab) {
            Ok((_, Some(rebalancing))) => {
                converged_at.get_or_insert_with(|| started.elapsed());
                last = format!("{rebalancing} is rebalancing");
            }
            Ok((services, None)) => {
                let since = *converged_at.get_or_insert_with(|| started.elapsed());
                if started.elapsed() > since + STABLE_FOR {
                    println!("  converged after {:.2} s; last: {last}", since.as_secs_f64());
                    return Ok((since, services));
                }
            }
            Err(error) => (converged_at, last) = (None, error),
        }
        if started.elapsed() > timeout {
            return Err(format!("no convergence within {timeout:?}: {last}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the services and any that is rebalancing, or the discrepancy.
fn check(lab: &Lab) -> Result<(Services, Option<String>), String> {
    let mut agreed = None;
    for node in 1..=lab.nodes {
        let get = |path| {
            let response = request(&lab.socket(node), "GET", path, None, TIMEOUT);
            let response = response.ok_or_else(|| format!("node {node} does not respond"))?;
            match response.status == 200 && !response.is_stale {
                true => Ok(response.body),
                false => Err(format!("node {node} returned {} or stale data", response.status)),
            }
        };
        let nodes = get("/nodes")?;
        let nodes = nodes.as_array().ok_or("no list of nodes")?;
        let ready = nodes.iter().filter(|node| node["Status"]["State"] == "ready").count();
        if ready != usize::from(lab.nodes) || nodes.len() != ready {
            return Err(format!("node {node} sees {ready} of {} nodes ready", nodes.len()));
        }
        let services = services(&get("/services")?).ok_or("an unexpected service")?;
        if agreed.get_or_insert_with(|| services.clone()) != &services {
            return Err(format!("node {node} lists different services"));
        }
    }
    let services = agreed.unwrap_or_default();
    let running = containers(lab);
    let mut rebalancing = None;
    for (name, observed) in &services {
        let count = running.get(&(name.clone(), observed.desired.revision)).copied().unwrap_or(0);
        if count == observed.desired.replicas + 1
            && rebalancing.is_none()
            && is_rebalancing(lab, name)
        {
            rebalancing = Some(name.clone());
        } else if count != observed.desired.replicas {
            return Err(format!("{name} has {count} containers of {}", observed.desired.replicas));
        }
    }
    let desired: u64 = services.values().map(|observed| observed.desired.replicas).sum();
    match running.values().sum::<u64>() - desired - u64::from(rebalancing.is_some()) {
        0 => Ok((services, rebalancing)),
        excess => Err(format!("{excess} extra containers are running")),
    }
}

/// Whether a service's newest task was just created by rebalancing.
fn is_rebalancing(lab: &Lab, service: &str) -> bool {
    let snapshot = first_line(&lab.socket(1), "/bramble/live", TIMEOUT).unwrap_or_default();
    let objects = snapshot["put"].as_object().into_iter().flatten();
    let tasks = objects.filter(|(key, it)| key.starts_with("task ") && it["name"] == service);
    tasks.map(|(_, task)| task).max_by_key(|task| task["created"].as_u64()).is_some_and(|task| {
        let until = task["created_at"].as_u64().map(|at| at + MOVE_MILLISECONDS);
        task["cause"] == "balanced" && snapshot["at"].as_u64() < until
    })
}

/// How many containers really run, by service and revision.
fn containers(lab: &Lab) -> BTreeMap<(String, u64), u64> {
    let mut found = BTreeMap::new();
    for process in (1..=lab.nodes).flat_map(|node| lab.container_processes(node)) {
        let environment = fs::read_to_string(format!("/proc/{process}/environ"));
        let environment = environment.unwrap_or_default();
        let value = |name| environment.split('\0').find_map(|line| line.strip_prefix(name));
        if let (Some(service), Some(revision)) = (value("SERVICE="), value("REVISION=")) {
            let key = (service.to_owned(), revision.parse().expect("a number"));
            *found.entry(key).or_insert(0) += 1;
        }
    }
    found
}
