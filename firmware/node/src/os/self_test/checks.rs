//! The checks of the card, the network and the kernel modules.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bramble_cluster::chain;
use bramble_host::{Sources, SystemPaths, boot::Report, hardware, modules::Modules};
use bramble_network::uplink::{Origin, Status};
use bramble_peering::Peering;
use bramble_threads::blocking;
use tokio::time::sleep;

use super::outcome::Outcome;

const FLUSHES: usize = 50;
/// Ends the measurement early on a very slow card.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(20);
/// Every change to the cluster waits for a flush.
const MEDIAN_FLUSH_MAX: Duration = Duration::from_millis(100);
const SLOWEST_FLUSH_MAX: Duration = Duration::from_secs(2);
/// A node probes for its name before it answers for it.
const MDNS_ATTEMPTS: usize = 4;
const NO_NETWORK: &str = "the node has no IP address";

pub(super) async fn flushes(data_dir: PathBuf) -> Outcome {
    blocking(move || {
        let paths = SystemPaths::default();
        if is_diskless(&paths) {
            return Outcome::failed("the data partition is not mounted");
        }
        let path = data_dir.join("self-test-flushes");
        let times = time_flushes(&path);
        // The next test overwrites a file that remains.
        let _ = fs::remove_file(&path);
        match times {
            Ok(times) => judge_flushes(times, hardware::is_emulated(&paths)),
            Err(error) => Outcome::failed(format!("cannot write to the card: {error}")),
        }
    })
    .await
}

pub(super) fn dhcp(network: &Status) -> Outcome {
    let interface = |origin| {
        let found = network.addresses.iter().find(|address| address.origin == origin);
        found.map(|address| &address.interface)
    };
    if let Some(name) = interface(Origin::Dhcp) {
        Outcome::passed(format!("{name} has a lease"))
    } else if let Some(name) = interface(Origin::Static) {
        Outcome::undecided(format!("{name} has a static address"))
    } else if network.addresses.is_empty() {
        Outcome::failed(format!("{NO_NETWORK}; see Ethernet and Wi-Fi under Hardware"))
    } else {
        Outcome::failed("no DHCP server responded")
    }
}

pub(super) async fn ntp(servers: &[String], network: &Status) -> Outcome {
    if network.addresses.is_empty() {
        return Outcome::undecided(NO_NETWORK);
    }
    match crate::uplink::query_once(servers, network).await {
        Ok(sample) => Outcome::passed(format!(
            "a time server answered; the clock differs from it by {} ms",
            sample.ahead_ns.abs() / 1_000_000
        )),
        Err(error) => Outcome::failed(chain(&error)),
    }
}

pub(super) async fn mdns(peering: &Peering, network: &Status) -> Outcome {
    if network.addresses.is_empty() {
        return Outcome::undecided(NO_NETWORK);
    }
    let own = peering.node_id();
    let others = peering.neighbours().borrow().keys().filter(|node| **node != own).count();
    if peering.membership().borrow().member().is_none() {
        return match others {
            0 => Outcome::undecided("the node announces its name only once it is in a cluster"),
            _ => Outcome::passed(format!("other nodes discovered: {others}")),
        };
    }
    let name = format!("{}.local", bramble_host::hostname(&Sources::default()).unwrap_or_default());
    if let Err(error) = resolve(&name).await {
        return Outcome::failed(format!("cannot resolve {name}: {error}"));
    }
    Outcome::passed(match others {
        0 => format!("{name} resolves on the node itself; it has discovered no other node"),
        _ => format!("{name} resolves; other nodes discovered: {others}"),
    })
}

pub(super) fn drbd() -> Outcome {
    match bramble_drbd::load_driver() {
        Ok(()) => Outcome::passed("its modules are loaded, and its programs are present"),
        Err(error) => Outcome::failed(chain(&error)),
    }
}

pub(super) fn wireguard() -> Outcome {
    let modules = Modules::of_this_kernel(&SystemPaths::default());
    match modules.and_then(|modules| modules.load("wireguard")) {
        Ok(_) => Outcome::passed("its module is loaded"),
        Err(error) => Outcome::failed(chain(&error)),
    }
}

pub(super) fn is_diskless(paths: &SystemPaths) -> bool {
    matches!(Report::load(&paths.run_dir()), Ok(Some(report)) if report.data_is_temporary)
}

async fn resolve(name: &str) -> io::Result<()> {
    let attempt = async || {
        let name = name.to_owned();
        blocking(move || bramble_http::resolve_multicast(&name)).await.map(drop)
    };
    for _ in 1..MDNS_ATTEMPTS {
        if attempt().await.is_ok() {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    attempt().await
}

/// Appends and flushes one block at a time, as the Raft log does. Returns at least one time.
fn time_flushes(path: &Path) -> io::Result<Vec<Duration>> {
    let mut file = File::create(path)?;
    let started = Instant::now();
    let mut times = Vec::new();
    while times.is_empty() || (times.len() < FLUSHES && started.elapsed() < FLUSH_TIME_MAX) {
        let before = Instant::now();
        file.write_all(&[0x5a; 4096])?;
        file.sync_data()?;
        times.push(before.elapsed());
    }
    Ok(times)
}

fn judge_flushes(mut times: Vec<Duration>, is_emulated: bool) -> Outcome {
    times.sort();
    let median = times[times.len() / 2];
    let slowest = times[times.len() - 1];
    let figures = format!("{} flushes, median {median:.1?}, slowest {slowest:.1?}", times.len());
    if is_emulated {
        Outcome::undecided(format!("{figures}; emulation cannot decide how fast a card is"))
    } else if median > MEDIAN_FLUSH_MAX || slowest > SLOWEST_FLUSH_MAX {
        Outcome::failed(format!(
            "{figures}; the limits are {MEDIAN_FLUSH_MAX:?} and {SLOWEST_FLUSH_MAX:?}"
        ))
    } else {
        Outcome::passed(figures)
    }
}

#[cfg(test)]
mod tests {
    use bramble_api_types::self_test::SelfTestResult;

    use super::*;

    #[test]
    fn slow_flushes_fail_except_in_an_emulator() {
        let judge = |milliseconds: [u64; 3], is_emulated| {
            judge_flushes(milliseconds.map(Duration::from_millis).into(), is_emulated).result
        };
        assert_eq!(judge([900, 4, 5], false), SelfTestResult::Passed);
        assert_eq!(judge([4, 5, 2_001], false), SelfTestResult::Failed);
        assert_eq!(judge([150, 4, 150], false), SelfTestResult::Failed);
        assert_eq!(judge([150, 4, 150], true), SelfTestResult::Undecided);
    }
}
