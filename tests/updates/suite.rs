//! A shared suite for all trial boot backends.

use std::{fs, io, path::PathBuf};

use bramble_host::{
    Sources,
    slot::Slot,
    update::{
        ArmError, Card, CountedTryBoot, EmulatorFlag, FlagTryBoot, InstallError, Installed,
        KernelTryBoot, Reboot, RebootFlag, TrialState, TryBoot, at_boot, choose_try_boot, install,
    },
};
use bramble_tests::fake_firmware::{Boot, FakeFirmware, Reset};

use crate::{
    card::{Fixture, kernel, running},
    medium::{Disk, Power},
};

/// The trial boot backends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Kernel,
    Mailbox,
    Emulator,
    Counted,
}

pub(crate) const BACKENDS: [Backend; 4] =
    [Backend::Kernel, Backend::Mailbox, Backend::Emulator, Backend::Counted];

/// A mailbox backed by the fake firmware.
struct Mailbox(FakeFirmware);

impl RebootFlag for Mailbox {
    fn set(&mut self, _: &mut Card) -> io::Result<()> {
        self.0.set_trial_flag()
    }
}

/// A disk image, its firmware and the kernel's reboot behaviour.
pub(crate) struct Machine {
    pub(crate) image: PathBuf,
    pub(crate) firmware: FakeFirmware,
    directory: PathBuf,
    backend: Backend,
}

impl Machine {
    pub(crate) fn new(fixture: &Fixture, name: &str, backend: Backend) -> Self {
        let image = fixture.card(name);
        let firmware = FakeFirmware::new(&image);
        let firmware = if backend == Backend::Counted { firmware.without_flag() } else { firmware };
        Self { image, firmware, directory: fixture.path(&format!("{name}.boot")), backend }
    }

    pub(crate) fn card(&self, power: &Power) -> Card {
        Card::of(Box::new(Disk::open(&self.image, power))).expect("a card")
    }

    pub(crate) fn boot(&self, reset: Reset) -> Boot {
        self.firmware.boot(reset, &self.directory).expect("a card that boots")
    }

    /// The version that a boot starts. Asserts that the kernel is intact.
    pub(crate) fn version(&self, boot: &Boot) -> u64 {
        let found = std::fs::read(&boot.kernel).expect("a kernel");
        (1..=3).find(|version| kernel(*version) == found).expect("an intact kernel")
    }

    pub(crate) fn install(
        &self,
        power: &Power,
        from: Slot,
        file: &[u8],
        fixture: &Fixture,
    ) -> Result<Installed, InstallError> {
        let mut card = self.card(power);
        let current = running(from, 1);
        install(&mut { file }, &mut card, &current, &fixture.trust(), &mut |_, _| {})
    }

    /// Requests a trial boot. `Ok` means that the kernel has rebooted.
    pub(crate) fn arm(&self, power: &Power, trial: Slot) -> Result<(), ArmError> {
        let mut card = self.card(power);
        let mut backend: Box<dyn TryBoot> = match self.backend {
            Backend::Kernel => Box::new(KernelTryBoot),
            Backend::Mailbox => Box::new(FlagTryBoot(Mailbox(self.firmware.clone()))),
            Backend::Emulator => Box::new(FlagTryBoot(EmulatorFlag)),
            Backend::Counted => Box::new(CountedTryBoot),
        };
        match backend.arm(&mut card, trial)? {
            Reboot::Plain => {}
            Reboot::Argument(argument) => {
                assert_eq!(argument, "0 tryboot");
                self.firmware.set_trial_flag().expect("the firmware");
            }
        }
        Ok(())
    }
}

