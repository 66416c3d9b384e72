//! The network connection of an appliance, and its clock. Startup waits for neither.

mod clock;
pub mod settings;

use std::time::Duration;

use bramble_config::Config;
use bramble_host::{
    Sources, SystemPaths,
    consoles::{self, Consoles},
    hardware, programs,
};
use bramble_network::uplink::{self, Origin, Status, UplinkError};
use bramble_planner::problems::Source;
use tokio::{sync::watch, time::timeout};
use tracing::{info, warn};

pub(crate) use self::clock::query_once;
use crate::HealthWarnings;

/// How long discovery waits for an address. A node without a cable must still run its tasks.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(20);

/// Keeps the node connected and its clock synchronized, and publishes the connection's `status`.
///
/// # Errors
/// If the kernel's network interfaces can no longer be managed.
pub async fn run(
    config: Config,
    status: watch::Sender<Status>,
    warnings: HealthWarnings,
) -> Result<!, UplinkError> {
    let hostname = bramble_host::hostname(&Sources::default()).unwrap_or_default();
    let mut settings = settings::uplink(&config, &hostname);
    settings.leases = Some(SystemPaths::default().data_dir().join("leases"));
    if settings.wifi.is_none()
        && let Err(error) = programs::discard(&SystemPaths::default(), "wpa_supplicant")
    {
        warn!(%error, "failed to free the memory of the unused Wi-Fi supplicant");
    }
    let reporting = report(status.subscribe(), &warnings);
    let synchronizing = clock::synchronize(&config.time.servers, status.subscribe(), &warnings);
    let diagnosing = diagnose_on_console(status.subscribe());
    tokio::select! {
        never = diagnosing => match never {},
        result = uplink::run(settings, status) => result,
        never = reporting => match never {},
        never = synchronizing => match never {},
    }
}

/// Waits a limited time for an address. Without one, discovery would conclude that the node is alone.
pub async fn wait_for_address(mut status: watch::Receiver<Status>) {
    let has_address = status.wait_for(|status| !status.addresses.is_empty());
    if timeout(ADDRESS_TIMEOUT, has_address).await.is_err() {
        warn!("no IP address after {} s: check the network cable", ADDRESS_TIMEOUT.as_secs());
    }
}

/// Says on the screen what is missing if no network appears. Once one does, the kernel falls silent.
async fn diagnose_on_console(mut status: watch::Receiver<Status>) -> ! {
    let has_network = |status: &Status| {
        status.addresses.iter().any(|address| address.origin != Origin::LinkLocal)
    };
    if timeout(ADDRESS_TIMEOUT, status.wait_for(has_network)).await.is_err() {
        let lines =
            bramble_threads::blocking(|| hardware::missing_devices(&SystemPaths::default()));
        Consoles::print("no network so far; the kernel has these devices:");
        lines.await.iter().for_each(|line| Consoles::print(line));
    }
    let is_connected = status.wait_for(has_network).await.is_ok();
    if is_connected && let Err(error) = consoles::quieten(&SystemPaths::default()) {
        warn!(%error, "failed to limit the kernel's messages on the console");
    }
    std::future::pending().await
}

/// Logs changes and keeps the health warnings current.
async fn report(mut status: watch::Receiver<Status>, warnings: &HealthWarnings) -> ! {
    let mut previous = Status::default();
    loop {
        let current = status.borrow_and_update().clone();
        for removed in
            previous.addresses.iter().filter(|address| !current.addresses.contains(address))
        {
            info!(interface = %removed.interface, address = %removed.address, "address removed");
        }
        for new in current.addresses.iter().filter(|address| !previous.addresses.contains(address))
        {
            let origin = describe(new.origin);
            let address = format!("{}/{}", new.address, new.prefix);
            info!(interface = %new.interface, %address, "address {origin}");
        }
        for problem in
            current.problems.iter().filter(|problem| !previous.problems.contains(problem))
        {
            warn!("network: {problem}");
        }
        warnings.set(Source::Network, faults(&current));
        previous = current;
        if status.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn describe(origin: Origin) -> &'static str {
    match origin {
        Origin::Static => "configured statically",
        Origin::Dhcp => "from DHCP",
        Origin::LastLease => "from the last lease (no DHCP server responded)",
        Origin::LinkLocal => "self-assigned (no DHCP server responded)",
        Origin::Autoconfiguration => "from a router advertisement",
    }
}

/// A link-local address reaches only nodes that have one too, and an unconfirmed lease may be lost.
fn faults(status: &Status) -> Vec<String> {
    let unleased = status.addresses.iter().filter_map(|address| {
        let (kind, remedy) = match address.origin {
            Origin::LinkLocal => ("link-local", ""),
            Origin::LastLease => ("last leased", ": check the server, or set `[network] address`"),
            _ => return None,
        };
        Some(format!(
            "{}: no DHCP server responded; using the {kind} address {}{remedy}",
            address.interface, address.address
        ))
    });
    status.problems.iter().cloned().chain(unleased).collect()
}
