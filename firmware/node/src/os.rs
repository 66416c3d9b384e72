//! This node's operating system: staging an update, booting it on trial and committing it.
//!
//! `bramble_host` owns the slots, the update state and the reboot methods. A running slot that is not the
//! default one is in a trial boot, which [`trial`] commits or rolls back automatically.

mod health;
pub mod image;
pub mod import;
pub mod self_test;
pub mod trial;

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bramble_api_types::{
    os::{OsFailure, OsProgress, OsStatus},
    self_test::SelfTest,
};
use bramble_cluster::{chain, format::SchemaCapabilities};
use bramble_control::{
    NodeError,
    operating_system::{Archive, OperatingSystem, Power},
};
use bramble_host::{
    Sources,
    boot::Report,
    slot::Slot,
    update::{
        ArmError, Card, InstallError, Reboot, RunningSystem, Trust, UpdateHistory, choose_try_boot,
        family, install,
    },
};
use bramble_peering::Peering;
use tokio::{
    io::AsyncReadExt,
    sync::{Mutex, Notify, mpsc, watch},
};
use tokio_util::io::SyncIoBridge;
use tracing::info;

use crate::{capabilities, failed};

/// The keys that may sign an update.
const TRUST: &str = "trust";
/// The file in the run directory that passes the reboot argument to PID 1.
const REBOOT_ARGUMENT: &str = "reboot-argument";
/// The bytes between two progress reports.
const PROGRESS_BYTES: u64 = 4 << 20;
/// How much of a rejected update is drained, so that its sender gets the reason, not a broken pipe.
const DRAINED_BYTES: u64 = 256 << 20;
/// Lets the response to a shutdown request reach the client.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(200);

/// This node's operating system. Clones share it.
#[derive(Debug, Clone)]
pub struct LocalOs {
    /// `None` on a Linux host.
    appliance: Option<Appliance>,
    /// Whether PID 1 booted this node, even if it found no slot.
    has_boot_report: bool,
    data_dir: PathBuf,
    run_dir: PathBuf,
    /// The directory of the trusted keys and the channel.
    image_dir: PathBuf,
    /// Announces the schema capabilities of a committed OS.
    peering: Peering,
    shutdown: watch::Sender<Option<Power>>,
    /// Held while the boot disk or the update state changes.
    busy: Arc<Mutex<()>>,
    /// Wakes the task that runs the self-test.
    self_test_requested: Arc<Notify>,
}

/// Where an appliance booted from.
#[derive(Debug, Clone)]
struct Appliance {
    disk: PathBuf,
    slot: Slot,
    /// The data partition could not be used.
    data_is_temporary: bool,
}

impl Appliance {
    /// `None` if the report names no slot to update.
    fn of(report: &Report) -> Option<Self> {
        let (disk, slot) = (report.disk.clone()?, report.slot?);
        Some(Self { disk, slot, data_is_temporary: report.data_is_temporary })
    }
}

impl LocalOs {
    /// The OS whose PID 1 wrote `report`. A Linux host has no report.
    pub fn new(data_dir: &Path, run_dir: &Path, report: Option<&Report>, peering: Peering) -> Self {
        Self {
            appliance: report.and_then(Appliance::of),
            has_boot_report: report.is_some(),
            data_dir: data_dir.to_owned(),
            run_dir: run_dir.to_owned(),
            image_dir: image::DIRECTORY.into(),
            peering,
            shutdown: watch::Sender::default(),
            busy: Arc::default(),
            self_test_requested: Arc::default(),
        }
    }

    /// A Linux host has no image, and may have update keys beside its `bramble.toml` instead.
    #[must_use]
    pub fn with_host_config(mut self, file: Option<&Path>) -> Self {
        if let Some(directory) = file.and_then(Path::parent) {
            directory.clone_into(&mut self.image_dir);
        }
        self
    }

    /// Whether this node can update and reboot itself.
    pub fn is_appliance(&self) -> bool {
        self.appliance.is_some()
    }

