//! The boot sequence of PID 1, up to the start of the daemon.
//!
//! [`run`] lists the phases. Each does one thing and reports its findings. No failure aborts the
//! boot: a node without its disk still joins its cluster.

mod bootloader;
mod cgroups;
mod configuration;
mod console;
mod graphics;
mod mounts;
mod report;
mod settings;

use std::time::Duration;

use bramble_cluster::chain;

pub use self::configuration::imagers_script;
pub use self::graphics::apply_graphics;
pub(crate) use self::mounts::mount_one;
pub use self::report::{Phase, Report, ReportError};
pub use self::settings::{Requested, apply_settings};
pub use crate::findings::Findings;
pub(crate) use crate::findings::print_console;
use crate::{
    Places, clock, data,
    disk::Disk,
    led::{Led, LedState},
    memory,
    modules::{Coldplug, Modules},
    panics, power, profile,
    slot::Slot,
    sysctls,
    update::{self, BootVerdict, Card},
    watchdog::Watchdog,
};

/// Names of modules that every board loads first, one per line.
const BOOT_MODULES: &str = "boot.modules";
/// The LED timer trigger, which is not loaded automatically.
const LED_TRIGGER_MODULE: &str = "ledtrig-timer";
/// The watchdog timeout during boot. Repairing a large card makes slow progress.
const BOOT_TIMEOUT: Duration = Duration::from_secs(60);
/// The watchdog timeout after boot: the maximum of a Raspberry Pi's hardware.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The result of the boot, for the supervisor.
#[derive(Debug)]
pub struct Boot {
    /// The boot report, already saved in [`Places::bramble_run`].
    pub report: Report,
    /// The undecoded contents of the card's `bramble.toml`, if there is one.
    pub card: Option<Vec<u8>>,
    /// The armed watchdog, which must be fed at least every 15 s.
    pub watchdog: Option<Watchdog>,
}

/// Boots this machine. Must be called by PID 1 while it is single-threaded.
pub fn run(built_at: Duration) -> Boot {
    let places = Places::default();
    let mut boot = Booting::begin();
    boot.phase("mounts", mounts::mount_all);
    boot.phase("console", |found| console::take(&places, found));
    boot.phase("cgroups", |found| cgroups::enable_controllers(&places, found));
    let (modules, mut coldplug) = boot.phase("modules", |found| load_modules(&places, found));
    let mut watchdog = boot.phase("watchdog", |found| arm_watchdog(&places, found));
    let disk = boot.phase("disk", |found| {
        Disk::wait_for_card(&places, found, &mut || {
            feed(watchdog.as_mut());
            coldplug.load_new(&modules);
        })
    });
    let is_trial = boot.phase("slot", |found| detect_slot(&places, disk.as_ref(), found));
    boot.phase("clock", |found| clock::raise_to_floor(built_at, &places, found));
    let card =
        boot.phase("configuration", |found| configuration::read(&places, disk.as_ref(), found));
    let is_temporary = boot.phase("data", |found| {
        let is_temporary =
            data::open(&places, disk.as_ref(), found, &mut || feed(watchdog.as_mut()));
        // The time of the last clean shutdown is stored on the data partition.
        clock::raise_to_floor(built_at, &places, found);
        is_temporary
    });
    boot.phase("memory", |found| {
        sysctls::write_all(&places, found);
        sysctls::prioritize_session(&places, found);
        memory::swap_to_memory(&places, &modules, found);
    });
    boot.phase("log", |found| panics::keep(&places, found));
    // Handle the devices that the first round of drivers has exposed.
    boot.phase("drivers", |found| {
        coldplug.load_new(&modules);
        found.problems.extend(coldplug.take_failures());
    });
    if let Some(watchdog) = &mut watchdog {
        watchdog.set_timeout(TIMEOUT);
        watchdog.feed();
    }

    let mut report = boot.end();
    report.slot = Slot::running(&places);
    report.is_trial = is_trial;
    report.disk = disk.map(|disk| disk.device().to_owned());
    report.board = profile::of_this_board(&places.sources).map(|profile| profile.name.clone());
    report.data_is_temporary = is_temporary;
    if let Err(error) = report.save(&places.bramble_run()) {
        print_console(&format!("problem: {}", chain(&error)));
    }
    Boot { report, card, watchdog }
}

