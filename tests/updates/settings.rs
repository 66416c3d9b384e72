//! Overlays and kernel arguments: their trial boot, their rollback, and updates that inherit them.

use std::{
    fs,
    io::{Cursor, Read, Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
};

use bramble_host::{
    slot::Slot,
    update::{BootSettings, SettingsState, begin_settings_trial, check_settings, commit_settings},
};
use bramble_tests::fake_firmware::Reset;
use fatfs::{FileSystem, FsOptions};

use crate::{
    card::{Fixture, SLOT_BYTES, SLOTS, slot_image},
    medium::{Loss, Power},
    suite::{Backend, Machine},
};

const OVERLAY: &[u8] = b"\xd0\x0d\xfe\xed an overlay";

fn arguments(line: &str) -> BootSettings {
    BootSettings::with_kernel_arguments(&[line.to_owned()])
}

/// Does what PID 1 does in one boot. `None` if the power failed.
fn pid_1(
    machine: &Machine,
    power: &Power,
    slot: Slot,
    expected: &BootSettings,
) -> Option<SettingsState> {
    let mut card = machine.card(power);
    let applied = BootSettings::of_slot(&mut card, slot).expect("a slot that boots is readable");
    let mut expected = expected.clone();
    expected.keep_edits_of(&applied);
    let state = check_settings(&mut card, slot, &applied, &expected).ok()?;
    match state {
        SettingsState::Changed => {
            begin_settings_trial(&mut card, slot, &expected, &mut || {}).ok()?;
            machine.arm(power, slot.other()).ok()?;
        }
        SettingsState::OnTrial => commit_settings(&mut card, slot).ok()?,
        _ => {}
    }
    Some(state)
}

fn boot(machine: &Machine, reset: Reset, expected: &BootSettings) -> SettingsState {
    pid_1(machine, &Power::steady(), machine.boot(reset).slot, expected).expect("steady power")
}

fn apply(machine: &Machine, expected: &BootSettings) {
    assert_eq!(boot(machine, Reset::Power, expected), SettingsState::Changed);
    assert_eq!(boot(machine, Reset::Reboot, expected), SettingsState::OnTrial);
    assert_eq!(boot(machine, Reset::Power, expected), SettingsState::Applied);
}

fn file(machine: &Machine, slot: Slot, path: &str) -> Option<Vec<u8>> {
    let start = usize::try_from(SLOTS[usize::from(slot == Slot::B)]).unwrap();
    let length = usize::try_from(SLOT_BYTES).unwrap();
    let bytes = fs::read(&machine.image).unwrap()[start..][..length].to_vec();
    let file_system = FileSystem::new(Cursor::new(bytes), FsOptions::new()).unwrap();
    let mut content = Vec::new();
    file_system.root_dir().open_file(path).ok()?.read_to_end(&mut content).unwrap();
    Some(content)
}

fn text(machine: &Machine, slot: Slot, path: &str) -> String {
    String::from_utf8_lossy(&file(machine, slot, path).unwrap()).into_owned()
}

/// Writes a slot image unchanged, as the installer of `db183701` does.
fn overwrite(machine: &Machine, slot: Slot, bytes: &[u8]) {
    let image = fs::File::options().write(true).open(&machine.image).unwrap();
    image.write_all_at(bytes, SLOTS[usize::from(slot == Slot::B)]).unwrap();
}

/// A new card whose `config.txt` was edited on Windows.
fn edited(fixture: &Fixture) -> Machine {
    let (machine, mut bytes) = (Machine::new(fixture, "card", Backend::Mailbox), slot_image(1));
    {
        let file_system = FileSystem::new(Cursor::new(&mut bytes), FsOptions::new()).unwrap();
        let mut config = file_system.root_dir().open_file("config.txt").unwrap();
        config.seek(SeekFrom::End(0)).unwrap();
        config.write_all(b"# f\xfcr USB\r\narm_freq=3000\r\nusb_max_current_enable=1").unwrap();
    }
    overwrite(&machine, Slot::A, &bytes);
    machine
}

#[test]
fn a_manual_edit_survives_changed_settings_and_updates() {
    let (fixture, power, none) = (Fixture::new(), Power::steady(), BootSettings::default());
    let machine = edited(&fixture);
    let counts = |slot| {
        let config = text(&machine, slot, "config.txt");
        ["usb_max_current_enable=1", "temp_limit=70", "arm_freq=3000"]
            .map(|option| config.lines().filter(|line| *line == option).count())
    };
    assert_eq!(boot(&machine, Reset::Power, &none), SettingsState::Applied);
    let mut expected = none.clone();
    expected.add_option("temp_limit=70").unwrap();
    apply(&machine, &expected);
    assert_eq!(counts(Slot::B), [1, 1, 1]);

    machine.install(&power, Slot::B, &fixture.update(2), &fixture).expect("an update");
    assert_eq!(counts(Slot::A), [1, 1, 0]);
    machine.card(&power).commit(Slot::A).unwrap();
    assert_eq!(boot(&machine, Reset::Power, &expected), SettingsState::Applied);
    apply(&machine, &none);
    assert_eq!(counts(Slot::B), [1, 0, 0]);
}

#[test]
fn every_written_slot_names_itself() {
    let (fixture, power) = (Fixture::new(), Power::steady());
    let machine = Machine::new(&fixture, "card", Backend::Mailbox);
    machine.install(&power, Slot::A, &fixture.update(2), &fixture).expect("an update");
    assert_eq!(text(&machine, Slot::B, "cmdline.txt"), "quiet version=2 bramble.slot=b\n");
    machine.card(&power).commit(Slot::B).unwrap();
    apply(&machine, &arguments("a"));
    assert_eq!(text(&machine, Slot::A, "cmdline.txt"), "quiet version=2 bramble.slot=a\n");
    assert_eq!(text(&machine, Slot::A, "custom-cmdline.txt"), "quiet version=2 a bramble.slot=a\n");
}

#[test]
fn an_update_from_an_earlier_installer_boots_in_either_slot_and_falls_back() {
    let (fixture, power, none) = (Fixture::new(), Power::steady(), BootSettings::default());
    let machine = edited(&fixture);
    for (slot, version, lost) in [(Slot::B, 2, "usb_max_current_enable=1"), (Slot::A, 3, "")] {
        overwrite(&machine, slot, &slot_image(version));
        machine.arm(&power, slot).expect("a trial");
        assert_eq!(machine.version(&machine.boot(Reset::Reboot)), version);
        assert_eq!(pid_1(&machine, &power, slot, &none), Some(SettingsState::Applied));
        let settings = |slot| BootSettings::of_slot(&mut machine.card(&power), slot).unwrap();
        assert_eq!(settings(slot).lost_edits(&settings(slot.other())).concat(), lost);
        assert_eq!(machine.version(&machine.boot(Reset::Watchdog)), version - 1);
        machine.card(&power).commit(slot).unwrap();
    }
}

#[test]
fn settings_survive_an_update_and_can_be_removed() {
    let fixture = Fixture::new();
    let (machine, power) = (Machine::new(&fixture, "card", Backend::Mailbox), Power::steady());
    fs::create_dir(fixture.path("overlays")).unwrap();
    fs::write(fixture.path("overlays/hat.dtbo"), OVERLAY).unwrap();
    let shipped = BootSettings::shipped_overlays(&mut machine.card(&power), Slot::A).unwrap();
    let mut expected = arguments("a=1  b");
    expected.add_overlay("w1-gpio", &fixture.path(""), &shipped, true).unwrap();
    expected.add_overlay("hat.dtbo,addr=0x40", &fixture.path(""), &shipped, true).unwrap();
    apply(&machine, &expected);
    assert_eq!(machine.boot(Reset::Power).cmdline, "quiet version=1 a=1 b bramble.slot=b");

    machine.install(&power, Slot::B, &fixture.update(2), &fixture).expect("an update");
    machine.arm(&power, Slot::A).expect("a trial");
    assert_eq!(machine.boot(Reset::Reboot).cmdline, "quiet version=2 a=1 b bramble.slot=a");
    assert_eq!(pid_1(&machine, &power, Slot::A, &expected), Some(SettingsState::Applied));
    let none = BootSettings::default();
    assert_eq!(pid_1(&machine, &power, Slot::A, &none), Some(SettingsState::Postponed));
    assert_eq!(machine.card(&power).default_slot().unwrap(), Slot::B, "the update is on trial");
    let config = String::from_utf8(file(&machine, Slot::A, "config.txt").unwrap()).unwrap();
    let lines = "[all]\ndtoverlay=w1-gpio-pi5\ndtoverlay=custom-hat,addr=0x40\n";
    assert!(config.contains(lines), "{config}");
    assert_eq!(file(&machine, Slot::A, "overlays/custom-hat.dtbo").unwrap(), OVERLAY);
    machine.card(&power).commit(Slot::A).unwrap();

    apply(&machine, &none);
    assert_eq!(machine.boot(Reset::Power).cmdline, "quiet version=2 bramble.slot=b");
    let config = file(&machine, Slot::B, "config.txt").unwrap();
    assert_eq!(config, include_bytes!("../../hardware/config.txt"));
    assert_eq!(file(&machine, Slot::B, "overlays/custom-hat.dtbo"), None);
}

#[test]
fn bad_settings_are_rolled_back_and_tried_three_times() {
    let fixture = Fixture::new();
    let machine = Machine::new(&fixture, "card", Backend::Mailbox);
    let (good, bad) = (arguments("good"), arguments("bad"));
    apply(&machine, &good);
    for (reset, will_retry) in
        [(Reset::Reboot, true), (Reset::Watchdog, true), (Reset::Power, false)]
    {
        assert_eq!(boot(&machine, Reset::Power, &bad), SettingsState::Changed);
        assert!(machine.boot(Reset::Reboot).cmdline.contains(" bad "));
        assert_eq!(boot(&machine, reset, &bad), SettingsState::Failed { will_retry });
    }
    assert_eq!(boot(&machine, Reset::Power, &bad), SettingsState::Failed { will_retry: false });
    assert!(machine.boot(Reset::Power).cmdline.contains(" good "));
    apply(&machine, &arguments("corrected"));
}

#[test]
fn a_power_cut_at_any_write_leaves_a_card_that_boots_and_applies_the_settings() {
    let fixture = Fixture::new();
    let expected = arguments("a=1");
    let change = |machine: &Machine, power: &Power| {
        pid_1(machine, power, machine.boot(Reset::Power).slot, &expected)?;
        pid_1(machine, power, machine.boot(Reset::Reboot).slot, &expected)
    };
    let steady = Power::steady();
    let whole = change(&Machine::new(&fixture, "whole", Backend::Mailbox), &steady);
    assert_eq!(whole, Some(SettingsState::OnTrial));
    for cut in 0..steady.writes() {
        for loss in [Loss::All, Loss::Some, Loss::None] {
            let machine = Machine::new(&fixture, "cut", Backend::Mailbox);
            assert_eq!(change(&machine, &Power::failing_after(cut, loss)), None, "cut {cut}");
            assert_eq!(machine.version(&machine.boot(Reset::Power)), 1, "cut {cut}, {loss:?}");
            let states = [Reset::Power, Reset::Reboot, Reset::Reboot, Reset::Reboot]
                .map(|reset| boot(&machine, reset, &expected));
            assert_eq!(states[3], SettingsState::Applied, "cut {cut}, {loss:?}: {states:?}");
            assert!(machine.boot(Reset::Power).cmdline.contains(" a=1 "));
        }
    }
}

#[test]
fn an_unusable_overlay_is_named_and_skipped() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("overlays")).unwrap();
    fs::write(fixture.path("overlays/source.dtbo"), "/dts-v1/;").unwrap();
    fs::write(fixture.path("overlays/huge.dtbo"), OVERLAY.repeat(20_000)).unwrap();
    let mut settings = BootSettings::default();
    for (name, cause) in [
        ("typo", "built-in overlays: spi0"),
        ("source", "not a compiled overlay"),
        ("huge", "larger than 256 KiB"),
    ] {
        let added = settings.add_overlay(name, &fixture.path(""), &["spi0".to_owned()], false);
        let warning = added.unwrap_err();
        assert!(warning.contains(name) && warning.contains(cause), "{warning}");
    }
    assert!(settings.is_empty());
}