    /// Waits until the node should reboot or power off.
    pub async fn shutdown_requested(&self) -> Option<Power> {
        *self.shutdown.subscribe().wait_for(Option::is_some).await.ok()?
    }

    fn read_status(&self) -> OsStatus {
        let mut status = OsStatus {
            board: family(&Sources::default()),
            version: image::version().to_owned(),
            channel: image::channel(&self.image_dir),
            trusted_keys: Trust::read(&self.image_dir.join(TRUST))
                .map(Trust::into_keys)
                .unwrap_or_default(),
            ..OsStatus::default()
        };
        let (slot, mut card) = match self.open() {
            Ok(opened) => opened,
            Err(error) => return OsStatus { problem: Some(error.to_string()), ..status },
        };
        let state = UpdateHistory::read(&self.data_dir);
        status.is_appliance = true;
        status.slot = slot.to_string();
        match card.default_slot() {
            Ok(default) => {
                status.default_slot = default.to_string();
                status.is_trial = default != slot;
            }
            Err(error) => status.problem = Some(chain(&error)),
        }
        status.backend = choose_try_boot(&mut card, &Sources::default()).name().to_owned();
        status.counter = state.counter;
        status.staged_counter = state.staged.as_ref().map(|staged| staged.counter);
        status.staged = state.staged.map(|staged| staged.version.to_string());
        status.failure = state.failure.map(|failure| OsFailure {
            version: failure.version.to_string(),
            reason: failure.reason,
            at: failure.at,
        });
        status
    }

    fn stage(
        &self,
        file: &mut dyn Read,
        progress: &mpsc::Sender<OsProgress>,
    ) -> Result<String, NodeError> {
        let (slot, mut card) = self.open()?;
        let trust = Trust::read(&self.image_dir.join(TRUST)).map_err(failed)?;
        let mut state = UpdateHistory::read(&self.data_dir);
        let running = RunningSystem {
            slot: Some(slot),
            board: family(&Sources::default()),
            version: image::version().parse().map_err(failed)?,
            counter: state.counter,
        };
        let before = state.clone();
        // The inactive slot may be overwritten from here on.
        state.begin_install();
        state.write(&self.data_dir).map_err(failed)?;
        let (mut last, mut is_verifying) = (0, false);
        let mut report = |bytes: u64, total: u64| {
            is_verifying |= bytes < last;
            if bytes < last || bytes - last >= PROGRESS_BYTES || bytes == total {
                last = bytes;
                // A slow client misses progress reports, but not the result.
                let _ = progress.try_send(match is_verifying {
                    false => OsProgress::Written { bytes, total },
                    true => OsProgress::Checked { bytes, total },
                });
            }
        };
        let installed = install(file, &mut card, &running, &trust, &mut report);
        if installed.as_ref().is_err_and(InstallError::is_refusal) {
            before.write(&self.data_dir).map_err(failed)?;
        }
        let installed = installed.map_err(|error| match error {
            InstallError::Card(_) | InstallError::ReadBack(_) | InstallError::Settings(_) => {
                failed(error)
            }
            _ => NodeError::Invalid(chain(&error)),
        })?;
        state.installed(&installed);
        state.write(&self.data_dir).map_err(failed)?;
        let version = installed.header.version.to_string();
        info!(version, slot = %installed.slot, written = installed.written, "update staged");
        Ok(version)
    }

    fn begin_trial(&self) -> Result<(), NodeError> {
        let (slot, mut card) = self.open()?;
        if card.default_slot().map_err(failed)? != slot {
            return Err(NodeError::InUse("this node is already in a trial boot".to_owned()));
        }
        let mut state = UpdateHistory::read(&self.data_dir);
        let Some(staged) = state.begin_trial(now()) else {
            return Err(NodeError::InUse("no update is staged on this node".to_owned()));
        };
        if staged.slot == slot {
            return Err(NodeError::InUse("the staged update is in the active slot".to_owned()));
        }
        let mut method = choose_try_boot(&mut card, &Sources::default());
        if !method.is_available() {
            return Err(NodeError::Unsupported(ArmError::Unavailable.to_string()));
        }
        state.write(&self.data_dir).map_err(failed)?;
        let reboot = method.arm(&mut card, staged.slot).map_err(failed)?;
        info!(version = %staged.version, slot = %staged.slot, method = method.name(), "starting a trial boot");
        self.reboot(reboot)
    }

