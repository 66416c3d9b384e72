//! Stops the source's containers, and starts them again.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::time::timeout;

use super::{
    docker::Docker,
    journal::{Journal, Original},
    plan::Plan,
    report::print_status,
};
use crate::api::is_not_found;

/// Docker's stop timeout, in seconds.
const DEFAULT_TIMEOUT: i64 = 10;
/// A longer shutdown is explained.
const NOTICE_DELAY: Duration = Duration::from_secs(10);
/// The exit status after SIGKILL.
const KILLED: i64 = 137;

/// Stops dependents first, and keeps a reboot from starting them. `data_timeout` is in nanoseconds.
pub(super) async fn stop(
    docker: &Docker,
    plan: &Plan,
    journal: &mut Journal,
    data_timeout: i64,
) -> Result<()> {
    let (mut originals, mut steps) = (Vec::new(), Vec::new());
    for member in &plan.project.members {
        let container = docker.container(&member.container.id).await?;
        let earlier = journal.record.containers.iter().find(|it| it.id == container.id);
        let policy = &container.host_config["RestartPolicy"];
        let disabled = earlier.filter(|_| policy["Name"] == "no");
        originals.push(Original {
            id: container.id.clone(),
            name: container.name().to_owned(),
            service: container.service().to_owned(),
            restart_policy: disabled.map_or(policy, |it| &it.restart_policy).clone(),
            was_running: container.state.running || earlier.is_some_and(|it| it.was_running),
            stopping: earlier.and_then(|it| it.stopping),
        });
        let own = container.config.stop_timeout.unwrap_or(DEFAULT_TIMEOUT);
        let has_data = container.mounts.iter().any(|mount| mount.is_writable);
        // A negative timeout means none.
        let seconds =
            if has_data && own >= 0 { own.max(data_timeout / 1_000_000_000) } else { own };
        steps.push((member.depth, container.state.running.then_some(seconds)));
    }
    journal.record.containers = originals;
    journal.save()?;
    for Original { id, name, .. } in &journal.record.containers {
        let disabled = docker.set_restart_policy(id, &json!({"Name": "no"})).await;
        disabled.with_context(|| format!("failed to disable the restart policy of {name}"))?;
    }
    for level in BTreeSet::from_iter(steps.iter().map(|(depth, _)| *depth)).into_iter().rev() {
        for (original, (depth, seconds)) in journal.record.containers.iter_mut().zip(&steps) {
            if *depth == level {
                original.stopping = *seconds;
            }
        }
        journal.save()?;
        try_join_all(journal.record.containers.iter().map(|it| finish_stop(docker, it))).await?;
        journal.record.containers.iter_mut().for_each(|it| it.stopping = None);
    }
    journal.save()
}

/// Puts back every container that the journal has. Those that fail stay in it.
pub(super) async fn restart(docker: &Docker, journal: &mut Journal) -> Result<()> {
    let mut failures = Vec::new();
    for original in std::mem::take(&mut journal.record.containers) {
        let restarted = async {
            // Docker completes a stop whose client has gone, and would ignore a start before that.
            finish_stop(docker, &original).await?;
            if original.was_running {
                print_status(format!("Starting {} again", original.name));
            }
            docker.set_restart_policy(&original.id, &original.restart_policy).await?;
            if original.was_running { docker.act(&original.id, "start").await } else { Ok(()) }
        };
        match restarted.await {
            Ok(()) => {}
            Err(error) if is_not_found(&error) => {
                print_status(format!(
                    "warning: {error:#}: start {} with `docker compose up -d`",
                    original.service
                ));
            }
            Err(error) => {
                failures.push(format!("failed to restart {}: {error:#}", original.name));
                journal.record.containers.push(original);
            }
        }
    }
    journal.save()?;
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn finish_stop(
    docker: &Docker,
    Original { id, name, stopping, .. }: &Original,
) -> Result<()> {
    let Some(seconds) = stopping else { return Ok(()) };
    print_status(format!("Stopping {name}"));
    let action = format!("stop?t={seconds}");
    let mut request = pin!(docker.act(id, &action));
    let stopped = match timeout(NOTICE_DELAY, &mut request).await {
        Ok(stopped) => stopped,
        Err(_) => {
            print_status(format!(
                "Waiting for {name} to shut down. If it ignores its stop signal, run `docker kill {name}`"
            ));
            request.await
        }
    };
    stopped.with_context(|| format!("failed to stop {name}"))?;
    let container = docker.container(id).await?;
    if container.state.exit_code == KILLED && !container.config.stop_signal.ends_with("KILL") {
        print_status(format!(
            "warning: {name} was killed, so its data is in the state after a crash"
        ));
    }
    Ok(())
}
