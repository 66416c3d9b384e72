//! Synchronizes the clock of an appliance with SNTP.

use std::{
    io,
    net::IpAddr,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use bramble_host::{SystemPaths, clock};
use bramble_network::{
    sntp::{Fallback, Policy, QueryError, Sample},
    uplink::Status,
};
use bramble_planner::problems::Source;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use crate::HealthWarnings;

/// The longest pause before the first response. A router can take minutes to get online.
const UNSET_PAUSE_MAX: Duration = Duration::from_secs(64);
/// How long a board without an RTC waits for its first response before it warns.
const WARN_AFTER: Duration = Duration::from_secs(600);
const WARNING: &str = "no time server answers, so dates, schedules and certificates may be wrong: \
                       check the internet connection, or set `[time] servers`";

/// Used if neither the configuration nor DHCP names a working time server.
const DEFAULT_SERVERS: &[&str] =
    &["0.pool.ntp.org", "1.pool.ntp.org", "2.pool.ntp.org", "time.cloudflare.com"];

/// Queries the time on the policy's schedule, and immediately when the node gets its first address
/// or its gateway, resolvers or time servers change.
pub(super) async fn synchronize(
    servers: &[String],
    mut status: watch::Receiver<Status>,
    warnings: &HealthWarnings,
) -> ! {
    let mut policy = Policy::default();
    let mut fallback = Fallback::default();
    let mut has_logged_failure = false;
    let mut unset_since = Some(Instant::now());
    loop {
        if status.wait_for(|status| !status.addresses.is_empty()).await.is_err() {
            std::future::pending::<()>().await;
        }
        let (egress, servers) = {
            let status = status.borrow_and_update();
            (egress(&status), groups(servers, &status))
        };
        let outcome = fallback.query(&servers).await;
        let mut decision = policy.evaluate(&outcome);
        unset_since = unset_since.filter(|_| outcome.is_err());
        if unset_since.is_some() && !matches!(outcome, Err(QueryError::KissOfDeath)) {
            decision.delay = decision.delay.min(UNSET_PAUSE_MAX);
        }
        let is_unknown = unset_since.is_some_and(|since| since.elapsed() >= WARN_AFTER)
            && !Path::new("/sys/class/rtc/rtc0").exists();
        warnings.set(Source::Ntp, Vec::from_iter(is_unknown.then(|| WARNING.to_owned())));
        match outcome {
            Ok(sample) => {
                has_logged_failure = false;
                if let Some(to) = sample.correct(SystemTime::now()).filter(|_| decision.is_step) {
                    let seconds = sample.ahead_ns / 1_000_000_000;
                    match set_clock(to) {
                        Ok(()) => info!(seconds, "clock synchronized with NTP"),
                        Err(error) => warn!(%error, seconds, "failed to correct the clock"),
                    }
                }
            }
            // Logged once: a LAN without internet access is not a fault.
            Err(error) if !has_logged_failure => {
                has_logged_failure = true;
                info!(%error, "clock not yet synchronized with NTP");
            }
            Err(_) => {}
        }
        // A new route may reach more servers.
        let changed = async {
            let has_changed = |status: &Status| self::egress(status) != egress;
            if status.wait_for(has_changed).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        if timeout(decision.delay, changed).await.is_ok() {
            policy = Policy::default();
            // Routes and resolvers of one change come in several reports.
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Asks the servers that synchronize the clock, without changing it.
pub(crate) async fn query_once(servers: &[String], status: &Status) -> Result<Sample, QueryError> {
    Fallback::default().query(&groups(servers, status)).await
}

fn set_clock(to: SystemTime) -> io::Result<()> {
    let since = to.duration_since(SystemTime::UNIX_EPOCH).map_err(io::Error::other)?;
    clock::step(since).map_err(io::Error::other)?;
    // The next boot starts from this time, even if it reaches no server.
    clock::save(&SystemPaths::default().data_dir()).map_err(io::Error::other)
}

/// The part of the status that determines which servers are reachable.
fn egress(status: &Status) -> (bool, Option<IpAddr>, Vec<IpAddr>) {
    (
        status.addresses.is_empty(),
        status.gateway.map(IpAddr::V4),
        [&status.dns[..], &status.time_servers].concat(),
    )
}

/// The servers in order of preference. The gateway is for LANs without internet access.
fn groups(configured: &[String], status: &Status) -> [Vec<String>; 4] {
    [
        configured.to_vec(),
        status.time_servers.iter().map(ToString::to_string).collect(),
        DEFAULT_SERVERS.iter().map(ToString::to_string).collect(),
        status.gateway.iter().map(ToString::to_string).collect(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_servers_precede_dhcp_and_public_ones() {
        let status = Status {
            time_servers: vec![[192, 0, 2, 7].into()],
            gateway: Some([192, 0, 2, 1].into()),
            ..Status::default()
        };
        let first = groups(&["ntp.home.arpa".to_owned()], &status).map(|group| group[0].clone());
        assert_eq!(first, ["ntp.home.arpa", "192.0.2.7", DEFAULT_SERVERS[0], "192.0.2.1"]);
    }
}
