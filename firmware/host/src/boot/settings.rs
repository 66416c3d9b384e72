//! Applies `[board] overlays`, `kernel_arguments` and `config_txt`, with a reboot if they have changed.

use std::{error::Error, fs, thread, time::Duration};

use bramble_cluster::chain;

use super::{Report, print_console};
use crate::{
    SystemPaths, power, profile,
    slot::Slot,
    update::{
        BootSettings, Card, Reboot, SettingsState, UpdateHistory, begin_settings_trial,
        check_settings, choose_try_boot, commit_settings,
    },
};

/// How long the kernel must run with new settings before they are committed. A later boot needs
/// less time than this to replace them.
const TRIAL_SECONDS: u32 = 30;
const SUBJECT: &str = "the boot settings in bramble.toml are not applied";
/// The least time for an OS update to become healthy, in seconds.
const OS_TRIAL_SECONDS_MIN: u64 = 60;

/// The boot settings in `bramble.toml`, already checked for valid syntax.
#[derive(Debug, Clone, Copy)]
pub struct RequestedSettings<'a> {
    /// Overlay names, each with optional parameters after a comma.
    pub overlays: &'a [String],
    /// Additions to the kernel command line.
    pub kernel_arguments: &'a [String],
    /// `KEY=VALUE` options of the boot firmware.
    pub config_txt: &'a [String],
}

/// Brings the boot settings in line with `requested`, and adds any failure to the report. May
/// reboot, so PID 1 must call it before the daemon starts. `feed` feeds the watchdog.
///
/// `requested` is `None` if the file is unreadable, which keeps the committed settings.
pub fn apply_settings(
    paths: &SystemPaths,
    report: &mut Report,
    requested: Option<RequestedSettings<'_>>,
    feed: &mut dyn FnMut(),
) {
    if let Err(error) = reconcile(paths, report, requested, feed) {
        report.problems.push(format!("{SUBJECT}: {}", chain(error.as_ref())));
    }
}

