//! The boot attempt counter, in a sector before the first partition.
//!
//! On firmware without a one-shot boot, a trial changes the default slot. This record causes the
//! change to be reverted unless the trial is committed.

use crate::slot::Slot;

/// The record's sector: in the gap between the partition table and the first partition.
pub const ATTEMPTS_SECTOR: u64 = 2048;
/// The record's magic bytes.
const MAGIC: &[u8; 8] = b"BRMTRY1\n";
/// The offset of its checksum.
const CHECKSUM: usize = 508;

/// A counted trial that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempts {
    /// The slot on trial. If it fails, the other one boots again.
    pub trial: Slot,
    /// The remaining boot attempts.
    pub left: u8,
}

impl Attempts {
    /// A trial that may start once.
    pub fn once(trial: Slot) -> Self {
        Self { trial, left: 1 }
    }

    /// The record's sector.
    pub fn to_bytes(self) -> [u8; 512] {
        let mut bytes = [0; 512];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8] = self.trial.partition();
        bytes[9] = self.left;
        let checksum = crc32fast::hash(&bytes[..CHECKSUM]);
        bytes[CHECKSUM..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// A sector without a record.
    pub fn none() -> [u8; 512] {
        [0; 512]
    }

    /// Parses the sector; `None` if it is invalid, like the zeros on a new card.
    pub fn parse(bytes: &[u8; 512]) -> Option<Self> {
        let checksum = crc32fast::hash(&bytes[..CHECKSUM]).to_le_bytes();
        if bytes[..8] != *MAGIC || bytes[CHECKSUM..] != checksum {
            return None;
        }
        Some(Self { trial: Slot::of_partition(bytes[8].into())?, left: bytes[9] })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_record_reads_back() {
        let record = Attempts::once(Slot::B);
        assert_eq!(Attempts::parse(&record.to_bytes()), Some(record));
        assert_eq!(Attempts::parse(&Attempts::none()), None);
    }

    proptest! {
        #[test]
        fn a_corrupt_record_is_ignored(at in 0_usize..512, flip in 1_u8..) {
            let mut bytes = Attempts::once(Slot::A).to_bytes();
            bytes[at] ^= flip;
            prop_assert_eq!(Attempts::parse(&bytes), None);
        }
    }
}
