//! Starts the checks that raise health warnings.

use std::convert::Infallible;

use anyhow::Result;
use bramble_node::health;
use bramble_threads::JoinSet;
use futures_util::{FutureExt, TryFutureExt};

use super::Parts;
use crate::daemon::Daemon;

pub(super) fn spawn(daemon: &Daemon, parts: &Parts, tasks: &mut JoinSet<Result<Infallible>>) {
    let Parts { manager, agent, engine, peering, problems, .. } = parts;
    tasks.spawn(health::publish(problems.clone(), peering.clone()).err_into());
    tasks.spawn(
        health::disk::watch(daemon.data_dir.clone(), manager.clone(), problems.clone()).map(Ok),
    );
    tasks.spawn(
        health::cluster::watch(peering.clone(), manager.clone(), problems.clone()).err_into(),
    );
    tasks.spawn(health::ports::watch(agent.clone(), engine.clone(), problems.clone()).err_into());
}
