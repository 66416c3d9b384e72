//! Applies `[board] overlays` and `kernel_arguments`, with a reboot if they have changed.

use std::{error::Error, fs, thread, time::Duration};

use bramble_cluster::chain;

use super::{Report, say};
use crate::{
    Places, power, profile,
    slot::Slot,
    update::{
        BootSettings, Card, Ledger, Reboot, SettingsState, begin_settings_trial, check_settings,
        choose_try_boot, commit_settings,
    },
};

/// How long the kernel must run with new settings before they are committed. A later boot needs
/// less time than this to replace them.
const TRIAL_SECONDS: u32 = 30;
const SUBJECT: &str = "the overlays and kernel arguments in bramble.toml are not applied";

/// The boot settings in `bramble.toml`, already checked for valid syntax.
#[derive(Debug, Clone, Copy)]
pub struct Requested<'a> {
    /// Overlay names, each with optional parameters after a comma.
    pub overlays: &'a [String],
    /// Additions to the kernel command line.
    pub kernel_arguments: &'a [String],
}

/// Brings the boot settings in line with `requested`, and adds any failure to the report. May
/// reboot, so PID 1 must call it before the daemon starts. `feed` feeds the watchdog.
pub fn apply_settings(
    places: &Places,
    report: &mut Report,
    requested: Requested<'_>,
    feed: &mut dyn FnMut(),
) {
    if let Err(error) = reconcile(places, report, requested, feed) {
        report.problems.push(format!("{SUBJECT}: {}", chain(error.as_ref())));
    }
}

fn reconcile(
    places: &Places,
    report: &mut Report,
    requested: Requested<'_>,
    feed: &mut dyn FnMut(),
) -> Result<(), Box<dyn Error>> {
    let is_empty = requested.overlays.is_empty() && requested.kernel_arguments.is_empty();
    let card = report.disk.as_deref().and_then(|disk| Card::open(disk).ok());
    let (Some(slot), Some(mut card)) = (report.slot, card) else {
        return if is_empty { Ok(()) } else { Err("the boot slot is unknown".into()) };
    };
    let mut wanted = BootSettings::with_kernel_arguments(requested.kernel_arguments);
    let shipped = BootSettings::shipped_overlays(&mut card, slot)?;
    let soc = profile::of_this_board(&places.sources).and_then(|board| board.soc.as_deref());
    for overlay in requested.overlays {
        let added = wanted.add_overlay(overlay, &places.card, &shipped, soc == Some("bcm2712"));
        report.problems.extend(added.err());
    }
    let applied = BootSettings::of_slot(&mut card, slot)?;
    match check_settings(&mut card, slot, &applied, &wanted)? {
        SettingsState::Applied => Ok(()),
        SettingsState::Changed => {
            ensure_changeable(places, report, &mut card)?;
            start_trial(places, &mut card, slot, &wanted, feed)
        }
        SettingsState::OnTrial => {
            say(&format!("testing the new overlays and kernel arguments for {TRIAL_SECONDS} s"));
            if let Err(error) = finish_trial(places, report, &mut card, slot, feed) {
                say(&format!("problem: {SUBJECT}: {}", chain(error.as_ref())));
                reboot(places);
            }
            Ok(())
        }
        SettingsState::Postponed => Err("reboot again after the OS update is committed".into()),
        SettingsState::Failed { will_retry } => {
            let next = if will_retry { "correct them, or reboot to retry" } else { "correct them" };
            Err(format!("the trial boot failed and the previous ones are in use; {next}").into())
        }
    }
}

/// Settings are committed only if a boot with them can still change them.
fn ensure_changeable(
    places: &Places,
    report: &Report,
    card: &mut Card,
) -> Result<(), &'static str> {
    if report.data_is_temporary {
        Err("the data partition is unavailable")
    } else if choose_try_boot(card, &places.sources).is_one_shot() {
        Ok(())
    } else {
        Err("this board's firmware cannot roll back a failed boot")
    }
}

fn start_trial(
    places: &Places,
    card: &mut Card,
    running: Slot,
    wanted: &BootSettings,
    feed: &mut dyn FnMut(),
) -> Result<(), Box<dyn Error>> {
    say("applying the overlays and kernel arguments; the board will reboot");
    // The copy overwrites a staged update, and must not be mistaken for it.
    let before = Ledger::read(&places.bramble());
    let mut ledger = before.clone();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    ledger.started(running, true, u64::try_from(now).unwrap_or(0));
    ledger.begin_install();
    if ledger != before {
        ledger.write(&places.bramble())?;
    }
    begin_settings_trial(card, running, wanted, feed)?;
    let armed = choose_try_boot(card, &places.sources).arm(card, running.other())?;
    if let Reboot::Argument(argument) = armed {
        fs::write(places.run.join(power::ARGUMENT), argument)?;
    }
    reboot(places)
}

fn finish_trial(
    places: &Places,
    report: &mut Report,
    card: &mut Card,
    running: Slot,
    feed: &mut dyn FnMut(),
) -> Result<(), Box<dyn Error>> {
    ensure_changeable(places, report, card)?;
    for _ in 0..TRIAL_SECONDS {
        feed();
        thread::sleep(Duration::from_secs(1));
    }
    commit_settings(card, running)?;
    report.is_trial = false;
    Ok(())
}

fn reboot(places: &Places) -> ! {
    power::settle(places);
    power::reboot()
}
