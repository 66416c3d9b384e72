//! The boot sequence of PID 1, up to the start of the daemon.
//!
//! [`run`] lists the phases. Each does one thing and reports its result. No failure aborts the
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

pub use self::configuration::read_imager_script;
pub use self::graphics::apply_graphics;
pub(crate) use self::mounts::mount_one;
pub use self::report::{Phase, Report, ReportError};
pub use self::settings::{RequestedSettings, apply_settings};
pub use crate::phase_output::PhaseOutput;
pub(crate) use crate::phase_output::print_console;
use crate::{
    SystemPaths, clock, data,
    disk::Disk,
    hardware,
    led::{Led, LedState},
    memory,
    modules::{Coldplug, Modules},
    panics, power, profile,
    slot::Slot,
    status_file::Stage,
    sysctls,
    update::{self, Card, TrialState},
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
    /// The boot report, already saved in [`SystemPaths::run_dir`].
    pub report: Report,
    /// The undecoded contents of the card's `bramble.toml`, if there is one.
    pub card: Option<Vec<u8>>,
    /// The armed watchdog, which must be fed at least every 15 s.
    pub watchdog: Option<Watchdog>,
}

/// Boots this machine. Must be called by PID 1 while it is single-threaded.
pub fn run(built_at: Duration) -> Boot {
    let paths = SystemPaths::default();
    let mut boot = Booting::begin();
    boot.phase("mounts", mounts::mount_all);
    boot.phase("console", |output| console::attach(&paths, output));
    boot.phase("cgroups", |output| cgroups::enable_controllers(&paths, output));
    let (modules, mut coldplug) = boot.phase("modules", |output| load_modules(&paths, output));
    let mut watchdog = boot.phase("watchdog", |output| arm_watchdog(&paths, output));
    let disk = boot.phase("disk", |output| {
        Disk::wait_for_card(&paths, output, &mut || {
            feed(watchdog.as_mut());
            coldplug.load_new(&modules);
        })
    });
    record_start(&paths, disk.as_ref());
    let is_trial = boot.phase("slot", |output| detect_slot(&paths, disk.as_ref(), output));
    boot.phase("clock", |output| clock::advance_to_floor(built_at, &paths, output));
    let card =
        boot.phase("configuration", |output| configuration::read(&paths, disk.as_ref(), output));
    let is_temporary = boot.phase("data", |output| {
        let is_temporary =
            data::open(&paths, disk.as_ref(), output, &mut || feed(watchdog.as_mut()));
        // The time of the last clean shutdown is stored on the data partition.
        clock::advance_to_floor(built_at, &paths, output);
        is_temporary
    });
    boot.phase("memory", |output| {
        sysctls::write_all(&paths, output);
        sysctls::prioritize_session(&paths, output);
        memory::lock_program(output);
        memory::enable_zram(&paths, &modules, output);
    });
    boot.phase("log", |output| panics::save_records(&paths, output));
    // Handle the devices that the first round of drivers has exposed.
    boot.phase("drivers", |output| {
        coldplug.load_new(&modules);
        output.problems.extend(coldplug.take_failures());
    });
    if let Some(watchdog) = &mut watchdog {
        watchdog.set_timeout(TIMEOUT);
        watchdog.feed();
    }

    let mut report = boot.finish();
    report.slot = Slot::running(&paths);
    report.is_trial = is_trial;
    report.disk = disk.map(|disk| disk.device().to_owned());
    report.board = profile::of_this_board(&paths.sources).map(|profile| profile.name.clone());
    report.data_is_temporary = is_temporary;
    if let Err(error) = report.save(&paths.run_dir()) {
        print_console(&format!("problem: {}", chain(&error)));
    }
    Boot { report, card, watchdog }
}

/// Leaves a trace of this boot on the card, or else says on the screen what is missing.
fn record_start(paths: &SystemPaths, disk: Option<&Disk>) {
    let Some(disk) = disk else {
        return hardware::missing_devices(paths).iter().for_each(|line| print_console(line));
    };
    if let Err(error) = Stage::Started.record(paths, disk.device(), "") {
        print_console(&chain(&error));
    }
}

fn load_modules(paths: &SystemPaths, output: &mut PhaseOutput) -> (Modules, Coldplug) {
    let (modules, mut coldplug) = (Modules::of_this_kernel(paths), Coldplug::default());
    let Ok(modules) = modules else {
        output
            .warn("the OS image has no modules for this kernel: most hardware will be unavailable");
        return (Modules::none(paths), coldplug);
    };
    // The boot firmware may have started the timer, which lasts 16 s until this driver extends it.
    let board = profile::of_this_board(&paths.sources);
    if let Some(watchdog) = board.and_then(|board| board.watchdog.as_ref()) {
        // If the board has the device, coldplug tries again and reports a failure.
        let _ = modules.load(&watchdog.driver);
    }
    let list = std::fs::read_to_string(paths.image.join(BOOT_MODULES)).unwrap_or_default();
    std::thread::scope(|scope| {
        // Load in parallel, because the kernel's signature check dominates the time.
        let modules = &modules;
        let load = |name| scope.spawn(move || modules.load(name));
        let names = list.lines().map(str::trim).filter(|line| !line.is_empty());
        let threads: Vec<_> = names.map(load).collect();
        coldplug.load_new(modules);
        for module in threads {
            if let Ok(Err(error)) = module.join() {
                output.warn(chain(&error));
            }
        }
    });
    if let Err(error) = modules.register_modprobe() {
        output.warn(format!("failed to enable on-demand loading of kernel modules: {error}"));
    }
    if let Err(error) = modules.create_static_nodes() {
        output.warn(format!("failed to create device node {error}"));
    }
    let loaded = std::fs::read_to_string(paths.sources.proc.join("modules")).unwrap_or_default();
    output.set_summary(format!("{} loaded", loaded.lines().count()));
    show_booting(paths, &modules);
    (modules, coldplug)
}

