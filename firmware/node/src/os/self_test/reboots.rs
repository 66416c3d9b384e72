//! The checks that reboot the node: the trial boot, and the reset by the watchdog.

use std::{fs, time::Duration};

use bramble_cluster::chain;
use bramble_control::{
    Control, NodeError,
    nodes::self_test::{Request, Response, ask},
};
use bramble_host::{
    Sources, SystemPaths, hardware,
    mailbox::is_raspberry_pi,
    self_test::{RESET_TIMEOUT, Reboots, TrialBoot, WatchdogTest},
    update::{ArmError, Reboot, UpdateHistory, choose_try_boot, duplicate_slot},
};
use bramble_threads::blocking;
use tokio::time::{Instant, sleep};

use super::{checks::is_diskless, outcome::Outcome, record::Check};
use crate::{failed, os::LocalOs};

/// How long the tasks and the vote may take to move.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STAGED: &str = "not run: the other slot holds a staged update";

/// Starts the reboots, once the cluster can spare the node.
pub(super) struct Rebooter<'a> {
    os: &'a LocalOs,
    control: &'a Control,
    /// Why the cluster has refused a reboot. It is not asked again.
    refusal: Option<String>,
}

impl<'a> Rebooter<'a> {
    pub(super) const fn new(os: &'a LocalOs, control: &'a Control) -> Self {
        Self { os, control, refusal: None }
    }

    /// The outcome that PID 1 has recorded. Steps that it has not reached are cancelled, so that
    /// they cannot surprise a later boot.
    pub(super) async fn recorded_outcome(&self, check: Check) -> Option<Outcome> {
        let data_dir = self.os.data_dir.clone();
        blocking(move || {
            let reboots = Reboots::read(&data_dir)?;
            let Some(watchdog) = reboots.watchdog else {
                return Reboots::remove(&data_dir).err().map(|error| {
                    Outcome::undecided(format!("cannot cancel an unfinished reboot: {error}"))
                });
            };
            match check {
                Check::TrialBoot => reboots.trial_boot.map(judge_trial_boot),
                Check::Watchdog => Some(judge_watchdog(watchdog)),
                _ => None,
            }
        })
        .await
    }

    /// Boots a copy of the running slot once. Returns only if that is impossible.
    pub(super) async fn try_other_slot(&mut self) -> Outcome {
        let os = self.os.clone();
        if let Some(outcome) = blocking(move || trial_boot_obstacle(&os)).await {
            return outcome;
        }
        match self.reboot_with(begin_trial_boot).await {
            Ok(refusal) => refusal,
            Err(error) => failed_trial_boot(&error.to_string()),
        }
    }

    /// Reboots into a boot that stops feeding the watchdog. Returns only if that is impossible.
    pub(super) async fn starve_watchdog(&mut self) -> Outcome {
        if !blocking(is_watchdog_armed).await {
            return judge_watchdog(WatchdogTest::NotArmed);
        }
        let begin = |os: &LocalOs| {
            Reboots::new(None).write(&os.data_dir).map_err(failed)?;
            os.reboot(Reboot::Plain)
        };
        self.reboot_with(begin).await.unwrap_or_else(|error| Outcome::undecided(error.to_string()))
    }

    /// Drains the node and calls `begin`, which starts the reboot. Returns why the node may not reboot.
    async fn reboot_with(
        &mut self,
        begin: fn(&LocalOs) -> Result<(), NodeError>,
    ) -> Result<Outcome, NodeError> {
        if blocking(|| is_diskless(&SystemPaths::default())).await {
            return Ok(Outcome::undecided("the check needs the data partition"));
        }
        if self.refusal.is_none() {
            self.refusal = self.drain().await.err();
        }
        if let Some(reason) = &self.refusal {
            return Ok(Outcome::undecided(format!("not run: {reason}")));
        }
        // The lock is kept until the daemon exits, so that no update is written meanwhile.
        let _busy = self.os.busy.lock().await;
        let os = self.os.clone();
        blocking(move || begin(&os).inspect_err(|_| drop(Reboots::remove(&os.data_dir)))).await?;
        std::future::pending().await
    }

