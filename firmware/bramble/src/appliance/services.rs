//! Starts the services that only an appliance needs. On a Linux host, the distribution provides them.

use anyhow::{Context, Result};
use bramble_config::Config;
use bramble_host::{
    SystemPaths, boot::Report, clock, consoles::Consoles, mailbox::Throttled, memory, modules,
};
use bramble_network::uplink::Status;
use bramble_node::{HealthWarnings, health, uplink};
use bramble_threads::JoinSet;
use futures_util::FutureExt;
use tokio::sync::watch;
use tracing::warn;

/// The daemon's `oom_score_adj` (proc(5)), so that containers are killed first. PID 1 is exempt.
const OOM_SCORE_ADJUSTMENT: &str = "-500";

/// Starts the uplink, driver loading and power monitoring. Returns the uplink's status.
pub(crate) fn start(
    config: &Config,
    warnings: &HealthWarnings,
    power: watch::Sender<Option<Throttled>>,
    tasks: &mut JoinSet<Result<!>>,
) -> watch::Receiver<Status> {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJUSTMENT) {
        warn!(%error, "the daemon may be killed when memory runs out");
    }
    if let Err(error) = memory::lock_used_pages() {
        warn!(%error, "the daemon may miss heartbeats when memory runs out");
    }
    if let Err(error) = thread("headroom").spawn(keep_headroom) {
        warn!(%error, "failed to start the thread that limits the containers' memory");
    }
    let (sender, status) = watch::channel(Status::default());
    let uplink = uplink::run(config.clone(), sender, warnings.clone());
    tasks.spawn(async { uplink.await.context("the node's network service stopped") });
    tasks.spawn(load_drivers());
    tasks.spawn(health::power::watch(power, warnings.clone()).map(Ok));
    status
}

/// Prints on the console that the API is ready, with the time since PID 1 started.
pub(crate) fn print_ready(report: Option<&Report>) {
    let kernel = report.map_or(0, |report| report.kernel_ms);
    let now = u64::try_from(clock::since_power_on().as_millis()).unwrap_or(u64::MAX);
    Consoles::print(&format!("API ready after {} ms", now.saturating_sub(kernel)));
}

fn thread(name: &str) -> std::thread::Builder {
    std::thread::Builder::new().name(name.to_owned()).stack_size(256 * 1024)
}

fn keep_headroom() {
    let Err(error) = memory::keep_headroom(&SystemPaths::default(), super::CGROUP);
    warn!(%error, "containers can take all memory, and the node may then miss heartbeats");
}

/// Loads drivers for hotplugged devices on a dedicated thread.
async fn load_drivers() -> Result<!> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    thread("drivers")
        .spawn(move || {
            let Err(error) = modules::watch(&SystemPaths::default());
            // The receiver is gone if the daemon is exiting.
            let _ = sender.send(error);
        })
        .context("cannot start the driver loading thread")?;
    if let Ok(error) = receiver.await {
        warn!(error = %bramble_cluster::chain(&error), "drivers will not be loaded for hotplugged devices");
    }
    std::future::pending().await
}
