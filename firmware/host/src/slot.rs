//! Identifies the running A/B slot.

use std::{fmt, fs};

use serde::{Deserialize, Serialize};

use crate::SystemPaths;

/// The kernel parameter that names the slot if the firmware does not.
const SLOT_PARAMETER: &str = "bramble.slot=";

/// One of the card's two partitions that a board can boot from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Slot {
    /// Partition 2.
    A,
    /// Partition 3.
    B,
}

impl Slot {
    /// The other slot, to which an update is written.
    pub fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }

    /// The number of its partition.
    pub fn partition(self) -> u8 {
        match self {
            Self::A => 2,
            Self::B => 3,
        }
    }

    /// The slot of a partition.
    pub fn of_partition(number: u32) -> Option<Self> {
        match number {
            2 => Some(Self::A),
            3 => Some(Self::B),
            _ => None,
        }
    }

    /// The running slot, according to the firmware or else the kernel command line.
    pub fn running(paths: &SystemPaths) -> Option<Self> {
        let path = paths.sources.proc.join("device-tree/chosen/bootloader/partition");
        let by_firmware = fs::read(path)
            .ok()
            .and_then(|bytes| Some(u32::from_be_bytes(bytes.as_slice().try_into().ok()?)))
            .and_then(Self::of_partition);
        by_firmware.or_else(|| {
            let arguments = paths.command_line();
            arguments
                .iter()
                .rev()
                .find_map(|argument| Self::parse(argument.strip_prefix(SLOT_PARAMETER)?))
        })
    }

    /// `command_line` as the content of this slot's `cmdline.txt`, naming this slot and no other.
    pub fn label(self, command_line: &str) -> String {
        let arguments = command_line
            .split_ascii_whitespace()
            .filter(|argument| !argument.starts_with(SLOT_PARAMETER));
        format!("{} {SLOT_PARAMETER}{self}\n", Vec::from_iter(arguments).join(" "))
    }

    fn parse(character: &str) -> Option<Self> {
        match character {
            "a" => Some(Self::A),
            "b" => Some(Self::B),
            _ => None,
        }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::A => "a",
            Self::B => "b",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    fn fixture(command_line: &str, partition: Option<&[u8]>) -> (tempfile::TempDir, SystemPaths) {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("cmdline"), command_line).unwrap();
        if let Some(bytes) = partition {
            let directory = root.path().join("device-tree/chosen/bootloader");
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("partition"), bytes).unwrap();
        }
        let sources = Sources { proc: root.path().to_owned(), ..Sources::default() };
        let paths = SystemPaths { sources, ..SystemPaths::default() };
        (root, paths)
    }

    #[test]
    fn the_firmware_overrides_the_command_line() {
        let (_root, by_firmware) = fixture("quiet bramble.slot=a\n", Some(&[0, 0, 0, 3]));
        assert_eq!(Slot::running(&by_firmware), Some(Slot::B));
        let (_root, by_command_line) =
            fixture("bramble.slot=b bramble.slot=a", Some(&[0, 0, 0, 1]));
        assert_eq!(Slot::running(&by_command_line), Some(Slot::A));
        let (_root, garbled) = fixture("bramble.slot=c", Some(&[3]));
        assert_eq!(Slot::running(&garbled), None);
    }

    #[test]
    fn a_labelled_slot_is_known_when_the_firmware_reports_partition_zero() {
        let line = Slot::B.label("quiet bramble.slot=a panic=10\r\n");
        assert_eq!(line, "quiet panic=10 bramble.slot=b\n");
        let (_root, old_eeprom) = fixture(&line, Some(&[0; 4]));
        assert_eq!(Slot::running(&old_eeprom), Some(Slot::B));
    }

    #[test]
    fn slots_map_to_partitions() {
        for slot in [Slot::A, Slot::B] {
            assert_eq!(Slot::of_partition(slot.partition().into()), Some(slot));
            assert_eq!(slot.other().other(), slot);
        }
    }
}