/// A machine that has installed version 2 and rebooted into it.
fn on_trial(fixture: &Fixture, backend: Backend) -> (Machine, Boot) {
    let (machine, power) =
        (Machine::new(fixture, &format!("{backend:?}"), backend), Power::steady());
    let boot = machine.boot(Reset::Power);
    assert_eq!((machine.version(&boot), boot.slot), (1, Slot::A));
    let installed =
        machine.install(&power, Slot::A, &fixture.update(2), fixture).expect("an update");
    assert_eq!(installed.slot, Slot::B);
    assert_eq!(machine.boot(Reset::Reboot).slot, Slot::A, "installing alone changes nothing");
    machine.arm(&power, Slot::B).expect("a trial");
    let boot = machine.boot(Reset::Reboot);
    assert_eq!((machine.version(&boot), boot.slot), (2, Slot::B), "{backend:?}");
    assert!(boot.cmdline.ends_with("bramble.slot=b"), "{}", boot.cmdline);
    (machine, boot)
}

#[test]
fn a_committed_trial_persists() {
    let fixture = Fixture::new();
    for backend in BACKENDS {
        let (machine, _) = on_trial(&fixture, backend);
        let mut card = machine.card(&Power::steady());
        let verdict = at_boot(&mut card, Slot::B);
        let is_counted = backend == Backend::Counted;
        let expected = if is_counted { TrialState::Trial } else { TrialState::NoTrial };
        assert_eq!(verdict, expected);
        assert_eq!(card.default_slot().expect("a card"), Slot::A, "not committed yet");
        card.commit(Slot::B).expect("a commit");
        for reset in [Reset::Reboot, Reset::Power] {
            assert_eq!(machine.boot(reset).slot, Slot::B, "{backend:?} {reset:?}");
            assert_eq!(at_boot(&mut machine.card(&Power::steady()), Slot::B), TrialState::NoTrial);
        }
    }
}

#[test]
fn an_uncommitted_trial_is_rolled_back_by_any_reset() {
    let fixture = Fixture::new();
    for backend in BACKENDS {
        for reset in [Reset::Reboot, Reset::Power, Reset::Watchdog] {
            let (machine, _) = on_trial(&fixture, backend);
            let _ = at_boot(&mut machine.card(&Power::steady()), Slot::B);
            let boot = machine.boot(reset);
            assert_eq!((machine.version(&boot), boot.slot), (1, Slot::A), "{backend:?} {reset:?}");
            let verdict = at_boot(&mut machine.card(&Power::steady()), Slot::A);
            let is_counted = backend == Backend::Counted;
            let expected = if is_counted { TrialState::RolledBack } else { TrialState::NoTrial };
            assert_eq!(verdict, expected, "{backend:?} {reset:?}");
            assert_eq!(machine.boot(Reset::Power).slot, Slot::A);
        }
    }
}

/// A kernel that panics or hangs before PID 1 runs.
#[test]
fn a_slot_that_never_reaches_pid_1_is_rolled_back() {
    let fixture = Fixture::new();
    for backend in [Backend::Kernel, Backend::Mailbox, Backend::Emulator] {
        for reset in [Reset::Reboot, Reset::Power, Reset::Watchdog] {
            let (machine, boot) = on_trial(&fixture, backend);
            assert_eq!(boot.watchdog_seconds, Some(60));
            assert_eq!(machine.boot(reset).slot, Slot::A, "{backend:?} {reset:?}");
            let _ = at_boot(&mut machine.card(&Power::steady()), Slot::A);
            assert_eq!(machine.boot(Reset::Reboot).slot, Slot::A, "{backend:?} {reset:?}");
        }
    }
}

/// Without a watchdog fallback, a counted trial that panics boots again. PID 1 then rolls it back,
/// if it runs at all.
#[test]
fn a_counted_trial_that_starts_twice_is_rolled_back() {
    let fixture = Fixture::new();
    let (machine, _) = on_trial(&fixture, Backend::Counted);
    let mut card = machine.card(&Power::steady());
    assert_eq!(at_boot(&mut card, Slot::B), TrialState::Trial);
    // The default was changed back, yet the firmware starts the trial's slot again.
    assert_eq!(at_boot(&mut card, Slot::B), TrialState::Exhausted);
    assert_eq!(machine.boot(Reset::Reboot).slot, Slot::A);
    assert_eq!(at_boot(&mut card, Slot::A), TrialState::NoTrial);
}

