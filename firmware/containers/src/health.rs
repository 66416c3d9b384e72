//! Health: whether a container that runs also works, by the test that it brings along.
//!
//! The daemon tests, the keeper runs the tests' processes. A daemon that was started again begins to
//! judge anew: what works is found to work at the first test.

mod course;
mod probe;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use bramble_cluster::{ContainerId, Healthcheck, Timestamp};
use bramble_threads::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use self::course::Course;
use crate::{
    CallError, Checkup, ContainerState, Health, Keeper, Layout, keeper::clock::now,
    runtime_spec::RuntimeSpec, spec,
};

/// Results of tests that are kept of a container; Docker keeps as many.
const PROBES: usize = 5;
/// Between two looks whether a paused container goes on.
const PAUSED: Duration = Duration::from_secs(1);

/// Tests every container that runs and brings a test, and tells what it finds as
/// [`Keeper::checkups`]. Ends with the keeper; a daemon has one of it.
pub async fn attend(keeper: Keeper) -> Result<Infallible, CallError> {
    let mut containers = keeper.containers();
    // Whoever is in here is tested by a task of its own, which ends when its container has.
    let mut patients = JoinSet::new();
    loop {
        let known = Arc::clone(&containers.borrow_and_update());
        let running: BTreeMap<ContainerId, Timestamp> = known
            .values()
            .filter_map(|it| match it.state {
                ContainerState::Running { since, .. } => Some((it.id, since)),
                _ => None,
            })
            .collect();
        let looked_at = Arc::clone(&keeper.checkups().borrow());
        let is_new = |id: &ContainerId| !looked_at.contains_key(id);
        let new: Vec<_> = running.iter().filter(|(id, _)| is_new(id)).map(|it| *it.0).collect();
        let is_over = looked_at.keys().any(|id| !running.contains_key(id));
        if is_over || !new.is_empty() {
            let tests = tests_of(&keeper, new).await;
            keeper.tell_checkups().send_modify(|checkups| {
                let all = Arc::make_mut(checkups);
                all.retain(|id, _| running.contains_key(id));
                all.extend(tests.iter().map(|(id, test)| {
                    let health = if test.is_some() { Health::Starting } else { Health::Untested };
                    (*id, Arc::new(Checkup { health, ..Checkup::default() }))
                }));
            });
            for (id, test) in tests {
                if let (Some(test), Some(since)) = (test, running.get(&id)) {
                    patients.spawn(test_on(keeper.clone(), id, *since, test));
                }
            }
        }
        while patients.try_join_next().is_some() {}
        containers.changed().await.map_err(|_| CallError::Gone)?;
    }
}

/// How to tell of each container that it works, if it can be told.
async fn tests_of(
    keeper: &Keeper,
    containers: Vec<ContainerId>,
) -> Vec<(ContainerId, Option<Healthcheck>)> {
    let layout = keeper.layout().clone();
    let read = move || containers.into_iter().map(|id| (id, test_of(&layout, id))).collect();
    spawn_blocking(read).await.unwrap_or_default()
}

fn test_of(layout: &Layout, id: ContainerId) -> Option<Healthcheck> {
    let test = spec::healthcheck(&RuntimeSpec::load(layout, id).ok()?)?;
    probe::command(&test).is_some().then_some(test)
}

/// Tests a container until it has ended.
async fn test_on(keeper: Keeper, id: ContainerId, since: Timestamp, test: Healthcheck) {
    let Some(command) = probe::command(&test) else { return };
    let age = now().since(since);
    let started = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
    let mut course = Course::new(&test);
    let mut next = course.next(age);
    loop {
        sleep_until(started + next).await;
        // Whoever stands still cannot answer.
        if keeper.is_paused(id) {
            next = started.elapsed() + PAUSED;
            continue;
        }
        let probe = probe::run(&keeper, id, command.clone(), course.timeout()).await;
        if probe.exit_code != 0 && keeper.is_paused(id) {
            next = started.elapsed() + PAUSED;
            continue;
        }
        let age = started.elapsed();
        course.judge(age, probe.exit_code == 0);
        next = course.next(age);
        let is_there = keeper.tell_checkups().send_if_modified(|checkups| {
            if !checkups.contains_key(&id) {
                return false;
            }
            let Some(checkup) = Arc::make_mut(checkups).get_mut(&id) else { return false };
            let checkup = Arc::make_mut(checkup);
            (checkup.health, checkup.failures) = (course.health(), course.failures());
            if checkup.probes.len() == PROBES {
                checkup.probes.pop_front();
            }
            checkup.probes.push_back(probe);
            true
        });
        if !is_there {
            return;
        }
    }
}
