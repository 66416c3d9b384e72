//! Container health checks.
//!
//! The daemon schedules the checks, and the supervisor runs their processes. A restarted daemon
//! starts from scratch: a container is healthy again after its first passing check.

mod probe;
mod tracker;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{ContainerId, Healthcheck, Timestamp};
use bramble_threads::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use self::tracker::HealthTracker;
use crate::{
    CallError, ContainerState, Health, HealthStatus, Layout, Supervisor, runtime_spec::RuntimeSpec,
    spec, supervisor::clock::now,
};

/// The number of results kept per container, as in Docker.
const MAX_RESULTS: usize = 5;
/// How often to poll a paused container.
const PAUSED_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the health checks of all running containers and publishes the results to
/// [`Supervisor::health_statuses`]. Returns when the supervisor is gone. Run it once per daemon.
pub async fn run_health_checks(supervisor: Supervisor) -> Result<!, CallError> {
    let mut containers = supervisor.containers();
    // One task per checked container, which ends after the container exits.
    let mut check_tasks = JoinSet::new();
    loop {
        let known = Arc::clone(&containers.borrow_and_update());
        let running: BTreeMap<ContainerId, Timestamp> = known
            .values()
            .filter_map(|it| match it.state {
                ContainerState::Running { since, .. } => Some((it.id, since)),
                _ => None,
            })
            .collect();
        let inspected = Arc::clone(&supervisor.health_statuses().borrow());
        let is_new = |id: &ContainerId| !inspected.contains_key(id);
        let new: Vec<_> = running.iter().filter(|(id, _)| is_new(id)).map(|it| *it.0).collect();
        let has_exited = inspected.keys().any(|id| !running.contains_key(id));
        if has_exited || !new.is_empty() {
            let checks = healthchecks_of(&supervisor, new).await;
            supervisor.health_status_sender().send_modify(|health_statuses| {
                let all = Arc::make_mut(health_statuses);
                all.retain(|id, _| running.contains_key(id));
                all.extend(checks.iter().map(|(id, test)| {
                    let health = if test.is_some() { Health::Starting } else { Health::Untested };
                    (*id, Arc::new(HealthStatus { health, ..HealthStatus::default() }))
                }));
            });
            for (id, test) in checks {
                if let (Some(test), Some(since)) = (test, running.get(&id)) {
                    check_tasks.spawn(run_checks(supervisor.clone(), id, *since, test));
                }
            }
        }
        while check_tasks.try_join_next().is_some() {}
        containers.changed().await.map_err(|_| CallError::Gone)?;
    }
}

/// Each container's health check, if it has one.
async fn healthchecks_of(
    supervisor: &Supervisor,
    containers: Vec<ContainerId>,
) -> Vec<(ContainerId, Option<Healthcheck>)> {
    let layout = supervisor.layout().clone();
    let read = move || containers.into_iter().map(|id| (id, healthcheck_of(&layout, id))).collect();
    spawn_blocking(read).await.unwrap_or_default()
}

fn healthcheck_of(layout: &Layout, id: ContainerId) -> Option<Healthcheck> {
    let test = spec::healthcheck(&RuntimeSpec::load(layout, id).ok()?)?;
    probe::command(&test).is_some().then_some(test)
}

/// Checks a container until it exits.
async fn run_checks(supervisor: Supervisor, id: ContainerId, since: Timestamp, test: Healthcheck) {
    let Some(command) = probe::command(&test) else { return };
    let age = now().since(since);
    let started = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
    let mut tracker = HealthTracker::new(&test);
    let mut next = tracker.next(age);
    loop {
        sleep_until(started + next).await;
        // A paused container cannot respond.
        if supervisor.is_paused(id) {
            next = started.elapsed() + PAUSED_POLL_INTERVAL;
            continue;
        }
        let probe = probe::run(&supervisor, id, command.clone(), tracker.timeout()).await;
        if probe.exit_code != 0 && supervisor.is_paused(id) {
            next = started.elapsed() + PAUSED_POLL_INTERVAL;
            continue;
        }
        let age = started.elapsed();
        tracker.record_result(age, probe.exit_code == 0);
        next = tracker.next(age);
        let is_running = supervisor.health_status_sender().send_if_modified(|health_statuses| {
            if !health_statuses.contains_key(&id) {
                return false;
            }
            let Some(health) = Arc::make_mut(health_statuses).get_mut(&id) else { return false };
            let health = Arc::make_mut(health);
            (health.health, health.failures) = (tracker.health(), tracker.failures());
            if health.probes.len() == MAX_RESULTS {
                health.probes.pop_front();
            }
            health.probes.push_back(probe);
            true
        });
        if !is_running {
            return;
        }
    }
}