/// Starts the LED's boot pattern. Failures are harmless.
fn show_booting(paths: &SystemPaths, modules: &Modules) {
    if let Some(mut led) = Led::of_this_board(&paths.sources) {
        let _ = modules.load(LED_TRIGGER_MODULE);
        let _ = led.show(LedState::Booting);
    }
}

fn arm_watchdog(paths: &SystemPaths, output: &mut PhaseOutput) -> Option<Watchdog> {
    let arguments = paths.command_line();
    if arguments.iter().any(|argument| argument == "bramble.watchdog=off") {
        // Boot firmware that starts the watchdog passes `watchdog.open_timeout`, after which the
        // kernel stops feeding it. Otherwise it stays closed, because opening it resets QEMU's Pi.
        // With the short timeout, a watchdog that cannot be stopped fails the settings' trial.
        if arguments.iter().any(|argument| argument.starts_with("watchdog."))
            && let Ok(watchdog) = Watchdog::open(&paths.dev, TIMEOUT)
        {
            watchdog.disarm();
        }
        output.set_summary("disabled on the kernel command line");
        return None;
    }
    match Watchdog::open(&paths.dev, BOOT_TIMEOUT) {
        Ok(watchdog) => {
            output.set_summary(watchdog.identity().to_owned());
            Some(watchdog)
        }
        Err(error) => {
            // Not a health warning: emulated boards have no watchdog, and a user cannot add one.
            output.set_summary(chain(&error));
            None
        }
    }
}

/// Returns whether this is a trial boot. If the slot has used up its attempt, reboots into the old
/// slot.
fn detect_slot(paths: &SystemPaths, disk: Option<&Disk>, output: &mut PhaseOutput) -> bool {
    output.problems.extend(bootloader::problems(paths));
    let (Some(slot), Some(disk)) = (Slot::running(paths), disk) else { return false };
    let mut card = match Card::open(disk.device()) {
        Ok(card) => card,
        Err(error) => {
            output.warn(format!("OS updates are unavailable: {}", chain(&error)));
            return false;
        }
    };
    let state = update::at_boot(&mut card, slot);
    let is_default = card.default_slot().is_ok_and(|default| default == slot);
    match state {
        TrialState::Exhausted => {
            print_console("the trial boot was not committed; rebooting into the other slot");
            power::reboot();
        }
        TrialState::RolledBack => {
            output.set_summary(format!("{slot}, rolled back from a trial boot"))
        }
        TrialState::Unknown(reason) => output.warn(format!("OS updates are unavailable: {reason}")),
        TrialState::Trial | TrialState::NoTrial if is_default => {
            output.set_summary(slot.to_string())
        }
        TrialState::Trial | TrialState::NoTrial => {
            output.set_summary(format!("{slot}, trial boot"))
        }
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
    started_at: Duration,
}

impl Booting {
    fn begin() -> Self {
        let started_at = clock::since_power_on();
        let report = Report { kernel_ms: milliseconds(started_at), ..Report::default() };
        Self { report, started_at }
    }

    /// Runs one phase and reports it on the console.
    fn phase<T>(&mut self, name: &str, work: impl FnOnce(&mut PhaseOutput) -> T) -> T {
        let started = clock::since_power_on();
        let mut output = PhaseOutput::default();
        let result = work(&mut output);
        let took_ms = milliseconds(clock::since_power_on().saturating_sub(started));
        let PhaseOutput { note, problems } = output;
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
            started_ms: milliseconds(started.saturating_sub(self.started_at)),
            took_ms,
            note,
        });
        result
    }

    fn finish(self) -> Report {
        let took = milliseconds(clock::since_power_on().saturating_sub(self.started_at));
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
        let paths = SystemPaths { sources, dev: root.path().to_owned(), ..SystemPaths::default() };
        let device = root.path().join("watchdog");
        for (firmware, written) in [("", ""), ("watchdog.open_timeout=60", "\0V")] {
            let line = format!("{firmware} bramble.watchdog=off");
            std::fs::write(root.path().join("cmdline"), line).unwrap();
            std::fs::write(&device, "").unwrap();
            assert!(arm_watchdog(&paths, &mut PhaseOutput::default()).is_none());
            assert_eq!(std::fs::read_to_string(&device).unwrap(), written);
        }
    }

    #[test]
    fn a_phase_is_reported_with_its_output() {
        let mut boot = Booting::begin();
        let result = boot.phase("disk", |output| {
            output.set_summary("/dev/vda");
            output.warn("two cards");
            7
        });
        boot.phase("clock", |output| output.set_summary(""));
        let report = boot.finish();
        assert_eq!(result, 7);
        assert_eq!(report.problems, ["two cards"]);
        let phases: Vec<_> = report
            .phases
            .iter()
            .map(|phase| (phase.name.as_str(), phase.note.as_deref()))
            .collect();
        assert_eq!(phases, [("disk", Some("/dev/vda")), ("clock", None)]);
    }
}