    fn reboot(&self, reboot: Reboot) -> Result<(), NodeError> {
        if let Reboot::Argument(argument) = reboot {
            fs::write(self.run_dir.join(REBOOT_ARGUMENT), argument).map_err(failed)?;
        }
        self.shutdown.send_replace(Some(Power::Reboot));
        Ok(())
    }

    fn commit_slot(&self) -> Result<(), NodeError> {
        let (slot, mut card) = self.open()?;
        card.commit(slot).map_err(failed)?;
        capabilities::commit(&self.data_dir);
        self.peering.set_capabilities(SchemaCapabilities::own().clone());
        let mut state = UpdateHistory::read(&self.data_dir);
        state.mark_committed();
        state.write(&self.data_dir).map_err(failed)?;
        info!(%slot, "committed the running OS");
        Ok(())
    }

    /// Runs a blocking change of the boot disk or the update state, one at a time.
    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Self) -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, NodeError> {
        let _busy = self.busy.lock().await;
        let this = self.clone();
        bramble_threads::spawn_blocking(move || change(&this)).await.map_err(failed)?
    }

    /// The running slot and its disk.
    fn open(&self) -> Result<(Slot, Card), NodeError> {
        let appliance = self.require_appliance("update its operating system")?;
        Ok((appliance.slot, Card::open(&appliance.disk).map_err(failed)?))
    }

    fn require_appliance(&self, action: &str) -> Result<&Appliance, NodeError> {
        self.appliance.as_ref().ok_or_else(|| {
            if self.has_boot_report {
                return NodeError::Unsupported(format!(
                    "this node's boot disk or slot is unknown: fix its health warnings to {action}"
                ));
            }
            NodeError::Unsupported(format!(
                "this node is not an appliance: use the host's own tools to {action}"
            ))
        })
    }
}

#[async_trait]
impl OperatingSystem for LocalOs {
    async fn status(&self) -> OsStatus {
        let this = self.clone();
        let status = bramble_threads::spawn_blocking(move || this.read_status()).await;
        status.unwrap_or_else(|error| OsStatus {
            problem: Some(chain(&error)),
            ..OsStatus::default()
        })
    }

    async fn install(
        &self,
        file: Archive,
        progress: mpsc::Sender<OsProgress>,
    ) -> Result<String, NodeError> {
        let Ok(_busy) = self.busy.try_lock() else {
            return Err(NodeError::InUse("another update is being installed".to_owned()));
        };
        let (this, mut file) = (self.clone(), SyncIoBridge::new(file));
        let stage = move || (this.stage(&mut file, &progress), file.into_inner());
        let (staged, file) = bramble_threads::spawn_blocking(stage).await.map_err(failed)?;
        if staged.is_err() {
            let _ = tokio::io::copy(&mut file.take(DRAINED_BYTES), &mut tokio::io::sink()).await;
        }
        staged
    }

    async fn start_trial_boot(&self) -> Result<(), NodeError> {
        self.change(Self::begin_trial).await
    }

    async fn commit(&self) -> Result<(), NodeError> {
        self.change(Self::commit_slot).await
    }

    async fn self_test(&self) -> Result<SelfTest, NodeError> {
        self.require_appliance("test its hardware")?;
        let data_dir = self.data_dir.clone();
        Ok(bramble_threads::blocking(move || self_test::latest(&data_dir)).await)
    }

    async fn start_self_test(&self) -> Result<(), NodeError> {
        self_test::request(self).await
    }

    fn shut_down(&self, power: Power) -> Result<(), NodeError> {
        self.require_appliance("reboot it or power it off")?;
        let shutdown = self.shutdown.clone();
        bramble_threads::spawn(async move {
            tokio::time::sleep(SHUTDOWN_DELAY).await;
            shutdown.send_replace(Some(power));
        });
        Ok(())
    }
}

fn now() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}
