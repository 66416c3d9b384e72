//! `bramble stack deploy --watch`: redeploys a stack when its files change.

use std::time::Duration;

use anyhow::Result;
use tokio_util::sync::CancellationToken;

use super::{Deploy, sources::Disk};
use crate::api::Client;

/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Unchanged polls required before deploying, because editors and `git` write in steps.
const DEBOUNCE_POLLS: u32 = 3;
/// Delay before retrying a failed deployment whose files are unchanged.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How long a deployment may continue after Ctrl-C, so that it is not left incomplete.
const INTERRUPT_GRACE: Duration = Duration::from_secs(5);

/// Redeploys on file changes until Ctrl-C. Invalid files leave the last deployment in place.
pub(super) async fn watch(deploy: &Deploy, client: &Client) -> Result<()> {
    let (disk, shutdown) = (Disk::default(), CancellationToken::new());
    let trigger = shutdown.clone();
    bramble_threads::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            trigger.cancel();
        }
    });
    while !shutdown.is_cancelled() {
        let is_done = tokio::select! {
            is_done = deploy_once(deploy, client, &disk, &shutdown) => is_done,
            () = grace_period_expired(&shutdown) => break,
        };
        if !disk.has_changed() && !shutdown.is_cancelled() {
            eprintln!("Watching for file changes. Press Ctrl-C to stop; the stack keeps running.");
        }
        tokio::select! {
            () = changed(&disk) => debounce(&disk).await,
            () = tokio::time::sleep(RETRY_DELAY), if !is_done => {}
            () = shutdown.cancelled() => {}
        }
    }
    Ok(())
}

/// Deploys and waits for convergence or a file change. Returns `false` if a retry is needed.
async fn deploy_once(
    deploy: &Deploy,
    client: &Client,
    disk: &Disk,
    shutdown: &CancellationToken,
) -> bool {
    let desired = match deploy.sources.stack(deploy.name.as_deref(), deploy.resolve_image, disk) {
        Ok(desired) => desired,
        Err(error) => {
            eprintln!("bramble: {error:#}\nThe stack was not changed.");
            return true;
        }
    };
    let deployment = match deploy.apply(client, desired, disk, true).await {
        Ok(deployment) => deployment,
        Err(error) => {
            eprintln!("bramble: {error:#}");
            return false;
        }
    };
    tokio::select! {
        result = deployment.wait(client) => if let Err(error) = result {
            eprintln!("bramble: {error:#}");
        },
        () = changed(disk) => {}
        () = shutdown.cancelled() => {}
    }
    true
}

async fn grace_period_expired(shutdown: &CancellationToken) {
    shutdown.cancelled().await;
    tokio::time::sleep(INTERRUPT_GRACE).await;
}

async fn changed(disk: &Disk) {
    while !disk.has_changed() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the files stop changing.
async fn debounce(disk: &Disk) {
    let mut quiet = 0;
    while quiet < DEBOUNCE_POLLS {
        quiet = if disk.has_changed() { 0 } else { quiet + 1 };
        disk.reset_baseline();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
