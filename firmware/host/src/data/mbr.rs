//! The card's partition table: four entries in its first sector.

use crate::disk::Extent;

/// The sector size.
pub(super) const BYTES: usize = 512;
/// The offset of the first partition entry.
const ENTRIES: usize = 446;
const ENTRY_BYTES: usize = 16;
/// The entry of the data partition, counted from zero.
const DATA: usize = 3;
/// The Linux partition type.
pub(super) const LINUX: u8 = 0x83;
/// The CHS placeholder for addresses that only LBA can express.
const CHS_PLACEHOLDER: [u8; 3] = [0xfe, 0xff, 0xff];
/// Partitions begin and end at whole mebibytes.
const ALIGNMENT: u64 = 2048;
/// The size of the smallest data file system that a release has written.
pub(super) const SECTORS_MIN: u64 = 64 * 2048;
/// An MBR stores sector counts in 32 bits.
const SECTORS_MAX: u64 = u32::MAX as u64;

/// A sector with a partition table, as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    sector: [u8; BYTES],
}

/// The planned change to the data partition's entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Placement {
    /// The entry needs no change.
    Keep(Extent),
    /// The partition is extended, keeping its content.
    Grow(Extent),
    /// The partition is missing, and is created with this extent.
    Create(Extent),
    /// The entry is invalid. Replacing it would discard the partition's data.
    Invalid { reason: String, replacement: Extent },
    /// The disk has no space for the partition.
    Impossible(String),
}

impl Table {
    /// Parses an MBR whose first partition is FAT.
    pub(super) fn parse(sector: [u8; BYTES]) -> Option<Self> {
        let table = Self { sector };
        let is_signed = table.sector[510..] == [0x55, 0xaa];
        // Any status other than active or inactive means that this is boot code.
        let is_table = (0..4).all(|entry| table.sector[ENTRIES + entry * ENTRY_BYTES] & 0x7f == 0);
        let has_card = matches!(table.kind(0), 0x01 | 0x04 | 0x06 | 0x0b | 0x0c | 0x0e);
        (is_signed && is_table && has_card).then_some(table)
    }

    /// The encoded sector.
    pub(super) fn sector(&self) -> &[u8; BYTES] {
        &self.sector
    }

    /// Plans the data partition: from its current start, or the end of the third partition, to the
    /// end of the disk.
    pub(super) fn plan_data_partition(&self, disk_sectors: u64) -> Placement {
        let limit = disk_sectors.min(SECTORS_MAX);
        let end = limit - limit % ALIGNMENT;
        let others_end = (0..DATA).map(|entry| self.extent(entry).end()).max().unwrap_or_default();
        let data = self.extent(DATA);
        let kind = self.kind(DATA);
        let is_valid = kind == LINUX
            && data.start >= others_end
            && data.length >= SECTORS_MIN
            && data.end() <= disk_sectors;
        if is_valid {
            // A partial last mebibyte is not worth a change.
            return if end > data.end() {
                Placement::Grow(Extent { start: data.start, length: end - data.start })
            } else {
                Placement::Keep(data)
            };
        }
        let start = others_end.next_multiple_of(ALIGNMENT);
        let length = end.saturating_sub(start);
        if length < SECTORS_MIN {
            return Placement::Impossible(format!(
                "the SD card has {} MiB left for data, but 64 MiB are required; use a larger card",
                length / ALIGNMENT
            ));
        }
        let replacement = Extent { start, length };
        let reason = match kind {
            0 => return Placement::Create(replacement),
            LINUX if data.end() > disk_sectors => format!(
                "the data partition ends {} MiB beyond the end of the SD card: copy the original \
                 card to one that is at least as large",
                (data.end() - disk_sectors).div_ceil(ALIGNMENT)
            ),
            LINUX => format!(
                "the data partition overlaps another or is smaller than 64 MiB: correct partition \
                 4 with fdisk; it normally starts at sector {start}"
            ),
            _ => format!(
                "the SD card's fourth partition has type 0x{kind:02x} and does not belong to \
                 Bramble: copy its files elsewhere"
            ),
        };
        Placement::Invalid { reason, replacement }
    }

    /// The partition with `bramble.toml`.
    pub(super) fn settings(&self) -> Extent {
        self.extent(0)
    }

    /// The data partition as the table lists it.
    pub(super) fn data(&self) -> Extent {
        self.extent(DATA)
    }

    /// A copy of the table with only the data partition's entry changed.
    pub(super) fn with_data(&self, extent: Extent) -> Option<Self> {
        let mut table = self.clone();
        let (start, length) =
            (u32::try_from(extent.start).ok()?, u32::try_from(extent.length).ok()?);
        let entry = &mut table.sector[ENTRIES + DATA * ENTRY_BYTES..][..ENTRY_BYTES];
        entry[0] = 0;
        entry[1..4].copy_from_slice(&CHS_PLACEHOLDER);
        entry[4] = LINUX;
        entry[5..8].copy_from_slice(&CHS_PLACEHOLDER);
        entry[8..12].copy_from_slice(&start.to_le_bytes());
        entry[12..].copy_from_slice(&length.to_le_bytes());
        Some(table)
    }