fn load_modules(places: &Places, findings: &mut Findings) -> (Modules, Coldplug) {
    let (modules, mut coldplug) = (Modules::of_this_kernel(places), Coldplug::default());
    let Ok(modules) = modules else {
        findings.problem(
            "the OS image has no modules for this kernel: most hardware will be unavailable",
        );
        return (Modules::none(places), coldplug);
    };
    // The boot firmware may have started the timer, which lasts 16 s until this driver extends it.
    let board = profile::of_this_board(&places.sources);
    if let Some(watchdog) = board.and_then(|board| board.watchdog.as_ref()) {
        // If the board has the device, coldplug tries again and reports a failure.
        let _ = modules.load(&watchdog.driver);
    }
    let list = std::fs::read_to_string(places.image.join(BOOT_MODULES)).unwrap_or_default();
    std::thread::scope(|scope| {
        // Load in parallel, because the kernel's signature check dominates the time.
        let modules = &modules;
        let load = |name| scope.spawn(move || modules.load(name));
        let names = list.lines().map(str::trim).filter(|line| !line.is_empty());
        let loading: Vec<_> = names.map(load).collect();
        coldplug.load_new(modules);
        for module in loading {
            if let Ok(Err(error)) = module.join() {
                findings.problem(chain(&error));
            }
        }
    });
    if let Err(error) = modules.register_modprobe() {
        findings.problem(format!("failed to enable on-demand loading of kernel modules: {error}"));
    }
    if let Err(error) = modules.create_static_nodes() {
        findings.problem(format!("failed to create device node {error}"));
    }
    let loaded = std::fs::read_to_string(places.sources.proc.join("modules")).unwrap_or_default();
    findings.note(format!("{} loaded", loaded.lines().count()));
    show_booting(places, &modules);
    (modules, coldplug)
}

/// Starts the LED's boot pattern. Failures are harmless.
fn show_booting(places: &Places, modules: &Modules) {
    if let Some(mut led) = Led::of_this_board(&places.sources) {
        let _ = modules.load(LED_TRIGGER_MODULE);
        let _ = led.show(LedState::Booting);
    }
}

fn arm_watchdog(places: &Places, findings: &mut Findings) -> Option<Watchdog> {
    let words = places.command_line();
    if words.iter().any(|word| word == "bramble.watchdog=off") {
        // Boot firmware that starts the watchdog passes `watchdog.open_timeout`, after which the
        // kernel stops feeding it. Otherwise it stays closed, because opening it resets QEMU's Pi.
        // With the short timeout, a watchdog that cannot be stopped fails the settings' trial.
        if words.iter().any(|word| word.starts_with("watchdog."))
            && let Ok(watchdog) = Watchdog::open(&places.dev, TIMEOUT)
        {
            watchdog.disarm();
        }
        findings.note("disabled on the kernel command line");
        return None;
    }
    match Watchdog::open(&places.dev, BOOT_TIMEOUT) {
        Ok(watchdog) => {
            findings.note(watchdog.identity().to_owned());
            Some(watchdog)
        }
        Err(error) => {
            // Not a health warning: emulated boards have no watchdog, and a user cannot add one.
            findings.note(chain(&error));
            None
        }
    }
}

