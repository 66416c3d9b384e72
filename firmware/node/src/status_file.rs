//! Keeps `status.txt` current, for an administrator who cannot reach the node.

mod failures;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::chain;
use bramble_host::{
    Sources, SystemPaths,
    card_file::section,
    hardware,
    status_file::{FILE, Stage, kernel_warnings},
};
use bramble_network::uplink::{Origin, Status};
use bramble_peering::Peering;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tracing::info;

pub use self::failures::{record_failure, record_stop, save_error};
use crate::HealthWarnings;

/// During this time after its start, the daemon records every change.
const FIRST_MINUTES: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Long enough for DHCP and discovery, so that a normal start records no fault.
const START_TIME: Duration = Duration::from_secs(25);
/// Bounds the writes of the first minutes, however often the warnings change.
const WRITES_MAX: usize = 10;
/// Later, only a change of the network is recorded, and at most this often.
const LATER_INTERVAL: Duration = Duration::from_secs(60);

/// The node's status, as the daemon knows it. None of it is secret.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Facts {
    hostname: String,
    is_member: bool,
    network: Status,
    problems: Vec<String>,
}

/// Records the node's addresses, and what is wrong with it.
pub async fn run(
    disk: PathBuf,
    mut network: watch::Receiver<Status>,
    peering: Peering,
    warnings: HealthWarnings,
) -> ! {
    let failures = bramble_threads::blocking(|| failures::read(&SystemPaths::default())).await;
    // A daemon that may fail again must not hide the earlier failures.
    sleep(failures::hold_time(&failures)).await;
    let status = network.clone();
    let observe = || Facts {
        hostname: bramble_host::hostname(&Sources::default()).unwrap_or_default(),
        is_member: peering.membership().borrow().member().is_some(),
        network: status.borrow().clone(),
        problems: warnings.texts().into_iter().chain(failures::summary(&failures)).collect(),
    };
    let started = Instant::now();
    let mut previous = None;
    let mut recorded = None;
    let mut writes = 0;
    while started.elapsed() < FIRST_MINUTES && writes < WRITES_MAX {
        let facts = observe();
        let is_due = facts.is_connected() || started.elapsed() >= START_TIME;
        let is_steady = previous.replace(facts.clone()).as_ref() == Some(&facts);
        if is_due && is_steady && recorded != previous {
            recorded.clone_from(&previous);
            writes += 1;
            facts.record(disk.clone()).await;
        }
        sleep(POLL_INTERVAL).await;
    }
    loop {
        let facts = observe();
        if recorded.as_ref().is_none_or(|recorded| recorded.network != facts.network) {
            recorded = Some(facts.clone());
            facts.record(disk.clone()).await;
        }
        if network.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        sleep(LATER_INTERVAL).await;
    }
}

impl Facts {
    fn has_network(&self) -> bool {
        self.network.addresses.iter().any(|address| address.origin != Origin::LinkLocal)
    }

    fn is_connected(&self) -> bool {
        self.has_network() && self.is_member
    }

    fn describe(&self) -> String {
        let cluster = match self.is_member {
            true => "member of a cluster",
            false => "not a member: check the key or token in bramble.toml, or approve the node",
        };
        let addresses =
            self.network.addresses.iter().map(|address| {
                format!("{} {}/{}", address.interface, address.address, address.prefix)
            });
        let gateway = self.network.gateway.map(|address| format!("gateway {address}"));
        let offline = (!self.has_network()).then_some("no address from DHCP or bramble.toml");
        let problems = offline.into_iter().chain(self.problems.iter().map(String::as_str));
        let sections = [
            section("Node", [self.hostname.as_str(), cluster]),
            section("Addresses", addresses.chain(gateway)),
            section("Problems", problems),
        ];
        sections.concat()
    }

    async fn record(self, disk: PathBuf) {
        bramble_threads::blocking(move || {
            let paths = SystemPaths::default();
            let mut details = self.describe();
            if !self.has_network() {
                details.push_str(&section("Devices", hardware::missing_devices(&paths)));
            }
            if !self.is_connected() || !self.problems.is_empty() {
                details.push_str(&kernel_warnings(&paths));
            }
            let stage = if self.has_network() { Stage::Running } else { Stage::NoNetwork };
            store(&disk, stage, &details);
        })
        .await;
    }
}

fn store(disk: &Path, stage: Stage, details: &str) {
    match stage.record(&SystemPaths::default(), disk, details) {
        Ok(true) => info!(?stage, "updated {} on the settings partition", FILE.name),
        Ok(false) => {}
        Err(error) => info!(error = chain(&error), "the node's status is not recorded on its card"),
    }
}

#[cfg(test)]
mod tests {
    use bramble_network::uplink::Address;

    use super::*;

    fn with_address(origin: Origin) -> Facts {
        let interface = "eth0".to_owned();
        let address = Address { interface, address: [192, 168, 1, 7].into(), prefix: 24, origin };
        let network = Status { addresses: vec![address], ..Status::default() };
        Facts { is_member: true, network, ..Facts::default() }
    }

    #[test]
    fn a_link_local_address_is_no_network() {
        assert!(with_address(Origin::Dhcp).is_connected());
        assert!(!with_address(Origin::LinkLocal).has_network());
    }

    #[test]
    fn a_healthy_node_lists_its_addresses_and_another_its_faults() {
        let healthy = || with_address(Origin::Dhcp);
        for (facts, expected) in [
            (healthy(), "eth0 192.168.1.7/24"),
            (healthy(), "Problems:\n  none"),
            (Facts { is_member: false, ..healthy() }, "not a member"),
            (Facts { network: Status::default(), ..healthy() }, "Addresses:\n  none"),
            (with_address(Origin::LinkLocal), "Problems:\n  no address"),
            (Facts { problems: vec!["no cable".into()], ..healthy() }, "Problems:\n  no cable"),
        ] {
            let text = facts.describe();
            assert!(text.contains(expected), "{text}");
        }
    }
}
