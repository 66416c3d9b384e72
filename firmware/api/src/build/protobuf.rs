//! Edits Protocol Buffers messages without their schema, so that the fields of newer clients survive.

use std::collections::BTreeMap;

use bramble_control::ControlError;

/// The wire type of strings, nested messages and map entries.
const LENGTH_DELIMITED: u64 = 2;

/// A `map<string, string>`.
pub(super) type Map = BTreeMap<String, String>;

/// A message, as a list of its encoded fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Message(Vec<Field>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Field {
    number: u64,
    wire_type: u64,
    /// The value, without its length.
    value: Vec<u8>,
}

impl Message {
    pub(super) fn decode(mut bytes: &[u8]) -> Result<Self, ControlError> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            fields.push(read_field(&mut bytes).ok_or_else(invalid)?);
        }
        Ok(Self(fields))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for field in &self.0 {
            write_varint(&mut bytes, field.number << 3 | field.wire_type);
            if field.wire_type == LENGTH_DELIMITED {
                write_varint(&mut bytes, field.value.len() as u64);
            }
            bytes.extend(&field.value);
        }
        bytes
    }

    /// Removes a length-delimited field, and returns all its values.
    pub(super) fn take(&mut self, number: u64) -> Vec<Vec<u8>> {
        self.0.extract_if(.., |field| field.number == number).map(|field| field.value).collect()
    }

    /// Removes a string, which is empty if it is absent.
    pub(super) fn take_text(&mut self, number: u64) -> Result<String, ControlError> {
        String::from_utf8(self.take(number).pop().unwrap_or_default()).map_err(|_| invalid())
    }

    /// Removes a map.
    pub(super) fn take_map(&mut self, number: u64) -> Result<Map, ControlError> {
        let mut map = Map::new();
        for entry in self.take(number) {
            let mut entry = Self::decode(&entry)?;
            map.insert(entry.take_text(1)?, entry.take_text(2)?);
        }
        Ok(map)
    }

    /// Appends a length-delimited value.
    pub(super) fn push(&mut self, number: u64, value: impl Into<Vec<u8>>) {
        self.0.push(Field { number, wire_type: LENGTH_DELIMITED, value: value.into() });
    }

    pub(super) fn push_map(&mut self, number: u64, map: Map) {
        for (key, value) in map {
            let mut entry = Self::default();
            entry.push(1, key);
            entry.push(2, value);
            self.push(number, entry.encode());
        }
    }
}

fn read_field(bytes: &mut &[u8]) -> Option<Field> {
    let key = read_varint(bytes)?;
    let wire_type = key & 7;
    let length = match wire_type {
        0 => bytes.iter().position(|byte| *byte < 0x80)? + 1,
        1 => 8,
        LENGTH_DELIMITED => usize::try_from(read_varint(bytes)?).ok()?,
        5 => 4,
        _ => return None,
    };
    Some(Field { number: key >> 3, wire_type, value: bytes.split_off(..length)?.to_vec() })
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn write_varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
}

fn invalid() -> ControlError {
    ControlError::BadRequest("invalid Protocol Buffers message".to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn fields_of_every_wire_type_survive_an_edit() {
        let unknown = [&[0x58, 0x96, 0x01][..], &[0x09; 9], &[0xa5, 0x06, 1, 2, 3, 4]].concat();
        let mut message = Message::decode(&[b"\x1a\x04moby", &unknown[..]].concat()).unwrap();
        assert_eq!(message.take_text(3).unwrap(), "moby");
        assert_eq!(message.encode(), unknown);
        assert!(Message::decode(b"\x1a\x05moby").is_err());
    }

    proptest! {
        #[test]
        fn maps_survive_encoding(map: Map, number in 1..1_u64 << 29) {
            let mut message = Message::default();
            message.push_map(number, map.clone());
            prop_assert_eq!(Message::decode(&message.encode()).unwrap().take_map(number).unwrap(), map);
        }

        #[test]
        fn what_decodes_also_decodes_after_encoding(bytes: Vec<u8>) {
            if let Ok(message) = Message::decode(&bytes) {
                prop_assert_eq!(Message::decode(&message.encode()).unwrap(), message);
            }
        }
    }
}
