//! The leader's loop, which starts due backups and raises their health warnings.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{Feature, Offsite, OffsiteCommand};
use bramble_planner::backup::offsite::{is_due, report, warnings};
use tokio::time::{sleep, timeout};

use super::{change, save::back_up};
use crate::{Control, ControlError, leader_loop};

const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Ends an attempt that hangs. The next one reuses what it has uploaded.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Runs off-site backups whenever this node leads, and passes their health warnings to `warn`.
///
/// # Errors
/// If the manager stops.
pub async fn run(control: Arc<Control>, warn: impl Fn(Vec<String>)) -> Result<!, ControlError> {
    leader_loop::run(&control.cluster, "off-site backups", &warn, || lead(&control, &warn)).await
}

/// New settings cancel the attempt in progress.
async fn lead(control: &Arc<Control>, warn: &impl Fn(Vec<String>)) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        let version = states.borrow().offsite().map(|it| it.version);
        tokio::select! {
            never = schedule(control), if version.is_some() => match never {},
            never = monitor(control, warn), if version.is_some() => match never {},
            changed = states.wait_for(|state| state.offsite().map(|it| it.version) != version) => {
                drop(changed?);
            }
        }
        warn(Vec::new());
    }
}

async fn schedule(control: &Arc<Control>) -> ! {
    loop {
        let offsite = control.cluster.state().offsite().cloned();
        if let Some(offsite) = &offsite
            && is_due(
                offsite,
                control.cluster.state().settings().zone_history(),
                (control.cluster.now)(),
            )
        {
            attempt(control, offsite).await;
        }
        wait_for_change(control, offsite.as_ref()).await;
    }
}

async fn monitor(control: &Control, warn: &impl Fn(Vec<String>)) -> ! {
    loop {
        let offsite = control.cluster.state().offsite().cloned();
        warn(
            offsite
                .iter()
                .flat_map(|it| {
                    warnings(
                        it,
                        control.cluster.state().settings().zone_history(),
                        (control.cluster.now)(),
                    )
                })
                .collect(),
        );
        wait_for_change(control, offsite.as_ref()).await;
    }
}

async fn wait_for_change(control: &Control, seen: Option<&Offsite>) {
    let mut states = control.cluster.states.clone();
    let changed = async {
        if states.wait_for(|state| state.offsite() != seen).await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let _ = timeout(CHECK_INTERVAL, changed).await;
}

async fn attempt(control: &Arc<Control>, offsite: &Offsite) {
    let outcome = match timeout(ATTEMPT_TIMEOUT, Box::pin(back_up(control, offsite))).await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_) => Err("it did not finish within 24 hours".to_owned()),
    };
    match &outcome {
        Ok(it) => tracing::info!(id = it.id, bytes = it.added_bytes, "off-site backup finished"),
        Err(error) => tracing::warn!(error, "off-site backup failed"),
    }
    let mut report = Box::new(report(offsite, outcome, (control.cluster.now)()));
    if !control.cluster.state().supports(Feature::OffsiteVolumes) {
        report.volumes.clear();
    }
    let command = OffsiteCommand::Report { version: offsite.version, report };
    // An unrecorded backup stays due, and repeating it would expire older ones.
    while let Err(error) = change(control, command.clone()).await {
        tracing::warn!(%error, "failed to record an off-site backup");
        if matches!(error, ControlError::BadRequest(_)) {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}