    async fn drain(&self) -> Result<(), String> {
        let started = Instant::now();
        loop {
            let reason = match ask(self.control, Request::Drain).await {
                Ok(Response { refusal: Some(reason), .. }) => return Err(reason),
                Ok(Response { waiting: None, .. }) => return Ok(()),
                Ok(Response { waiting: Some(reason), .. }) => {
                    format!("the node cannot reboot, because {reason}")
                }
                Err(error) => format!("the cluster has not consented to a reboot: {error}"),
            };
            if started.elapsed() >= DRAIN_TIMEOUT {
                return Err(reason);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// What rules out a trial boot, so that the node need not be drained for it.
fn trial_boot_obstacle(os: &LocalOs) -> Option<Outcome> {
    if has_staged_update(os) {
        return Some(Outcome::undecided(STAGED));
    }
    let mut card = match os.open() {
        Ok((_, card)) => card,
        Err(error) => return Some(Outcome::failed(error.to_string())),
    };
    let is_available = choose_try_boot(&mut card, &Sources::default()).is_available();
    (!is_available).then(|| failed_trial_boot(&ArmError::Unavailable.to_string()))
}

fn has_staged_update(os: &LocalOs) -> bool {
    UpdateHistory::read(&os.data_dir).staged.is_some()
}

/// The other slot may hold an earlier release, which would commit itself. So it is overwritten.
fn begin_trial_boot(os: &LocalOs) -> Result<(), NodeError> {
    let (slot, mut card) = os.open()?;
    if has_staged_update(os) || card.default_slot().map_err(failed)? != slot {
        return Err(NodeError::InUse(STAGED.to_owned()));
    }
    duplicate_slot(&mut card, slot).map_err(failed)?;
    Reboots::new(Some(slot.other())).write(&os.data_dir).map_err(failed)?;
    let mut method = choose_try_boot(&mut card, &Sources::default());
    let armed = method.arm(&mut card, slot.other());
    os.reboot(armed.map_err(|error| NodeError::Failed(chain(&error)))?)
}

fn judge_trial_boot(outcome: TrialBoot) -> Outcome {
    match outcome {
        TrialBoot::Returned => {
            Outcome::passed("the other slot booted once, and the next boot returned")
        }
        TrialBoot::NotEntered => failed_trial_boot(
            "the other slot did not start: the firmware ignored the request, that boot failed, or \
             the power was cut",
        ),
        TrialBoot::NotLeft => {
            Outcome::failed("the other slot booted, but the next boot stayed in it")
        }
    }
}

fn failed_trial_boot(reason: &str) -> Outcome {
    let paths = SystemPaths::default();
    if reason == STAGED {
        Outcome::undecided(STAGED)
    } else if is_raspberry_pi(&paths.sources) && hardware::is_emulated(&paths) {
        Outcome::undecided(format!(
            "emulation cannot decide this, because QEMU does not run the Pi's firmware ({reason})"
        ))
    } else {
        Outcome::failed(reason)
    }
}

fn judge_watchdog(outcome: WatchdogTest) -> Outcome {
    match outcome {
        WatchdogTest::Reset => Outcome::passed("the board was reset when it was no longer fed"),
        WatchdogTest::NoReset => Outcome::failed(format!(
            "the board kept running for {} s without feeding it",
            RESET_TIMEOUT.as_secs()
        )),
        WatchdogTest::Interrupted => {
            Outcome::undecided("the board restarted before the watchdog was due")
        }
        WatchdogTest::NotArmed if is_watchdog_disabled() => {
            Outcome::failed("it is disabled by bramble.watchdog=off on the kernel command line")
        }
        WatchdogTest::NotArmed => Outcome::failed("no watchdog is armed"),
    }
}

fn is_watchdog_disabled() -> bool {
    SystemPaths::default().command_line().iter().any(|argument| argument == "bramble.watchdog=off")
}

/// Whether PID 1 has the watchdog open. Not every kernel shows its state in sysfs.
fn is_watchdog_armed() -> bool {
    let descriptors = fs::read_dir("/proc/1/fd").into_iter().flatten().flatten();
    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.any(|target| target == SystemPaths::default().dev.join("watchdog"))
}
