//! Updates of this board's operating system: what its API may ask, and the watch over a trial.
//!
//! Slots, files and ways to reboot are the host's; this joins them to the cluster. What runs and is
//! not the default is on trial: it is kept once it was healthy for a minute, and given up by a
//! reboot when that takes too long. Neither needs anybody to ask for it.

mod health;
mod one_way;
mod trial;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_api_types::os::{OsFailure, OsProgress, OsStatus};
use bramble_cluster::{chain, format::Vocabulary};
use bramble_control::{
    NodeError,
    operating_system::{Archive, Power},
};
use bramble_host::{
    Sources,
    boot::Report,
    slot::Slot,
    update::{
        ArmError, Card, InstallError, Ledger, Reboot, RunningSystem, Trust, choose_try_boot,
        family, install,
    },
};
use bramble_peering::Peering;
use semver::Version;
use tokio::{
    io::AsyncReadExt,
    sync::{Mutex, mpsc, watch},
};
use tokio_util::io::SyncIoBridge;
use tracing::info;

pub(crate) use self::{one_way::commit_before_import, trial::watch};

/// Whose updates are accepted.
const TRUST: &str = "/etc/bramble/trust";
/// The argument that the board reboots with, in the run folder, for who reboots it.
const REBOOT_ARGUMENT: &str = "reboot-argument";
/// Bytes between two lines of progress.
const TELL_EVERY: u64 = 4 << 20;
/// Bytes of a refused update that are read to its end, so that its sender hears why.
const DRAINED_BYTES: u64 = 256 << 20;

/// Where the board is asked to end, by whoever has a reason.
pub(crate) type PowerSwitch = watch::Sender<Option<Power>>;
/// Until a board that was asked to end begins to: whoever asked hears first that it will.
const LAST_ANSWER: Duration = Duration::from_millis(200);

/// This board's operating system. Clones share it.
#[derive(Clone)]
pub(crate) struct Updating(Arc<Inner>);

struct Inner {
    /// Where it booted from; `None` on a machine that is no appliance.
    appliance: Option<Appliance>,
    data_dir: PathBuf,
    run_dir: PathBuf,
    /// Tells the other boards what a system understands that is kept.
    peering: Peering,
    power: PowerSwitch,
    /// Held while the card or the ledger changes.
    busy: Mutex<()>,
}

/// What of the boot report counts here.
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

impl Updating {
    /// The operating system of a board whose process 1 left this report; without one the board is no
    /// appliance. `power` hears when the board is to reboot.
    pub(crate) fn new(
        data_dir: &Path,
        run_dir: &Path,
        report: Option<&Report>,
        peering: Peering,
        power: PowerSwitch,
    ) -> Self {
        Self(Arc::new(Inner {
            appliance: report.and_then(Appliance::of),
            data_dir: data_dir.to_owned(),
            run_dir: run_dir.to_owned(),
            peering,
            power,
            busy: Mutex::new(()),
        }))
    }

    /// Whether this board can be updated, and started again, by itself.
    pub(crate) fn is_appliance(&self) -> bool {
        self.0.appliance.is_some()
    }

    /// What runs, is tried, and lies ready.
    pub(crate) async fn status(&self) -> OsStatus {
        let this = self.clone();
        let looked = bramble_threads::spawn_blocking(move || this.look()).await;
        looked.unwrap_or_else(|error| OsStatus {
            problem: Some(chain(&error)),
            ..OsStatus::default()
        })
    }

