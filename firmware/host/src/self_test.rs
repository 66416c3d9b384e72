//! The part of the self-test that PID 1 runs: the trial boot, and the reset by the watchdog.
//!
//! These boots end before the daemon starts, so no container runs in them. Every step is recorded
//! before it is taken and is never taken twice, which rules out a reboot loop.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    SystemPaths,
    boot::{Report, print_console},
    power,
    slot::Slot,
    watchdog::Watchdog,
};

const FILE: &str = "self-test-reboots.json";
/// The watchdog's timeout is 15 s, so a reset before this time has another cause.
const EARLIEST_RESET: Duration = Duration::from_secs(8);
/// How long PID 1 waits for the reset.
pub const RESET_TIMEOUT: Duration = Duration::from_secs(75);

/// The progress of the reboots, in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reboots {
    step: Step,
    /// How the trial boot ended, if there was one.
    pub trial_boot: Option<TrialBoot>,
    /// What the watchdog did.
    pub watchdog: Option<WatchdogTest>,
}

/// What the next boot finds out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    /// Whether the firmware starts this slot.
    EnterSlot(Slot),
    /// Whether it leaves this slot again.
    LeaveSlot(Slot),
    Watchdog,
    /// The watchdog is not fed, and has not expired yet.
    Starving,
    /// The watchdog is about to expire.
    Expiring,
    Done,
}

/// The outcome of the trial boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialBoot {
    /// The other slot booted once, and then the default one.
    Returned,
    /// The next boot that reached PID 1 was of the default slot.
    NotEntered,
    /// The other slot booted twice.
    NotLeft,
}

/// The outcome of not feeding the watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchdogTest {
    /// The board restarted when the watchdog was due.
    Reset,
    /// The board kept running.
    NoReset,
    /// The board restarted before the watchdog was due.
    Interrupted,
    /// No watchdog was armed.
    NotArmed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Continue,
    Reboot,
    Starve,
}

impl Reboots {
    /// Reboots that begin with a trial boot of `slot`, or without one.
    pub fn new(slot: Option<Slot>) -> Self {
        Self {
            step: slot.map_or(Step::Watchdog, Step::EnterSlot),
            trial_boot: None,
            watchdog: None,
        }
    }

    /// The stored progress; `None` if there is none, or if it is unreadable.
    pub fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(path(data_dir)).ok()?).ok()
    }

    /// Stores the progress.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        bramble_durable::write(&path(data_dir), &serde_json::to_vec(self)?)
    }

    /// Cancels the remaining steps.
    ///
    /// # Errors
    /// If the file cannot be removed.
    pub fn remove(data_dir: &Path) -> io::Result<()> {
        bramble_durable::if_exists(fs::remove_file(path(data_dir)))?;
        bramble_durable::sync_directory(data_dir)
    }

    /// Records what a boot of `running` shows, and returns what it must do.
    fn advance(&mut self, running: Option<Slot>, has_watchdog: bool) -> Action {
        match self.step {
            Step::EnterSlot(slot) if running == Some(slot) => {
                self.step = Step::LeaveSlot(slot);
                return Action::Reboot;
            }
            Step::EnterSlot(_) => self.trial_boot = Some(TrialBoot::NotEntered),
            Step::LeaveSlot(slot) if running == Some(slot) => {
                self.trial_boot = Some(TrialBoot::NotLeft);
            }
            Step::LeaveSlot(_) => self.trial_boot = Some(TrialBoot::Returned),
            Step::Watchdog => {}
            Step::Starving => return self.finish(WatchdogTest::Interrupted),
            Step::Expiring => return self.finish(WatchdogTest::Reset),
            Step::Done => return Action::Continue,
        }
        if !has_watchdog {
            return self.finish(WatchdogTest::NotArmed);
        }
        self.step = Step::Starving;
        Action::Starve
    }

    fn finish(&mut self, watchdog: WatchdogTest) -> Action {
        self.step = Step::Done;
        self.watchdog = Some(watchdog);
        Action::Continue
    }
}

/// Takes the next step of a self-test, if one is running. It may reboot, so PID 1 calls it before
/// anything else writes data.
///
/// # Errors
/// If a step cannot be recorded. It is then not taken.
pub fn resume(
    paths: &SystemPaths,
    report: &Report,
    watchdog: Option<&mut Watchdog>,
) -> io::Result<()> {
    let data_dir = paths.data_dir();
    let pending = Reboots::read(&data_dir).filter(|reboots| reboots.step != Step::Done);
    let Some(mut reboots) = pending else { return Ok(()) };
    let action = reboots.advance(report.slot, watchdog.is_some());
    reboots.write(&data_dir)?;
    match (action, watchdog) {
        (Action::Reboot, _) => {
            print_console("self-test: the trial boot has started; returning to the default slot");
            power::prepare_shutdown(paths);
            power::reboot()
        }
        (Action::Starve, Some(watchdog)) => starve(watchdog, reboots, &data_dir),
        (Action::Starve | Action::Continue, _) => Ok(()),
    }
}

/// Returns only if the watchdog does not reset the board.
fn starve(watchdog: &mut Watchdog, mut reboots: Reboots, data_dir: &Path) -> io::Result<()> {
    print_console("self-test: waiting for the watchdog to reset the board");
    nix::unistd::sync();
    watchdog.feed();
    thread::sleep(EARLIEST_RESET);
    reboots.step = Step::Expiring;
    reboots.write(data_dir).inspect_err(|_| watchdog.feed())?;
    thread::sleep(RESET_TIMEOUT.saturating_sub(EARLIEST_RESET));
    watchdog.feed();
    reboots.finish(WatchdogTest::NoReset);
    reboots.write(data_dir)
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn after(boots: &[Slot]) -> Reboots {
        let mut reboots = Reboots::new(Some(Slot::B));
        for slot in boots {
            reboots.advance(Some(*slot), false);
        }
        reboots
    }

    #[test]
    fn the_trial_boot_passes_only_if_the_other_slot_boots_exactly_once() {
        assert_eq!(after(&[Slot::B, Slot::A]).trial_boot, Some(TrialBoot::Returned));
        assert_eq!(after(&[Slot::A]).trial_boot, Some(TrialBoot::NotEntered));
        assert_eq!(after(&[Slot::B, Slot::B]).trial_boot, Some(TrialBoot::NotLeft));
        assert_eq!(after(&[Slot::A]).watchdog, Some(WatchdogTest::NotArmed));
    }

    #[test]
    fn an_early_restart_does_not_count_for_the_watchdog() {
        let mut reboots = Reboots::new(None);
        assert_eq!(reboots.advance(Some(Slot::A), true), Action::Starve);
        assert_eq!(reboots.advance(Some(Slot::A), true), Action::Continue);
        assert_eq!(reboots.watchdog, Some(WatchdogTest::Interrupted));
    }

    proptest! {
        #[test]
        fn no_sequence_of_boots_causes_more_than_two_reboots(
            boots in proptest::collection::vec((0..4_u32, any::<bool>()), 3..10)
        ) {
            let mut reboots = Reboots::new(Some(Slot::B));
            let actions = boots.iter().map(|(partition, has_watchdog)| {
                reboots.advance(Slot::of_partition(*partition), *has_watchdog)
            });
            prop_assert!(actions.filter(|action| *action != Action::Continue).count() <= 2);
            prop_assert_eq!(reboots.step, Step::Done);
        }
    }
}