/// Returns whether this is a trial boot. If the slot has used up its attempt, reboots into the old
/// slot.
fn detect_slot(places: &Places, disk: Option<&Disk>, findings: &mut Findings) -> bool {
    findings.problems.extend(bootloader::problems(places));
    let (Some(slot), Some(disk)) = (Slot::running(places), disk) else { return false };
    let mut card = match Card::open(disk.device()) {
        Ok(card) => card,
        Err(error) => {
            findings.problem(format!("OS updates are unavailable: {}", chain(&error)));
            return false;
        }
    };
    let verdict = update::at_boot(&mut card, slot);
    let is_default = card.default_slot().is_ok_and(|default| default == slot);
    match verdict {
        BootVerdict::GiveUp => {
            print_console("the trial boot was not committed; rebooting into the other slot");
            power::reboot();
        }
        BootVerdict::FellBack => findings.note(format!("{slot}, rolled back from a trial boot")),
        BootVerdict::Unknown(why) => findings.problem(format!("OS updates are unavailable: {why}")),
        BootVerdict::Trial | BootVerdict::Settled if is_default => findings.note(slot.to_string()),
        BootVerdict::Trial | BootVerdict::Settled => findings.note(format!("{slot}, trial boot")),
    }
    !is_default
}

fn feed(watchdog: Option<&mut Watchdog>) {
    if let Some(watchdog) = watchdog {
        watchdog.feed();
    }
}

/// A boot in progress.
struct Booting {
    report: Report,
    began: Duration,
}

impl Booting {
    fn begin() -> Self {
        let began = clock::since_power_on();
        let report = Report { kernel_ms: milliseconds(began), ..Report::default() };
        Self { report, began }
    }

    /// Runs one phase and reports it on the console.
    fn phase<T>(&mut self, name: &str, work: impl FnOnce(&mut Findings) -> T) -> T {
        let started = clock::since_power_on();
        let mut findings = Findings::default();
        let result = work(&mut findings);
        let took_ms = milliseconds(clock::since_power_on().saturating_sub(started));
        let Findings { note, problems } = findings;
        match &note {
            Some(note) => print_console(&format!("{name} {took_ms} ms ({note})")),
            None => print_console(&format!("{name} {took_ms} ms")),
        }
        for problem in &problems {
            print_console(&format!("problem: {problem}"));
        }
        self.report.problems.extend(problems);
        self.report.phases.push(Phase {
            name: name.to_owned(),
            started_ms: milliseconds(started.saturating_sub(self.began)),
            took_ms,
            note,
        });
        result
    }

    fn end(self) -> Report {
        let took = milliseconds(clock::since_power_on().saturating_sub(self.began));
        let kernel = self.report.kernel_ms;
        print_console(&format!("PID 1 started after {kernel} ms, booted after {took} ms"));
        self.report
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disabled_watchdog_is_stopped_if_the_firmware_started_it() {
        let root = tempfile::tempdir().unwrap();
        let sources = crate::Sources { proc: root.path().to_owned(), sys: root.path().to_owned() };
        let places = Places { sources, dev: root.path().to_owned(), ..Places::default() };
        let device = root.path().join("watchdog");
        for (firmware, written) in [("", ""), ("watchdog.open_timeout=60", "\0V")] {
            let line = format!("{firmware} bramble.watchdog=off");
            std::fs::write(root.path().join("cmdline"), line).unwrap();
            std::fs::write(&device, "").unwrap();
            assert!(arm_watchdog(&places, &mut Findings::default()).is_none());
            assert_eq!(std::fs::read_to_string(&device).unwrap(), written);
        }
    }

    #[test]
    fn a_phase_is_reported_with_its_findings() {
        let mut boot = Booting::begin();
        let answer = boot.phase("disk", |found| {
            found.note("/dev/vda");
            found.problem("two cards");
            7
        });
        boot.phase("clock", |found| found.note(""));
        let report = boot.end();
        assert_eq!(answer, 7);
        assert_eq!(report.problems, ["two cards"]);
        let phases: Vec<_> = report
            .phases
            .iter()
            .map(|phase| (phase.name.as_str(), phase.note.as_deref()))
            .collect();
        assert_eq!(phases, [("disk", Some("/dev/vda")), ("clock", None)]);
    }
}
