//! Keeps `status.txt` current while a node starts, for an administrator who cannot reach it.

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::chain;
use bramble_host::{SystemPaths, boot::Report, kernel_log, status_file};
use bramble_network::uplink::Status;
use bramble_peering::Peering;
use tokio::{sync::watch, time::sleep};
use tracing::info;

use crate::HealthWarnings;

/// Long enough for DHCP and discovery, so that a normal start writes nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Bounds the writes to the settings partition, however often the warnings change.
const CHECKS: usize = 10;
const KERNEL_LINES: usize = 30;

/// The node's status, as the daemon knows it. None of it is secret.
#[derive(Debug, Default)]
struct Facts {
    is_member: bool,
    network: Status,
    problems: Vec<String>,
}

/// Checks the node during its first minutes and records what is wrong.
pub async fn run(
    disk: PathBuf,
    network: watch::Receiver<Status>,
    peering: Peering,
    warnings: HealthWarnings,
) -> Infallible {
    for _ in 0..CHECKS {
        sleep(CHECK_INTERVAL).await;
        let facts = Facts {
            is_member: peering.membership().borrow().member().is_some(),
            network: network.borrow().clone(),
            problems: warnings.texts(),
        };
        let disk = disk.clone();
        if !bramble_threads::blocking(move || store(&disk, facts.describe())).await {
            break;
        }
    }
    std::future::pending().await
}

/// Records the error that ended the daemon, which may never live until its first check. Blocks.
pub fn record_failure(run_dir: &Path, error: &str) {
    let Ok(Some(Report { disk: Some(disk), problems, .. })) = Report::load(run_dir) else { return };
    let failure = [format!("the daemon failed: {error}")];
    store(&disk, Some(section("Problems", failure.iter().chain(&problems))));
}

impl Facts {
    /// Returns `None` if nothing is wrong.
    fn describe(&self) -> Option<String> {
        let Self { is_member, network, problems } = self;
        if *is_member && problems.is_empty() && !network.addresses.is_empty() {
            return None;
        }
        let cluster = match is_member {
            true => "member",
            false => "not a member: check the key or token in bramble.toml, or approve the node",
        };
        let addresses = network.addresses.iter();
        let addresses =
            addresses.map(|it| format!("{} {}/{}", it.interface, it.address, it.prefix));
        let gateway = network.gateway.map(|address| format!("gateway {address}"));
        let sections = [
            section("Problems", problems),
            section("Cluster", [cluster]),
            section("Addresses", addresses.chain(gateway)),
        ];
        Some(sections.concat())
    }
}

/// Returns whether the file is usable. It has no timestamps, so the same fault is written once.
fn store(disk: &Path, description: Option<String>) -> bool {
    let paths = SystemPaths::default();
    let text = description.map_or_else(
        || status_file::NO_PROBLEMS.to_owned(),
        |description| {
            let hostname = bramble_host::hostname(&paths.sources).ok();
            let version = format!("Bramble {}", crate::os::image::version());
            let node = [hostname, bramble_host::model(&paths.sources), Some(version)];
            let kernel = kernel_log::warnings(&paths, KERNEL_LINES);
            let kernel = kernel.unwrap_or_else(|error| vec![format!("cannot read them: {error}")]);
            let node = section("Node", node.into_iter().flatten());
            [node, description, section("Kernel warnings", kernel)].concat()
        },
    );
    let written = status_file::write(&paths, disk, &text);
    match &written {
        Ok(true) => info!("updated {} on the settings partition", status_file::NAME),
        Ok(false) => {}
        Err(error) => info!(error = chain(error), "the node's status is not recorded on its card"),
    }
    written.is_ok()
}

fn section(title: &str, lines: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let lines: String = lines.into_iter().map(|line| format!("  {}\n", line.as_ref())).collect();
    format!("{title}:\n{}\n", if lines.is_empty() { "  none\n" } else { &lines })
}

#[cfg(test)]
mod tests {
    use bramble_network::uplink::{Address, Origin};

    use super::*;

    #[test]
    fn a_node_is_described_unless_it_is_a_healthy_member_with_an_address() {
        let (interface, address) = ("eth0".to_owned(), [192, 168, 1, 7].into());
        let addresses = vec![Address { interface, address, prefix: 24, origin: Origin::Dhcp }];
        let network = Status { addresses, ..Status::default() };
        let healthy = || Facts { is_member: true, network: network.clone(), problems: Vec::new() };
        assert_eq!(healthy().describe(), None);
        for (facts, expected) in [
            (Facts { is_member: false, ..healthy() }, "not a member"),
            (Facts { is_member: false, ..healthy() }, "eth0 192.168.1.7/24"),
            (Facts { network: Status::default(), ..healthy() }, "Addresses:\n  none"),
            (Facts { problems: vec!["no cable".into()], ..healthy() }, "Problems:\n  no cable"),
        ] {
            let text = facts.describe().unwrap();
            assert!(text.contains(expected), "{text}");
        }
    }
}
