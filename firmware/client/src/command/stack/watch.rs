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
    let (disk, end) = (Disk::default(), CancellationToken::new());
    let ending = end.clone();
    bramble_threads::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            ending.cancel();
        }
    });
    while !end.is_cancelled() {
        let is_sent = tokio::select! {
            is_sent = deploy_once(deploy, client, &disk, &end) => is_sent,
            () = long_after(&end) => break,
        };
        if !disk.has_changed() && !end.is_cancelled() {
            eprintln!("Watching for file changes. Press Ctrl-C to stop; the stack keeps running.");
        }
        tokio::select! {
            () = changed(&disk) => settle(&disk).await,
            () = tokio::time::sleep(RETRY_DELAY), if !is_sent => {}
            () = end.cancelled() => {}
        }
    }
    Ok(())
}

/// Deploys and waits for convergence or a file change. Returns `false` if a retry is needed.
async fn deploy_once(
    deploy: &Deploy,
    client: &Client,
    disk: &Disk,
    end: &CancellationToken,
) -> bool {
    let wanted = match deploy.sources.stack(deploy.name.as_deref(), deploy.resolve_image, disk) {
        Ok(wanted) => wanted,
        Err(error) => {
            eprintln!("bramble: {error:#}\nThe stack was not changed.");
            return true;
        }
    };
    let deployment = match deploy.apply(client, wanted, disk, true).await {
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
        () = end.cancelled() => {}
    }
    true
}

async fn long_after(end: &CancellationToken) {
    end.cancelled().await;
    tokio::time::sleep(INTERRUPT_GRACE).await;
}

async fn changed(disk: &Disk) {
    while !disk.has_changed() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the files stop changing.
async fn settle(disk: &Disk) {
    let mut quiet = 0;
    while quiet < DEBOUNCE_POLLS {
        quiet = if disk.has_changed() { 0 } else { quiet + 1 };
        disk.reset_baseline();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
