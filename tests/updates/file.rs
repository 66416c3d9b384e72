//! Update files that must not be installed.

use bramble_host::{
    slot::Slot,
    update::{Card, InstallError, ReadHeadError, RunningSystem, TrustError, install},
};
use minisign::KeyPair;

use crate::{
    card::{Fixture, SLOT_BYTES, running},
    medium::Power,
    suite::{Backend, Machine},
};

fn try_install(
    fixture: &Fixture,
    file: &[u8],
    running: &RunningSystem,
) -> (Result<(), InstallError>, usize) {
    let machine = Machine::new(fixture, "file", Backend::Counted);
    let power = Power::steady();
    let mut card: Card = machine.card(&power);
    let mut reader = file;
    let result = install(&mut reader, &mut card, running, &fixture.trust(), &mut |_, _| {});
    assert_eq!(card.default_slot().expect("a card"), Slot::A);
    (result.map(|_| ()), power.writes())
}

/// Asserts that an update is refused before anything is written, and returns the error.
fn refused(fixture: &Fixture, file: &[u8], running: &RunningSystem) -> InstallError {
    let (result, writes) = try_install(fixture, file, running);
    assert_eq!(writes, 0, "nothing is written");
    let error = result.expect_err("a rejected update");
    assert!(error.is_refusal(), "{error}");
    error
}

#[test]
fn an_older_version_or_counter_is_refused() {
    let fixture = Fixture::new();
    let mut current = running(Slot::A, 2);
    let error = refused(&fixture, &fixture.update(1), &current);
    assert!(error.to_string().contains("downgrades are not allowed"), "{error}");
    current.counter = 21;
    let error = refused(&fixture, &fixture.update(2), &current);
    assert!(matches!(error, InstallError::Older { running_counter: 21, .. }), "{error}");
    current.counter = 20;
    assert!(
        try_install(&fixture, &fixture.update(2), &current).0.is_ok(),
        "a reinstall is allowed"
    );
}

#[test]
fn an_update_for_other_boards_is_refused() {
    let fixture = Fixture::new();
    let file = fixture.update_with(2, |header| "rpi".clone_into(&mut header.board));
    let error = refused(&fixture, &file, &running(Slot::A, 1));
    assert_eq!(error.to_string(), "the update is for rpi, but this node is qemu-arm64");
}

#[test]
fn a_slot_of_another_size_is_refused() {
    let fixture = Fixture::new();
    for bytes in [0, 511, SLOT_BYTES + 512, u64::MAX] {
        let file = fixture.update_with(2, |header| header.slot.bytes = bytes);
        let error = refused(&fixture, &file, &running(Slot::A, 1));
        assert!(matches!(error, InstallError::Size { .. }), "{error}");
    }
}

#[test]
fn nothing_is_written_if_the_running_slot_is_unknown_or_on_trial() {
    let fixture = Fixture::new();
    let unknown = RunningSystem { slot: None, ..running(Slot::A, 1) };
    assert!(matches!(refused(&fixture, &fixture.update(2), &unknown), InstallError::UnknownSlot));
    let on_trial = running(Slot::B, 1);
    assert!(matches!(
        refused(&fixture, &fixture.update(2), &on_trial),
        InstallError::Trial(Slot::B)
    ));
}

#[test]
fn an_untrusted_signature_is_refused() {
    let (fixture, untrusted) = (Fixture::new(), Fixture::new());
    let current = running(Slot::A, 1);
    let is_untrusted = |error: &InstallError| {
        matches!(error, InstallError::Head(ReadHeadError::Trust(TrustError::Untrusted)))
    };
    assert!(is_untrusted(&refused(&fixture, &untrusted.update(2), &current)));
    // A trusted key's signature of a different header.
    let mut file = fixture.update(2);
    let offset = file.windows(8).position(|window| window == b"\"2.0.0\",").expect("a version");
    file[offset + 1] = b'9';
    assert!(is_untrusted(&refused(&fixture, &file, &current)));
    let keys =
        KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519).expect("keys");
    assert!(fixture.trust().verify(b"x", &Fixture::sign_with(&keys, b"x")).is_err());
}

#[test]
fn an_update_corrupted_in_transit_is_refused_and_never_boots() {
    let fixture = Fixture::new();
    let file = fixture.update(2);
    let current = running(Slot::A, 1);
    let step = file.len() / 40;
    for offset in (0..file.len()).step_by(step) {
        let mut corrupt = file.clone();
        corrupt[offset] ^= 0x10;
        let (result, _) = try_install(&fixture, &corrupt, &current);
        assert!(result.is_err(), "byte {offset} of {}", file.len());
        let (result, _) = try_install(&fixture, &file[..offset], &current);
        assert!(result.is_err(), "cut at {offset}");
    }
    for garbage in [b"".as_slice(), b"PK\x03\x04 a zip file or so", &[0; 4096]] {
        refused(&fixture, garbage, &current);
    }
    let huge = [b"BRMBUP1\n".as_slice(), &[0xff; 8], &[b'{'; 64]].concat();
    assert!(matches!(
        refused(&fixture, &huge, &current),
        InstallError::Head(ReadHeadError::Length(u32::MAX, u32::MAX))
    ));
}

#[test]
fn a_body_that_does_not_match_the_signed_header_is_refused() {
    let fixture = Fixture::new();
    let current = running(Slot::A, 1);
    let other = fixture.update(3);
    // Combine the header and the body of two validly signed updates.
    let file = fixture.update_with(2, |header| header.body.bytes = u64::MAX);
    let head = file.len() - body_bytes(&file);
    let swapped = [&file[..head], &other[other.len() - body_bytes(&other)..]].concat();
    assert!(matches!(try_install(&fixture, &swapped, &current).0, Err(InstallError::Digest)));
}

/// The length of the body, which starts at gzip's magic bytes.
fn body_bytes(file: &[u8]) -> usize {
    let offset = file.windows(3).position(|window| window == [0x1f, 0x8b, 0x08]).expect("gzip");
    file.len() - offset
}