    fn look(&self) -> OsStatus {
        let mut status = OsStatus {
            board: family(&Sources::default()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..OsStatus::default()
        };
        let (appliance, mut card) = match self.open() {
            Ok(opened) => opened,
            Err(error) => return OsStatus { problem: Some(error.to_string()), ..status },
        };
        let ledger = Ledger::read(&self.0.data_dir);
        status.is_appliance = true;
        status.slot = appliance.slot.to_string();
        match card.default_slot() {
            Ok(default) => {
                status.default_slot = default.to_string();
                status.is_trial = default != appliance.slot;
            }
            Err(error) => status.problem = Some(chain(&error)),
        }
        let way = choose_try_boot(&mut card, &Sources::default());
        status.backend = way.name().to_owned();
        status.counter = ledger.counter;
        status.staged_counter = ledger.staged.as_ref().map(|staged| staged.counter);
        status.staged = ledger.staged.map(|staged| staged.version.to_string());
        status.failure = ledger.failure.map(|failure| OsFailure {
            version: failure.version.to_string(),
            reason: failure.reason,
            at: failure.at,
        });
        status
    }

    /// Writes an update into the slot that does not run; returns its version.
    pub(crate) async fn install(
        &self,
        file: Archive,
        progress: mpsc::Sender<OsProgress>,
    ) -> Result<String, NodeError> {
        let Ok(_busy) = self.0.busy.try_lock() else {
            return Err(NodeError::InUse("another update is being installed".to_owned()));
        };
        let this = self.clone();
        let mut file = SyncIoBridge::new(file);
        let writing = bramble_threads::spawn_blocking(move || {
            let installed = this.write(&mut file, &progress);
            (installed, file.into_inner())
        });
        let (installed, file) = writing.await.map_err(|error| failed(&error))?;
        if installed.is_err() {
            // Who sends would otherwise see a broken pipe, and not the reason.
            let _ = tokio::io::copy(&mut file.take(DRAINED_BYTES), &mut tokio::io::sink()).await;
        }
        installed
    }

    fn write(
        &self,
        file: &mut dyn std::io::Read,
        progress: &mpsc::Sender<OsProgress>,
    ) -> Result<String, NodeError> {
        let (appliance, mut card) = self.open()?;
        let trust = Trust::read(Path::new(TRUST)).map_err(|error| failed(&error))?;
        let mut ledger = Ledger::read(&self.0.data_dir);
        let running = RunningSystem {
            slot: Some(appliance.slot),
            board: family(&Sources::default()),
            version: own_version()?,
            counter: ledger.counter,
        };
        let before = ledger.clone();
        // What lies in the other slot may be overwritten from here on.
        ledger.begin_install();
        ledger.write(&self.0.data_dir).map_err(|error| failed(&error))?;
        let (mut last, mut is_checked) = (0, false);
        let mut tell = |bytes: u64, total: u64| {
            is_checked |= bytes < last;
            if bytes < last || bytes - last >= TELL_EVERY || bytes == total {
                last = bytes;
                // Whoever listens slowly misses lines, not the outcome.
                let _ = progress.try_send(match is_checked {
                    false => OsProgress::Written { bytes, total },
                    true => OsProgress::Checked { bytes, total },
                });
            }
        };
        let installed = install(file, &mut card, &running, &trust, &mut tell);
        if installed.as_ref().is_err_and(InstallError::is_refusal) {
            before.write(&self.0.data_dir).map_err(|error| failed(&error))?;
        }
        let installed = installed.map_err(|error| match error {
            InstallError::Card(_) | InstallError::ReadBack(_) | InstallError::Settings(_) => {
                failed(&error)
            }
            _ => NodeError::Invalid(chain(&error)),
        })?;
        ledger.installed(&installed);
        ledger.write(&self.0.data_dir).map_err(|error| failed(&error))?;
        let version = installed.header.version.to_string();
        info!(version, slot = %installed.slot, written = installed.written, "update staged");
        Ok(version)
    }

    /// Reboots into what was written.
    pub(crate) async fn try_once(&self) -> Result<(), NodeError> {
        self.changing(|this| {
            let (appliance, mut card) = this.open()?;
            if card.default_slot().map_err(|error| failed(&error))? != appliance.slot {
                return Err(NodeError::InUse("this node is already in a trial boot".to_owned()));
            }
            let mut ledger = Ledger::read(&this.0.data_dir);
            let now = now();
            let Some(staged) = ledger.begin_trial(now) else {
                return Err(NodeError::InUse("no update is staged on this node".to_owned()));
            };
            if staged.slot == appliance.slot {
                return Err(NodeError::InUse("the staged update is in the active slot".to_owned()));
            }
            let mut way = choose_try_boot(&mut card, &Sources::default());
            if !way.is_available() {
                return Err(NodeError::Unsupported(ArmError::Unavailable.to_string()));
            }
            ledger.write(&this.0.data_dir).map_err(|error| failed(&error))?;
            let reboot = way.arm(&mut card, staged.slot).map_err(|error| failed(&error))?;
            info!(version = %staged.version, slot = %staged.slot, way = way.name(), "starting a trial boot");
            this.reboot(reboot)
        })
        .await
    }

    /// Keeps what runs on trial.
    pub(crate) async fn commit(&self) -> Result<(), NodeError> {
        self.changing(|this| {
            let (appliance, mut card) = this.open()?;
            card.commit(appliance.slot).map_err(|error| failed(&error))?;
            bramble_node::capabilities::commit(&this.0.data_dir);
            this.0.peering.set_vocabulary(Vocabulary::own().clone());
            let mut ledger = Ledger::read(&this.0.data_dir);
            ledger.kept();
            ledger.write(&this.0.data_dir).map_err(|error| failed(&error))?;
            info!(slot = %appliance.slot, "committed the running OS");
            Ok(())
        })
        .await
    }

    async fn changing<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Self) -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, NodeError> {
        let _busy = self.0.busy.lock().await;
        let this = self.clone();
        let changed = bramble_threads::spawn_blocking(move || change(&this)).await;
        changed.map_err(|error| failed(&error))?
    }

    fn reboot(&self, reboot: Reboot) -> Result<(), NodeError> {
        if let Reboot::Argument(argument) = reboot {
            let path = self.0.run_dir.join(REBOOT_ARGUMENT);
            fs::write(path, argument).map_err(|error| failed(&error))?;
        }
        self.0.power.send_replace(Some(Power::Reboot));
        Ok(())
    }

    /// Ends the board in order, when the answer to whoever asked is on its way.
    pub(crate) fn end(&self, power: Power) -> Result<(), NodeError> {
        if self.0.appliance.is_none() {
            return Err(NodeError::Unsupported(
                "this node is not an appliance: use the host's own tools to reboot it or power \
                 it off"
                    .to_owned(),
            ));
        }
        let switch = self.0.power.clone();
        bramble_threads::spawn(async move {
            tokio::time::sleep(LAST_ANSWER).await;
            switch.send_replace(Some(power));
        });
        Ok(())
    }

    fn open(&self) -> Result<(Appliance, Card), NodeError> {
        let Some(appliance) = self.0.appliance.clone() else {
            return Err(NodeError::Unsupported(
                "this node is not an appliance: use the host's own tools to update its operating \
                 system"
                    .to_owned(),
            ));
        };
        let card = Card::open(&appliance.disk).map_err(|error| failed(&error))?;
        Ok((appliance, card))
    }
}

fn own_version() -> Result<Version, NodeError> {
    env!("CARGO_PKG_VERSION").parse().map_err(|error: semver::Error| failed(&error))
}

fn failed(error: &(dyn std::error::Error + 'static)) -> NodeError {
    NodeError::Failed(chain(error))
}

fn now() -> u64 {
    let now = jiff::Timestamp::now().as_millisecond();
    u64::try_from(now).unwrap_or(0)
}
