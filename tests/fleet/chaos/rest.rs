//! Convergence checks.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use super::ledger::{Services, services};
use crate::{
    http::{ask, first_line},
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
pub(super) fn wait(lab: &Lab, longest: Duration) -> Result<(Duration, Services), String> {
    let began = Instant::now();
    let mut well = None;
    let mut last = String::new();
    loop {
        match look(lab) {
            Ok((_, Some(moving))) => {
                well.get_or_insert_with(|| began.elapsed());
                last = format!("{moving} moves a task for balance");
            }
            Ok((services, None)) => {
                let since = *well.get_or_insert_with(|| began.elapsed());
                if began.elapsed() > since + STABLE_FOR {
                    println!("  at rest after {:.2} s; last: {last}", since.as_secs_f64());
                    return Ok((since, services));
                }
            }
            Err(wrong) => (well, last) = (None, wrong),
        }
        if began.elapsed() > longest {
            return Err(format!("no rest within {longest:?}: {last}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the services and any that is rebalancing, or the discrepancy.
fn look(lab: &Lab) -> Result<(Services, Option<String>), String> {
    let mut agreed = None;
    for node in 1..=lab.nodes {
        let get = |path| {
            let answer = ask(&lab.socket(node), "GET", path, None, TIMEOUT);
            let answer = answer.ok_or_else(|| format!("board {node} does not answer"))?;
            match answer.status == 200 && !answer.is_old {
                true => Ok(answer.body),
                false => Err(format!("board {node} says {}, or is behind", answer.status)),
            }
        };
        let nodes = get("/nodes")?;
        let nodes = nodes.as_array().ok_or("no list of nodes")?;
        let ready = nodes.iter().filter(|node| node["Status"]["State"] == "ready").count();
        if ready != usize::from(lab.nodes) || nodes.len() != ready {
            return Err(format!("board {node} sees {ready} of {} boards ready", nodes.len()));
        }
        let services = services(&get("/services")?).ok_or("a strange service")?;
        if agreed.get_or_insert_with(|| services.clone()) != &services {
            return Err(format!("board {node} knows other services"));
        }
    }
    let services = agreed.unwrap_or_default();
    let running = containers(lab);
    let mut moving = None;
    for (name, seen) in &services {
        let count = running.get(&(name.clone(), seen.wanted.revision)).copied().unwrap_or(0);
        if count == seen.wanted.replicas + 1 && moving.is_none() && is_balanced_last(lab, name) {
            moving = Some(name.clone());
        } else if count != seen.wanted.replicas {
            return Err(format!("{name} has {count} containers of {}", seen.wanted.replicas));
        }
    }
    let wanted: u64 = services.values().map(|seen| seen.wanted.replicas).sum();
    match running.values().sum::<u64>() - wanted - u64::from(moving.is_some()) {
        0 => Ok((services, moving)),
        more => Err(format!("{more} containers too many run")),
    }
}

/// Whether a service's newest task was just created by rebalancing.
fn is_balanced_last(lab: &Lab, service: &str) -> bool {
    let picture = first_line(&lab.socket(1), "/bramble/live", TIMEOUT).unwrap_or_default();
    let things = picture["put"].as_object().into_iter().flatten();
    let tasks = things.filter(|(key, it)| key.starts_with("task ") && it["name"] == service);
    tasks.map(|(_, task)| task).max_by_key(|task| task["created"].as_u64()).is_some_and(|task| {
        let until = task["created_at"].as_u64().map(|at| at + MOVE_MILLISECONDS);
        task["cause"] == "balanced" && picture["at"].as_u64() < until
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