fn reconcile(
    paths: &SystemPaths,
    report: &mut Report,
    requested: Option<RequestedSettings<'_>>,
    feed: &mut dyn FnMut(),
) -> Result<(), Box<dyn Error>> {
    let is_empty = requested.is_none_or(|it| {
        it.overlays.is_empty() && it.kernel_arguments.is_empty() && it.config_txt.is_empty()
    });
    let card = report.disk.as_deref().and_then(|disk| Card::open(disk).ok());
    let (Some(slot), Some(mut card)) = (report.slot, card) else {
        return if is_empty { Ok(()) } else { Err("the boot slot is unknown".into()) };
    };
    let shipped = BootSettings::shipped_overlays(&mut card, slot)?;
    let applied = BootSettings::of_slot(&mut card, slot)?;
    let mut desired = match requested {
        Some(requested) => resolve(paths, requested, &shipped, &mut report.problems),
        None => applied.clone(),
    };
    desired.keep_edits_of(&applied);
    if report.is_trial {
        report.problems.extend(lost_edits(&mut card, slot, &applied));
    }
    match check_settings(&mut card, slot, &applied, &desired)? {
        SettingsState::Applied => Ok(()),
        SettingsState::Changed => {
            ensure_changeable(paths, report, &mut card)?;
            start_trial(paths, &mut card, slot, &desired, feed)
        }
        // Once committed, settings that hide the file could never be changed again.
        SettingsState::OnTrial if requested.is_none() => {
            print_console(&format!("problem: {SUBJECT}: the file is unreadable with them"));
            reboot(paths)
        }
        SettingsState::OnTrial => {
            print_console(&format!("testing the new boot settings for {TRIAL_SECONDS} s"));
            if let Err(error) = finish_trial(paths, report, &mut card, slot, feed) {
                print_console(&format!("problem: {SUBJECT}: {}", chain(error.as_ref())));
                reboot(paths);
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

/// The requested settings that this board can use. Each of the others becomes a health warning.
fn resolve(
    paths: &SystemPaths,
    requested: RequestedSettings<'_>,
    shipped: &[String],
    problems: &mut Vec<String>,
) -> BootSettings {
    let soc = profile::of_this_board(&paths.sources).and_then(|board| board.soc.as_deref());
    let is_pi_5 = soc == Some("bcm2712");
    let mut arguments = Vec::new();
    for word in requested.kernel_arguments.iter().flat_map(|line| line.split_whitespace()) {
        match delayed_risk(word, is_pi_5) {
            Some(harm) => problems.push(format!("[board] kernel_arguments: ignoring {harm}")),
            None => arguments.push(word.to_owned()),
        }
    }
    let mut desired = BootSettings::with_kernel_arguments(&arguments);
    for overlay in requested.overlays {
        problems.extend(desired.add_overlay(overlay, &paths.card, shipped, is_pi_5).err());
    }
    problems.extend(requested.config_txt.iter().filter_map(|line| desired.add_option(line).err()));
    desired
}

/// Describes a kernel argument that could pass its trial and break updates later.
fn delayed_risk(argument: &str, is_pi_5: bool) -> Option<String> {
    let is_short = |seconds: &str| seconds.parse::<u64>().is_ok_and(|it| it < OS_TRIAL_SECONDS_MIN);
    let harm = if is_pi_5 && argument.starts_with("cma=") && !argument.contains('@') {
        "a Pi 5's firmware can reach only the first GiB; use cma=SIZE@0-1G".to_owned()
    } else if argument.strip_prefix("bramble.trial=").is_some_and(is_short) {
        format!("OS updates need at least {OS_TRIAL_SECONDS_MIN} seconds")
    } else if argument.replace('/', ".").starts_with("sysctl.kernel.panic=") {
        "a rollback depends on the reboot after a panic".to_owned()
    } else {
        return None;
    };
    Some(format!("`{argument}`: {harm}"))
}

/// A health warning if an earlier release installed this one without the edits of its `config.txt`.
fn lost_edits(card: &mut Card, running: Slot, applied: &BootSettings) -> Option<String> {
    let previous = BootSettings::of_slot(card, running.other()).ok()?;
    let lost = applied.lost_edits(&previous).join(", ");
    let drive = running.to_string().to_uppercase();
    (!lost.is_empty()).then(|| {
        format!("the update did not keep {lost}: edit config.txt on BRAMBLE-{drive} again")
    })
}

/// Settings are committed only if a boot with them can still change them.
fn ensure_changeable(
    paths: &SystemPaths,
    report: &Report,
    card: &mut Card,
) -> Result<(), &'static str> {
    if report.data_is_temporary {
        Err("the data partition is unavailable")
    } else if choose_try_boot(card, &paths.sources).is_one_shot() {
        Ok(())
    } else {
        Err("this board's firmware does not respond, or cannot roll back a failed boot")
    }
}

fn start_trial(
    paths: &SystemPaths,
    card: &mut Card,
    running: Slot,
    desired: &BootSettings,
    feed: &mut dyn FnMut(),
) -> Result<(), Box<dyn Error>> {
    print_console("applying the boot settings; the board will reboot");
    // The copy overwrites a staged update, and must not be mistaken for it.
    let before = UpdateHistory::read(&paths.data_dir());
    let mut history = before.clone();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    history.started(running, true, u64::try_from(now).unwrap_or(0));
    history.begin_install();
    if history != before {
        history.write(&paths.data_dir())?;
    }
    begin_settings_trial(card, running, desired, feed)?;
    let armed = choose_try_boot(card, &paths.sources).arm(card, running.other())?;
    if let Reboot::Argument(argument) = armed {
        fs::write(paths.run.join(power::ARGUMENT), argument)?;
    }
    reboot(paths)
}

fn finish_trial(
    paths: &SystemPaths,
    report: &mut Report,
    card: &mut Card,
    running: Slot,
    feed: &mut dyn FnMut(),
) -> Result<(), Box<dyn Error>> {
    ensure_changeable(paths, report, card)?;
    for _ in 0..TRIAL_SECONDS {
        feed();
        thread::sleep(Duration::from_secs(1));
    }
    // A driver that started in the meantime may have broken the mailbox.
    ensure_changeable(paths, report, card)?;
    commit_settings(card, running)?;
    report.is_trial = false;
    Ok(())
}

fn reboot(paths: &SystemPaths) -> ! {
    power::prepare_shutdown(paths);
    power::reboot()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    fn resolved(model: &str, arguments: &str) -> (BootSettings, Vec<String>) {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("device-tree")).unwrap();
        fs::write(root.path().join("device-tree/compatible"), model).unwrap();
        let sources = Sources { proc: root.path().to_owned(), ..Sources::default() };
        let (paths, mut problems) = (SystemPaths { sources, ..SystemPaths::default() }, Vec::new());
        let kernel_arguments = &[arguments.to_owned()];
        let requested = RequestedSettings { overlays: &[], kernel_arguments, config_txt: &[] };
        (resolve(&paths, requested, &[], &mut problems), problems)
    }

    #[test]
    fn a_harmful_argument_is_named_and_the_others_are_kept() {
        for word in ["cma=256M", "bramble.trial=5", "sysctl.kernel/panic=0"] {
            let (settings, problems) = resolved("raspberrypi,5-model-b", &format!("a {word} b"));
            assert_eq!(settings, BootSettings::with_kernel_arguments(&["a b".to_owned()]));
            assert!(matches!(&problems[..], [one] if one.contains(word)), "{problems:?}");
        }
    }

    #[test]
    fn their_harmless_forms_are_accepted() {
        for (model, line) in [
            ("raspberrypi,4-model-b", "cma=256M"),
            ("raspberrypi,5-model-b", "cma=256M@0-1G bramble.trial=900"),
        ] {
            let expected = BootSettings::with_kernel_arguments(&[line.to_owned()]);
            assert_eq!(resolved(model, line), (expected, Vec::new()));
        }
    }
}
