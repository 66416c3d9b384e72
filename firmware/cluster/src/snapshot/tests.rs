use proptest::prelude::{any, prop, prop_assert, proptest};

use super::{DecodeError, decode, encode};
use crate::{
    ClusterState, Command, Entry, TaskCause,
    format::{self, FormatError},
    sample::{at, every_command, full_state, service_id},
};

/// Decodes a hex fixture such as `entry.hex`.
fn frozen(text: &str) -> Vec<u8> {
    let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair[1]).unwrap()).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Stored and transmitted data must stay readable. Moving, removing or retyping a field breaks this
/// test. New fields decode as zero, so adding one needs no new fixture.
#[test]
fn frozen_snapshots_stay_readable() {
    let bytes = frozen(include_str!("state.hex"));
    let encoded = encode(&full_state());
    assert!(
        decode(&bytes).is_ok_and(|state| state == full_state()),
        "the encoding is now {}",
        hex(&encoded)
    );
}

#[test]
fn frozen_entries_stay_readable() {
    let mut first = every_command();
    let attached_containers = first.split_off(36);
    let moving = first.split_off(35);
    let leaving = first.split_off(34);
    let objects = first.split_off(31);
    let networks = first.split_off(26);
    for (commands, text) in [
        (first, include_str!("entry.hex")),
        (networks, include_str!("networks.hex")),
        (objects, include_str!("documents.hex")),
        (leaving, include_str!("leaving.hex")),
        (moving, include_str!("moving.hex")),
        (attached_containers, include_str!("guests.hex")),
    ] {
        let entry = Entry { at: at(1_234_567), commands };
        let encoded = format::encode(&entry);
        assert!(
            format::decode_strict(&frozen(text)) == Ok(entry),
            "the encoding is now {}",
            hex(&encoded)
        );
    }
}

#[test]
fn commands_round_trip_and_keep_their_variant_index() {
    for (number, command) in every_command().into_iter().enumerate() {
        let bytes = format::encode(&command);
        assert_eq!(usize::from(bytes[0]), number, "{command:?}");
        assert_eq!(format::decode_strict::<Command>(&bytes), Ok(command));
    }
}

#[test]
fn snapshots_round_trip() {
    for state in [ClusterState::default(), full_state()] {
        let decoded = decode(&encode(&state)).unwrap();
        assert_eq!(decoded, state);
        assert_eq!(decoded.index, state.index);
        assert_eq!(encode(&decoded), encode(&state));
    }
}

#[test]
fn decoded_tasks_share_their_service_spec() {
    let decoded = decode(&encode(&full_state())).unwrap();
    let service = decoded.service(service_id(7)).unwrap();
    let tasks: Vec<_> = decoded.tasks_of(service.id).collect();
    assert_eq!(tasks.len(), 2);
    assert!(tasks.iter().all(|task| std::sync::Arc::ptr_eq(&task.spec, &service.spec.task)));
    assert_eq!(tasks[0].cause, TaskCause::Created);
}

#[test]
fn a_truncated_snapshot_is_rejected_at_every_length() {
    let bytes = encode(&full_state());
    for length in 0..bytes.len() {
        let rejection = decode(&bytes[..length]);
        assert!(
            matches!(rejection, Err(DecodeError::Format(FormatError::Malformed(_)))),
            "{length}"
        );
    }
}

#[test]
fn trailing_bytes_are_rejected() {
    let mut bytes = encode(&full_state());
    bytes.push(0);
    assert!(matches!(decode(&bytes), Err(DecodeError::Format(FormatError::Malformed(_)))));
}

proptest! {
    #[test]
    fn decoding_corrupt_bytes_never_panics(
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..20)
    ) {
        let mut bytes = encode(&full_state());
        for (index, byte) in flips {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }
        if let Ok(state) = decode(&bytes) {
            prop_assert!(!encode(&state).is_empty());
        }
    }
}