#[test]
fn the_best_backend_is_selected() {
    let fixture = Fixture::new();
    let sources = Sources { proc: fixture.path("no-proc"), sys: fixture.path("no-sys") };
    let machine = Machine::new(&fixture, "emulated", Backend::Emulator);
    let mut card = machine.card(&Power::steady());
    assert_eq!(choose_try_boot(&mut card, &sources).name(), "counted", "no flag is offered");
    machine.boot(Reset::Power);
    assert_eq!(choose_try_boot(&mut card, &sources).name(), "firmware");
    let old = Machine::new(&fixture, "old", Backend::Counted);
    old.boot(Reset::Power);
    let mut card = old.card(&Power::steady());
    assert_eq!(choose_try_boot(&mut card, &sources).name(), "counted");
}

/// With the shipped `config.txt`, only the firmware's flag rolls back a slot that never reaches
/// PID 1. A Raspberry Pi therefore uses the flag or refuses the trial.
#[test]
fn every_raspberry_pi_rolls_back_or_refuses_the_trial() {
    let fixture = Fixture::new();
    for (model, filter) in [
        ("3-model-b", "pi3"),
        ("3-model-b-plus", "pi3"),
        ("3-model-a-plus", "pi3"),
        ("model-zero-2-w", "pi02"),
        ("4-model-b", "pi4"),
        ("400", "pi4"),
        ("4-compute-module", "pi4"),
        ("5-model-b", "pi5"),
    ] {
        let (root, power) = (fixture.path(model), Power::steady());
        fs::create_dir_all(root.join("device-tree")).expect("create the directory");
        fs::write(root.join("device-tree/compatible"), format!("raspberrypi,{model}\0")).unwrap();
        let sources = Sources { proc: root.clone(), sys: root.clone() };
        let mut machine = Machine::new(&fixture, "pi", Backend::Mailbox);
        machine.firmware = machine.firmware.of_model(filter);
        machine.install(&power, Slot::A, &fixture.update(2), &fixture).expect("an update");
        let mut card = machine.card(&power);

        let refused = choose_try_boot(&mut card, &sources).arm(&mut card, Slot::B);
        assert!(matches!(refused, Err(ArmError::Unavailable)), "{model}: {refused:?}");
        assert_eq!(machine.boot(Reset::Reboot).slot, Slot::A, "{model}");

        let module = root.join("kernel/bramble_firmware");
        fs::create_dir_all(&module).expect("create the directory");
        fs::write(module.join("throttled"), "").unwrap();
        let unresponsive = choose_try_boot(&mut card, &sources);
        assert!(!unresponsive.is_available() && !unresponsive.is_one_shot(), "{model}");

        fs::write(module.join("throttled"), "0\n").unwrap();
        choose_try_boot(&mut card, &sources).arm(&mut card, Slot::B).expect("a trial");
        assert_eq!(fs::read(module.join("reboot_flags")).unwrap(), b"1", "{model}");
        machine.firmware.set_trial_flag().expect("the firmware");
        assert_eq!(machine.boot(Reset::Reboot).slot, Slot::B, "{model}");
        assert_eq!(machine.boot(Reset::Watchdog).slot, Slot::A, "{model}");
    }
}

#[test]
fn a_power_cut_clears_a_trial_request() {
    let fixture = Fixture::new();
    for backend in [Backend::Kernel, Backend::Mailbox, Backend::Emulator] {
        let (machine, power) = (Machine::new(&fixture, "lost", backend), Power::steady());
        machine.boot(Reset::Power);
        machine.install(&power, Slot::A, &fixture.update(2), &fixture).expect("an update");
        machine.arm(&power, Slot::B).expect("a trial");
        assert_eq!(machine.boot(Reset::Power).slot, Slot::A, "{backend:?}");
        assert_eq!(machine.boot(Reset::Reboot).slot, Slot::A, "{backend:?}");
    }
}
