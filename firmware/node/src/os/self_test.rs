//! The self-test of an appliance: runs each check once, and writes `report.txt` to the card.
//!
//! A check is recorded before it starts. One that crashes the node is therefore not repeated, and
//! the report on the card names it. PID 1 runs the steps between the reboots
//! (`bramble_host::self_test`).

mod checks;
mod container;
mod outcome;
mod reboots;
mod record;
mod report;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_api_types::self_test::SelfTest;
use bramble_control::{
    Control, NodeError,
    nodes::self_test::{Request, ask},
};
use bramble_host::{data::RequestFile, self_test::Reboots};
use bramble_network::uplink::Status;
use bramble_threads::blocking;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{info, warn};

pub use self::container::{PROBE_ROLE, probe_main};
use self::{
    outcome::Outcome,
    reboots::Rebooter,
    record::{Check, Record},
};
use super::LocalOs;
use crate::failed;

/// The file that requests a self-test, and its name when Windows hides the extension.
const REQUEST_FILES: [&str; 2] = ["selftest.txt", "selftest.txt.txt"];
/// How long a node that has just booted waits for its network and its cluster.
const START_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the report waits for the node to be active again.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the self-tests that the API or a file on the card request.
#[derive(Debug)]
pub struct SelfTester {
    /// This node's operating system.
    pub os: LocalOs,
    /// This node and its cluster.
    pub control: Arc<Control>,
    /// The boot disk.
    pub disk: PathBuf,
    /// The uplink.
    pub network: watch::Receiver<Status>,
    /// The time servers in `bramble.toml`.
    pub time_servers: Vec<String>,
}

impl SelfTester {
    /// Continues an unfinished test, and then waits for requests.
    pub async fn run(self) -> ! {
        let os = self.os.clone();
        let disk = self.disk.clone();
        if let Err(error) = blocking(move || take_request_file(&os, &disk)).await {
            warn!(%error, "{} had no effect", REQUEST_FILES[0]);
        }
        loop {
            let data_dir = self.os.data_dir.clone();
            let record = blocking(move || Record::read(&data_dir)).await;
            if let Some(record) = record.filter(Record::is_unfinished) {
                self.complete(record).await;
            }
            self.os.self_test_requested.notified().await;
        }
    }

    async fn complete(&self, mut record: Record) {
        if record.test.rows.is_empty() {
            self.wait_until_started().await;
        }
        let mut rebooter = Rebooter::new(&self.os, &self.control);
        while let Some(check) = record.next_check() {
            let outcome = self.outcome_of(check, &mut record, &mut rebooter).await;
            let row = outcome.row(check.name());
            info!("self-test: {}", row.line());
            record.test.rows.push(row);
            record.test.current = None;
        }
        if record.is_drained {
            record.is_drained = timeout(RELEASE_TIMEOUT, self.release()).await.is_err();
        }
        record.test.is_running = false;
        self.publish(&mut record).await;
        info!("the self-test has finished");
        if record.is_drained {
            self.release().await;
            record.is_drained = false;
            self.publish(&mut record).await;
        }
    }

    /// Does not return if the check reboots the node.
    async fn outcome_of(
        &self,
        check: Check,
        record: &mut Record,
        rebooter: &mut Rebooter<'_>,
    ) -> Outcome {
        if let Some(outcome) = rebooter.recorded_outcome(check).await {
            return outcome;
        }
        if record.test.current.is_some() {
            return Outcome::undecided("the node or its daemon restarted during this check");
        }
        record.test.current = Some(check.name().to_owned());
        record.is_drained |= check.reboots();
        if !self.publish(record).await && check.reboots() {
            return Outcome::undecided("the node cannot store the progress of the test");
        }
        let network = self.network.borrow().clone();
        match check {
            Check::Container => container::check(&self.control.engine).await,
            Check::Flushes => checks::flushes(self.os.data_dir.clone()).await,
            Check::Dhcp => checks::dhcp(&network),
            Check::Ntp => checks::ntp(&self.time_servers, &network).await,
            Check::Mdns => checks::mdns(&self.os.peering, &network).await,
            Check::Drbd => blocking(checks::drbd).await,
            Check::WireGuard => blocking(checks::wireguard).await,
            Check::TrialBoot => rebooter.try_other_slot().await,
            Check::Watchdog => rebooter.starve_watchdog().await,
        }
    }

    async fn wait_until_started(&self) {
        let is_started = || {
            !self.network.borrow().addresses.is_empty() && (self.control.cluster.leader)().is_some()
        };
        let started = async {
            while !is_started() {
                sleep(POLL_INTERVAL).await;
            }
        };
        // The checks report what is missing.
        let _ = timeout(START_TIMEOUT, started).await;
    }

    async fn release(&self) {
        while ask(&self.control, Request::Release).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the report to the card, and stores the record. Returns whether that was stored.
    async fn publish(&self, record: &mut Record) -> bool {
        record.test.report = report::compose(&self.control, &record.test).await;
        let record = record.clone();
        let data_dir = self.os.data_dir.clone();
        let disk = self.disk.clone();
        blocking(move || {
            report::write(&disk, &record.test.report);
            let stored = record.write(&data_dir);
            stored.inspect_err(|error| warn!(%error, "failed to store the self-test")).is_ok()
        })
        .await
    }
}

pub(super) fn latest(data_dir: &Path) -> SelfTest {
    Record::read(data_dir).map(|record| record.test).unwrap_or_default()
}

/// Records a new test, which the [`SelfTester`] then runs.
pub(super) async fn request(os: &LocalOs) -> Result<(), NodeError> {
    if latest(&os.data_dir).is_running {
        return Err(already_running());
    }
    os.change(|os| {
        let (slot, mut card) = os.open()?;
        if card.default_slot().map_err(failed)? != slot {
            let reason = "this node is in a trial boot: try again when its update is committed";
            return Err(NodeError::InUse(reason.to_owned()));
        }
        begin(&os.data_dir)
    })
    .await?;
    os.self_test_requested.notify_one();
    Ok(())
}

fn begin(data_dir: &Path) -> Result<(), NodeError> {
    if Record::read(data_dir).is_some_and(|record| record.is_unfinished()) {
        return Err(already_running());
    }
    Reboots::remove(data_dir).and_then(|()| Record::new().write(data_dir)).map_err(failed)
}

fn already_running() -> NodeError {
    NodeError::InUse("a self-test is already running on this node".to_owned())
}

/// Consumes a request before it has any effect, so that it cannot repeat.
fn take_request_file(os: &LocalOs, disk: &Path) -> Result<(), NodeError> {
    let pending = REQUEST_FILES.iter().filter_map(|name| RequestFile::pending(disk, name));
    let requests = Vec::from_iter(pending);
    // An update's trial boot leaves the request for the next boot.
    if requests.is_empty() || os.read_status().is_trial {
        return Ok(());
    }
    for (request, _) in requests {
        request.complete().map_err(failed)?;
    }
    begin(&os.data_dir)
}
