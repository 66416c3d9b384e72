//! The layout and the checksum of the ext4 superblock.

/// The superblock's offset in the partition.
pub(super) const OFFSET: u64 = 1024;
pub(super) const BYTES: usize = 1024;
const MAGIC: u16 = 0xef53;
/// Block sizes from 1 to 64 KiB.
const BLOCK_SHIFT_MAX: u32 = 6;
const STATE_ERRORS: u16 = 2;
/// The features `has_journal` and `orphan_file`.
const COMPATIBLE_JOURNAL: u32 = 4;
const COMPATIBLE_ORPHAN_FILE: u32 = 0x1000;
/// The feature `64bit`.
const INCOMPATIBLE_64_BITS: u32 = 0x80;
/// The features `quota` and `project`.
const PROJECT_QUOTAS: u32 = 0x2100;
/// The offset of the orphan file's inode number.
const ORPHAN_INODE: usize = 0x280;
/// The offset of the checksum, which is ignored without the feature `metadata_csum`.
const CHECKSUM: usize = 1020;

/// The superblock fields that Bramble uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Superblock {
    pub(super) block_bytes: u64,
    pub(super) blocks: u64,
    /// Whether the kernel has recorded an error during this or an earlier mount.
    pub(super) has_errors: bool,
    pub(super) has_journal: bool,
    pub(crate) has_quotas: bool,
    /// Whether it refers to an orphan file, although the file system has none.
    pub(super) has_stale_orphan_inode: bool,
}

impl Superblock {
    /// Parses a superblock; `None` if its magic or sizes are invalid.
    pub(super) fn parse(bytes: &[u8; BYTES]) -> Option<Self> {
        let read_u16 = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        let read_u32 = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| bytes[at + byte]));
        let shift = read_u32(24);
        if read_u16(56) != MAGIC || shift > BLOCK_SHIFT_MAX {
            return None;
        }
        let high =
            if read_u32(96) & INCOMPATIBLE_64_BITS == 0 { 0 } else { u64::from(read_u32(0x150)) };
        let blocks = high << 32 | u64::from(read_u32(4));
        let block_bytes = 1024_u64 << shift;
        // Reject an empty file system, and a size that overflows.
        if blocks == 0 || blocks.checked_mul(block_bytes).is_none() {
            return None;
        }
        Some(Self {
            block_bytes,
            blocks,
            has_errors: read_u16(58) & STATE_ERRORS != 0,
            has_journal: read_u32(92) & COMPATIBLE_JOURNAL != 0,
            has_quotas: read_u32(100) & PROJECT_QUOTAS == PROJECT_QUOTAS,
            has_stale_orphan_inode: read_u32(92) & COMPATIBLE_ORPHAN_FILE == 0
                && read_u32(ORPHAN_INODE) != 0,
        })
    }

    /// The block count that fills the partition, if that gains at least a mebibyte.
    pub(super) fn growth(&self, partition_bytes: u64) -> Option<u64> {
        let blocks = partition_bytes / self.block_bytes;
        let gained = blocks.saturating_sub(self.blocks).saturating_mul(self.block_bytes);
        (gained >= 1 << 20).then_some(blocks)
    }
}

pub(super) fn has_valid_checksum(bytes: &[u8; BYTES]) -> bool {
    bytes[CHECKSUM..] == checksum(bytes)
}

/// Removes the reference to the orphan file, and updates the checksum.
pub(super) fn clear_orphan_inode(bytes: &mut [u8; BYTES]) {
    bytes[ORPHAN_INODE..][..4].fill(0);
    let checksum = checksum(bytes);
    bytes[CHECKSUM..].copy_from_slice(&checksum);
}

fn checksum(bytes: &[u8; BYTES]) -> [u8; 4] {
    crc32c(!0, &bytes[..CHECKSUM]).to_le_bytes()
}

/// CRC-32C as ext4 uses it, without the final inversion.
pub(super) fn crc32c(state: u32, bytes: &[u8]) -> u32 {
    let shift = |state: u32, _| (state >> 1) ^ ((state & 1) * 0x82f6_3b78);
    bytes.iter().fold(state, |state, byte| (0..8).fold(state ^ u32::from(*byte), shift))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ext4(blocks: u32, state: u16) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        bytes[4..8].copy_from_slice(&blocks.to_le_bytes());
        bytes[24] = 2;
        bytes[56..58].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[58..60].copy_from_slice(&state.to_le_bytes());
        bytes
    }

    #[test]
    fn the_error_flag_is_parsed() {
        let clean = Superblock::parse(&ext4(16_384, 1)).unwrap();
        assert_eq!(
            clean,
            Superblock {
                block_bytes: 4096,
                blocks: 16_384,
                has_errors: false,
                has_journal: false,
                has_quotas: false,
                has_stale_orphan_inode: false,
            }
        );
        assert!(Superblock::parse(&ext4(16_384, 3)).unwrap().has_errors);
    }

    #[test]
    fn an_orphan_inode_is_stale_only_without_an_orphan_file() {
        let is_stale = |bytes: &_| Superblock::parse(bytes).unwrap().has_stale_orphan_inode;
        let mut bytes = ext4(16_384, 1);
        bytes[ORPHAN_INODE] = 12;
        bytes[93] = 0x10;
        assert!(!is_stale(&bytes));
        bytes[93] = 0;
        assert!(is_stale(&bytes));
        clear_orphan_inode(&mut bytes);
        assert!(!is_stale(&bytes));
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        assert_eq!(Superblock::parse(&[0; BYTES]), None);
        assert_eq!(Superblock::parse(&ext4(0, 1)), None);
        let mut huge = ext4(1, 1);
        huge[24] = 7;
        assert_eq!(Superblock::parse(&huge), None);
        let mut long = ext4(1, 1);
        long[96] = 0x80;
        long[0x150..0x154].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(Superblock::parse(&long), None);
    }

    #[test]
    fn growth_stops_at_the_partition_size() {
        let small = Superblock::parse(&ext4(16_384, 1)).unwrap();
        assert_eq!(small.growth(64 << 20), None);
        assert_eq!(small.growth((64 << 20) + 4096), None);
        assert_eq!(small.growth(65 << 20), Some(16_640));
        assert_eq!(small.growth(32 << 30), Some(8 << 20));
        assert_eq!(small.growth(0), None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_parse_without_panic(
            bytes in proptest::collection::vec(any::<u8>(), BYTES), size: u64
        ) {
            let mut bytes: [u8; BYTES] = bytes.try_into().unwrap();
            bytes[56..58].copy_from_slice(&MAGIC.to_le_bytes());
            let superblock = Superblock::parse(&bytes);
            if let Some((blocks, block_bytes)) =
                superblock.and_then(|parsed| Some((parsed.growth(size)?, parsed.block_bytes)))
            {
                prop_assert!(blocks * block_bytes <= size);
            }
        }
    }
}
