//! Keeps the Wi-Fi adapter connected, by supervising `wpa_supplicant`.
//!
//! The supplicant scans, authenticates and reconnects. This module writes its configuration,
//! restarts it when it exits or hangs, turns power saving off, and explains a missing connection.
//! Once connected, the adapter has a carrier and gets an address like a wired interface.
//!
//! The supplicant outlives the daemon, so that a daemon restart does not disconnect containers.
//! The next daemon adopts it, or replaces it if the settings differ.

mod config;
mod control;
mod diagnosis;
mod key;
mod process;

use std::{io, time::Duration};

use bramble_cluster::chain;
use nlink::netlink::{Connection, Nl80211};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{blocking::blocking, publish::publish, uplink::Wifi};
use control::Control;
use diagnosis::{Failure, diagnose};
use key::KeyError;
use process::{Paths, Supplicant};

/// How long a connection may be missing before that is reported: a full scan and a handshake.
const GRACE_PERIOD: Duration = Duration::from_secs(15);
/// The interval between status requests, unless an event arrives earlier.
const CONNECTED_INTERVAL: Duration = Duration::from_secs(30);
const DISCONNECTED_INTERVAL: Duration = Duration::from_secs(3);
/// A dying process closes its sockets before its exit can be observed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A supplicant that ran for this long also resets the delay.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(60);

/// Why the supplicant is not running.
#[derive(Debug, thiserror::Error)]
enum WifiError {
    #[error("[wifi] is not used")]
    Settings(#[from] KeyError),
    #[error("failed to start wpa_supplicant")]
    Start(#[source] io::Error),
    #[error("wpa_supplicant exited{}", .output.as_ref().map(|line| format!(": {line}")).unwrap_or_default())]
    Exited { output: Option<String> },
    #[error("wpa_supplicant does not respond")]
    Unresponsive(#[source] io::Error),
}

/// Keeps `interface` connected, and publishes a health warning while it is not.
pub(crate) async fn run(
    wifi: Wifi,
    interface: String,
    problem: watch::Sender<Option<String>>,
) -> ! {
    let station = Station { wifi, interface, problem, paths: Paths::default() };
    let mut failures: u32 = 0;
    loop {
        let started = Instant::now();
        let Err(error) = station.supervise().await;
        station.report(Some(chain(&error)));
        if started.elapsed() >= RESTART_DELAY_MAX {
            failures = 0;
        }
        sleep(restart_delay(failures)).await;
        failures = failures.saturating_add(1);
    }
}

fn restart_delay(failures: u32) -> Duration {
    (RESTART_DELAY * 2_u32.pow(failures.min(10))).min(RESTART_DELAY_MAX)
}

/// Waits for an exit. A failure of `monitor` is returned only if the process outlives it.
async fn until_exit(
    exited: impl Future<Output = ()>,
    monitor: impl Future<Output = io::Result<!>>,
) -> io::Result<()> {
    let failure = async {
        let Err(error) = monitor.await;
        sleep(EXIT_TIMEOUT).await;
        error
    };
    tokio::select! {
        biased;
        () = exited => Ok(()),
        error = failure => Err(error),
    }
}

/// An adapter and the network that it should join.
struct Station {
    wifi: Wifi,
    interface: String,
    problem: watch::Sender<Option<String>>,
    paths: Paths,
}

impl Station {
    /// Starts or adopts a supplicant and monitors it until it fails.
    async fn supervise(&self) -> Result<!, WifiError> {
        let config = config::render(&self.wifi)?;
        let supplicant = Supplicant::ensure(&self.paths, &self.interface, &config).await;
        let supplicant = supplicant.map_err(WifiError::Start)?;
        let error = match until_exit(supplicant.exited(), self.monitor()).await {
            Ok(()) => WifiError::Exited { output: self.paths.last_output() },
            Err(error) => WifiError::Unresponsive(error),
        };
        supplicant.stop().await;
        Err(error)
    }

    async fn monitor(&self) -> io::Result<!> {
        let server = self.paths.control_socket(&self.interface);
        let mut control = Control::attach(&server, &self.paths.client_socket()).await?;
        let mut disconnected_at = None;
        loop {
            self.paths.limit_output();
            if control.is_connected().await? {
                disconnected_at = None;
                // Repeated, because a driver may restore its default when it resets the adapter.
                let error = blocking(disable_power_saving(&self.interface)).await.err();
                self.report(error.map(|it| format!("failed to turn off power saving: {it}")));
                control.wait(CONNECTED_INTERVAL).await?;
                continue;
            }
            let since = *disconnected_at.get_or_insert_with(Instant::now);
            let failure = control.failure();
            if since.elapsed() >= GRACE_PERIOD || failure == Some(Failure::WrongPassword) {
                let offers = control.offers(&self.wifi.ssid).await?;
                let supports_sae = control.supports_sae().await?;
                self.report(Some(diagnose(&self.wifi, &offers, supports_sae, failure).to_string()));
            }
            control.wait(DISCONNECTED_INTERVAL).await?;
        }
    }

    fn report(&self, problem: Option<String>) {
        // Quoted and escaped: an SSID may contain line breaks.
        let problem = problem.map(|problem| format!("Wi-Fi {:?}: {problem}", self.wifi.ssid));
        publish(&self.problem, problem);
    }
}

/// An adapter in power-saving mode delays heartbeats and misses multicast.
async fn disable_power_saving(interface: &str) -> Result<(), nlink::netlink::Error> {
    let connection = Connection::<Nl80211>::new_async().await?;
    match connection.set_power_save(interface, false).await {
        Err(error) if error.is_not_supported() => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, io, sleep, until_exit};

    #[tokio::test]
    async fn a_socket_that_closes_just_before_the_exit_is_reported_as_an_exit() {
        let refused = || async { Err(io::ErrorKind::ConnectionRefused.into()) };
        until_exit(sleep(Duration::from_millis(300)), refused()).await.unwrap();
        let error = until_exit(std::future::pending(), refused()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn a_failing_supplicant_is_restarted_with_backoff() {
        let delays: Vec<u64> = (0..8).map(|count| super::restart_delay(count).as_secs()).collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(super::restart_delay(u32::MAX).as_secs(), 60);
    }
}
