//! Tests of the encoding, on old and new versions of the same types.

use std::{collections::BTreeMap, time::Duration};

use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};
use serde::{Deserialize, Serialize};

use super::{FormatError, SchemaCapabilities, decode, decode_strict, encode, survey, used};
use crate::{Command, sample::every_command};

mod old {
    use super::{BTreeMap, Deserialize, Serialize};

    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Lamp {
        pub(super) name: String,
        pub(super) colour: Colour,
        pub(super) labels: BTreeMap<String, i64>,
    }

    #[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
    pub(super) enum Colour {
        #[default]
        White,
        Shade {
            red: u8,
        },
    }
}

mod new {
    use super::{BTreeMap, Deserialize, Duration, Serialize};

    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Lamp {
        pub(super) name: String,
        pub(super) colour: Colour,
        pub(super) labels: BTreeMap<String, i64>,
        pub(super) dimmed: Option<Duration>,
        pub(super) rooms: Vec<String>,
        pub(super) wiring: Wiring,
    }

    #[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
    pub(super) enum Colour {
        #[default]
        White,
        Shade {
            red: u8,
            green: u8,
        },
        Rainbow(u32),
    }

    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    pub(super) struct Wiring {
        pub(super) volts: u16,
        pub(super) fuse: (bool, u64),
    }
}

fn old_lamp() -> old::Lamp {
    let labels = [("floor".to_owned(), -2)].into();
    old::Lamp { name: "hall".to_owned(), colour: old::Colour::Shade { red: 7 }, labels }
}

fn new_lamp() -> new::Lamp {
    let labels = [("floor".to_owned(), -2)].into();
    let colour = new::Colour::Shade { red: 7, green: 0 };
    new::Lamp { name: "hall".to_owned(), colour, labels, ..Default::default() }
}

#[test]
fn old_data_decodes_with_new_fields_zeroed() {
    assert_eq!(decode_strict::<new::Lamp>(&encode(&old_lamp())), Ok(new_lamp()));
    let empty = encode(&old::Lamp::default());
    assert_eq!(empty, [0], "zero fields are omitted");
    assert_eq!(decode_strict(&empty), Ok(new::Lamp::default()));
}

#[test]
fn unused_new_fields_are_not_encoded() {
    assert_eq!(encode(&new_lamp()), encode(&old_lamp()));
    assert_eq!(decode_strict(&encode(&new_lamp())), Ok(old_lamp()));
}

#[test]
fn new_fields_in_use_are_skipped_or_refused_as_the_reader_chooses() {
    let wired = new::Lamp {
        wiring: new::Wiring { volts: 12, fuse: (true, 3) },
        colour: new::Colour::Shade { red: 7, green: 9 },
        ..new_lamp()
    };
    let bytes = encode(&(wired.clone(), 5_u8));
    assert_eq!(decode::<(old::Lamp, u8)>(&bytes), Ok((old_lamp(), 5)), "later data is decoded");
    let rejection = decode_strict::<(old::Lamp, u8)>(&bytes);
    assert!(matches!(rejection, Err(FormatError::Newer(_))), "{rejection:?}");
    assert_eq!(decode_strict(&bytes), Ok((wired, 5_u8)));
}

#[test]
fn an_unknown_variant_is_distinguished_from_corruption() {
    let bytes = encode(&new::Lamp { colour: new::Colour::Rainbow(3), ..new_lamp() });
    let rejection = decode::<old::Lamp>(&bytes);
    assert!(matches!(rejection, Err(FormatError::Newer(_))), "{rejection:?}");
    let damaged = decode::<old::Lamp>(&bytes[..bytes.len() - 1]);
    assert!(matches!(damaged, Err(FormatError::Malformed(_))), "{damaged:?}");
}

#[test]
fn capabilities_detect_unsupported_fields() {
    let (old, new) = (survey::<old::Lamp>(), survey::<new::Lamp>());
    assert_eq!(old.lacks(&used(&new_lamp())), None);
    let shaded = new::Lamp { colour: new::Colour::Shade { red: 0, green: 1 }, ..new_lamp() };
    let wired = new::Lamp { wiring: new::Wiring { volts: 1, ..Default::default() }, ..new_lamp() };
    let rainbow = new::Lamp { colour: new::Colour::Rainbow(0), ..new_lamp() };
    for (lamp, unknown) in
        [(shaded, "Colour.Shade.green"), (wired, "Lamp.wiring"), (rainbow, "Colour.Rainbow")]
    {
        assert_eq!(old.lacks(&used(&lamp)).expect("an unsupported field").to_string(), unknown);
        assert_eq!(new.lacks(&used(&lamp)), None);
    }
}

#[test]
fn this_firmware_supports_all_its_commands() {
    for command in every_command() {
        assert_eq!(SchemaCapabilities::own().lacks(&used(&command)), None, "{command:?}");
    }
    let size = encode(SchemaCapabilities::own()).len();
    assert!(size < 1_600, "the capabilities take {size} bytes in every node description");
}

proptest! {
    #[test]
    fn values_round_trip(
        numbers: (u8, u16, u32, u64, u128), signed: (i8, i16, i32, i64, i128), text: String,
        list: Vec<Option<bool>>, map: BTreeMap<u16, (String, char)>, float: f64,
    ) {
        let value = (numbers, signed, text, list, map, float.to_bits(), ());
        prop_assert_eq!(decode_strict(&encode(&value)), Ok(value));
    }

    #[test]
    fn decoding_corrupt_bytes_never_panics(
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..20)
    ) {
        let mut bytes = encode(&every_command());
        for (index, byte) in flips {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }
        if let Ok(commands) = decode::<Vec<Command>>(&bytes) {
            prop_assert!(!encode(&commands).is_empty());
        }
    }

    #[test]
    fn decoding_random_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode::<Vec<Command>>(&bytes);
    }
}
