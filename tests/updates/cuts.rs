//! The power fails at every write of an update, from its first byte to the commit.

use bramble_host::{
    slot::Slot,
    update::{TrialState, at_boot},
};
use bramble_tests::fake_firmware::Reset;

use crate::{
    card::Fixture,
    medium::{Loss, Power},
    suite::{Backend, Machine},
};

/// The step that an update reached before the power failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Installing,
    Arming,
    Starting,
    Committing,
    Done,
}

/// Runs a complete update from slot a to slot b.
fn update(machine: &Machine, power: &Power, file: &[u8], fixture: &Fixture) -> Step {
    if machine.install(power, Slot::A, file, fixture).is_err() {
        return Step::Installing;
    }
    if machine.arm(power, Slot::B).is_err() {
        return Step::Arming;
    }
    assert_eq!(machine.boot(Reset::Reboot).slot, Slot::B);
    let mut card = machine.card(power);
    if matches!(at_boot(&mut card, Slot::B), TrialState::Unknown(_)) {
        return Step::Starting;
    }
    match card.commit(Slot::B) {
        Ok(()) => Step::Done,
        Err(_) => Step::Committing,
    }
}

/// Power-cycles the machine until its state is stable. Every boot must use an intact OS image.
fn settle(machine: &Machine) -> (Slot, u64) {
    let mut last = None;
    for _ in 0..5 {
        let boot = machine.boot(Reset::Power);
        let found = (boot.slot, machine.version(&boot));
        let mut card = machine.card(&Power::steady());
        let verdict = at_boot(&mut card, boot.slot);
        assert!(!matches!(verdict, TrialState::Unknown(_)), "{verdict:?}");
        let is_default = card.default_slot().expect("a card") == boot.slot;
        if last == Some(found) && is_default && verdict == TrialState::NoTrial {
            return found;
        }
        last = Some(found);
    }
    panic!("the machine never stabilizes");
}

fn cut_at_every_write(backend: Backend) {
    let fixture = Fixture::new();
    let file = fixture.update(2);
    let power = Power::steady();
    let machine = Machine::new(&fixture, "whole", backend);
    machine.boot(Reset::Power);
    assert_eq!(update(&machine, &power, &file, &fixture), Step::Done);
    assert_eq!(settle(&machine), (Slot::B, 2));
    let writes = power.writes();
    assert!(writes >= 4, "{writes} writes");
    for cut in 0..writes {
        for loss in [Loss::All, Loss::Some, Loss::None] {
            let machine = Machine::new(&fixture, "cut", backend);
            machine.boot(Reset::Power);
            let power = Power::failing_after(cut, loss);
            let step = update(&machine, &power, &file, &fixture);
            assert_ne!(step, Step::Done, "cut {cut} of {writes}");
            let context =
                format!("{backend:?}, cut {cut} of {writes} while {step:?}, {loss:?} lost");
            // Only the last write commits the update, so the old slot boots.
            assert_eq!(settle(&machine), (Slot::A, 1), "{context}");
            assert_eq!(
                update(&machine, &Power::steady(), &file, &fixture),
                Step::Done,
                "{context}"
            );
            assert_eq!(settle(&machine), (Slot::B, 2), "{context}: the retry completes");
        }
    }
}

#[test]
fn a_power_cut_leaves_a_bootable_card_with_the_kernel_backend() {
    cut_at_every_write(Backend::Kernel);
}

#[test]
fn a_power_cut_leaves_a_bootable_card_with_the_mailbox_backend() {
    cut_at_every_write(Backend::Mailbox);
}

#[test]
fn a_power_cut_leaves_a_bootable_card_with_the_emulator_backend() {
    cut_at_every_write(Backend::Emulator);
}

#[test]
fn a_power_cut_leaves_a_bootable_card_with_the_counted_backend() {
    cut_at_every_write(Backend::Counted);
}