    fn kind(&self, entry: usize) -> u8 {
        self.sector[ENTRIES + entry * ENTRY_BYTES + 4]
    }

    fn extent(&self, entry: usize) -> Extent {
        let at = ENTRIES + entry * ENTRY_BYTES;
        let number = |at: usize| {
            let bytes = [0, 1, 2, 3].map(|byte| self.sector[at + byte]);
            u64::from(u32::from_le_bytes(bytes))
        };
        if self.kind(entry) == 0 {
            return Extent { start: 0, length: 0 };
        }
        Extent { start: number(at + 8), length: number(at + 12) }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    const P3_END: u64 = 8192 + (64 + 128 + 128) * 2048;

    /// A card's first sector, with the data partition given by kind, start and length.
    pub(in super::super) fn card(kind: u8, start: u64, length: u64) -> [u8; BYTES] {
        let mut sector = [0; BYTES];
        sector[440..444].copy_from_slice(&0xb4a4_b1e0_u32.to_le_bytes());
        let parts = [
            (0x0c, 8192, 64 * 2048),
            (0x0c, 8192 + 64 * 2048, 128 * 2048),
            (0x0c, 8192 + 192 * 2048, 128 * 2048),
            (kind, start, length),
        ];
        for (index, (kind, start, length)) in parts.into_iter().enumerate() {
            let entry = &mut sector[ENTRIES + index * ENTRY_BYTES..][..ENTRY_BYTES];
            entry[4] = kind;
            entry[8..12].copy_from_slice(&u32::try_from(start).unwrap().to_le_bytes());
            entry[12..].copy_from_slice(&u32::try_from(length).unwrap().to_le_bytes());
        }
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        sector
    }

    fn plan(sector: [u8; BYTES], disk: u64) -> Placement {
        Table::parse(sector).unwrap().plan_data_partition(disk)
    }

    #[test]
    fn a_new_card_grows_to_its_end() {
        let disk = 62_333_952;
        let grown = Extent { start: P3_END, length: disk / 2048 * 2048 - P3_END };
        assert_eq!(plan(card(LINUX, P3_END, SECTORS_MIN), disk), Placement::Grow(grown));
        let table = Table::parse(card(LINUX, P3_END, SECTORS_MIN)).unwrap();
        let written = table.with_data(grown).unwrap();
        assert_eq!(written.plan_data_partition(disk), Placement::Keep(grown));
        assert_eq!(written.sector()[..ENTRIES + 48], table.sector()[..ENTRIES + 48]);
    }

    #[test]
    fn only_a_missing_entry_is_created() {
        let disk = 4 << 20;
        let whole = Extent { start: P3_END, length: disk - P3_END };
        assert_eq!(plan(card(0, 0, 0), disk), Placement::Create(whole));
        for sector in [card(LINUX, 4096, SECTORS_MIN), card(LINUX, P3_END, 8 << 20)] {
            let placement = plan(sector, disk);
            assert!(
                matches!(placement, Placement::Invalid { replacement, .. } if replacement == whole)
            );
        }
    }

    #[test]
    fn a_foreign_partition_is_left_alone() {
        let foreign = plan(card(0x07, P3_END, SECTORS_MIN), 4 << 20);
        assert!(
            matches!(foreign, Placement::Invalid { reason, .. } if reason.contains("type 0x07"))
        );
        let small = plan(card(0, 0, 0), P3_END + 2048);
        assert!(matches!(small, Placement::Impossible(reason) if reason.contains("1 MiB left")));
    }

    #[test]
    fn empty_and_gpt_tables_are_rejected() {
        assert!(Table::parse([0; BYTES]).is_none());
        let mut protective = card(0, 0, 0);
        protective[ENTRIES + 4] = 0xee;
        assert!(Table::parse(protective).is_none());
    }

    #[test]
    fn a_huge_disk_is_used_up_to_the_mbr_limit() {
        let Placement::Grow(extent) = plan(card(LINUX, P3_END, SECTORS_MIN), 1 << 40) else {
            panic!("expected the partition to grow");
        };
        assert_eq!(extent.end(), SECTORS_MAX / 2048 * 2048);
    }

    proptest! {
        #[test]
        fn the_data_partition_stays_on_the_disk_and_clear_of_the_slots(
            kind in prop_oneof![Just(0), Just(LINUX), any::<u8>()],
            start: u32, length: u32, disk: u64,
        ) {
            let table = Table::parse(card(kind, start.into(), length.into())).unwrap();
            match table.plan_data_partition(disk) {
                Placement::Keep(extent) | Placement::Grow(extent) | Placement::Create(extent)
                | Placement::Invalid { replacement: extent, .. } => {
                    prop_assert!(extent.start >= P3_END && extent.end() <= disk);
                    prop_assert!(extent.length >= SECTORS_MIN);
                    prop_assert!(table.with_data(extent).is_some());
                }
                Placement::Impossible(_) => {}
            }
        }
    }
}
