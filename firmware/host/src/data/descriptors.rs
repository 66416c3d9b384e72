//! Finds an intact copy of ext4's superblock and group descriptors.
//!
//! e2fsck trusts damaged descriptors, even for its "safe" repairs. It then creates new inode tables
//! and overwrites the intact copies, which loses every file. So it must be told where to start.

use std::{fs::File, io, os::unix::fs::FileExt};

use super::superblock::{self, Superblock, crc32c};

/// The first block groups that start with a copy of the superblock and the descriptors.
pub(super) const GROUPS_WITH_COPIES: [u64; 8] = [1, 3, 5, 7, 9, 25, 27, 49];
/// The block size of a data partition, for the case that no superblock states it.
const USUAL_BLOCK_BYTES: u64 = 4096;
/// Enough for 32 TiB.
const TABLE_BYTES_MAX: u64 = 16 << 20;
/// The features `meta_bg`, `64bit` and `metadata_csum_seed`.
const INCOMPATIBLE_META_GROUPS: u64 = 0x10;
const INCOMPATIBLE_64_BITS: u64 = 0x80;
const INCOMPATIBLE_SEED: u64 = 0x2000;
/// The feature `metadata_csum`.
const READ_ONLY_CHECKSUMS: u64 = 0x400;
/// The offset of a descriptor's checksum.
const CHECKSUM: usize = 0x1e;

/// The copy from which a repair starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Primary,
    Backup { block: u64, block_bytes: u64 },
}

/// The condition of one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    /// It does not describe a file system.
    Unusable,
    /// Its numbers are possible, but a checksum is wrong.
    Doubtful,
    Intact,
}

/// Chooses the copy for a repair; `None` if none is usable.
pub(super) fn choose(device: &File) -> io::Result<Option<Origin>> {
    let primary = MetadataCopy::read(device, superblock::OFFSET)?;
    let condition = primary.as_ref().map(|copy| copy.condition(device)).transpose()?;
    if condition == Some(Condition::Intact) {
        return Ok(Some(Origin::Primary));
    }
    let trusted = primary.as_ref().filter(|copy| copy.has_valid_checksum());
    let block_bytes = trusted.map_or(USUAL_BLOCK_BYTES, |copy| copy.parsed.block_bytes);
    let group_blocks = trusted.map_or(block_bytes * 8, |copy| copy.number(32));
    let first_block = trusted.map_or(0, |copy| copy.number(20));
    for group in GROUPS_WITH_COPIES {
        let block = first_block + group * group_blocks;
        let Some(backup) = MetadataCopy::read(device, block * block_bytes)? else { continue };
        // A copy with another size is from before a resize, or from an earlier use of the card.
        let is_current = trusted.is_none_or(|copy| copy.parsed.blocks == backup.parsed.blocks);
        if is_current && backup.condition(device)? == Condition::Intact {
            return Ok(Some(Origin::Backup { block, block_bytes }));
        }
    }
    Ok((condition == Some(Condition::Doubtful)).then_some(Origin::Primary))
}

/// A superblock, which its descriptors follow.
struct MetadataCopy {
    offset: u64,
    bytes: [u8; superblock::BYTES],
    parsed: Superblock,
}

impl MetadataCopy {
    fn read(device: &File, offset: u64) -> io::Result<Option<Self>> {
        let mut bytes = [0; superblock::BYTES];
        if !read_at(device, &mut bytes, offset)? {
            return Ok(None);
        }
        Ok(Superblock::parse(&bytes).map(|parsed| Self { offset, bytes, parsed }))
    }

    fn number(&self, offset: usize) -> u64 {
        number(&self.bytes, offset)
    }

    fn has_checksums(&self) -> bool {
        self.number(100) & READ_ONLY_CHECKSUMS != 0
    }

    fn has_valid_checksum(&self) -> bool {
        !self.has_checksums() || superblock::has_valid_checksum(&self.bytes)
    }

    fn condition(&self, device: &File) -> io::Result<Condition> {
        let Superblock { blocks, block_bytes, .. } = self.parsed;
        let features = self.number(96);
        let descriptor_bytes = match features & INCOMPATIBLE_64_BITS {
            0 => 32,
            _ => self.number(0xfc) >> 16,
        };
        let group_blocks = self.number(32);
        if !(32..=1024).contains(&descriptor_bytes) || group_blocks == 0 {
            return Ok(Condition::Unusable);
        }
        let groups = blocks.saturating_sub(self.number(20)).div_ceil(group_blocks);
        let mut table_bytes = groups.saturating_mul(descriptor_bytes).min(TABLE_BYTES_MAX);
        if features & INCOMPATIBLE_META_GROUPS != 0 {
            // The later descriptors are spread over the file system.
            table_bytes = table_bytes.min(self.number(0x104) * block_bytes);
        }
        let mut table = vec![0; usize::try_from(table_bytes).unwrap_or(0)];
        if !read_at(device, &mut table, (self.offset / block_bytes + 1) * block_bytes)? {
            return Ok(Condition::Unusable);
        }
        let descriptors = table.chunks_exact(usize::try_from(descriptor_bytes).unwrap_or(32));
        let conditions = (0..).zip(descriptors).map(|(group, bytes)| self.judge(group, bytes));
        let own = if self.has_valid_checksum() { Condition::Intact } else { Condition::Doubtful };
        Ok(conditions.fold(own, Condition::min))
    }

    fn judge(&self, group: u32, descriptor: &[u8]) -> Condition {
        // The block bitmap, the inode bitmap and the inode table.
        let places = [0, 4, 8].map(|offset| {
            let high = if descriptor.len() >= 64 { number(descriptor, 32 + offset) } else { 0 };
            high << 32 | number(descriptor, offset)
        });
        if !places.iter().all(|block| (1..self.parsed.blocks).contains(block)) {
            return Condition::Unusable;
        }
        let seed = match self.number(96) & INCOMPATIBLE_SEED {
            0 => crc32c(!0, &self.bytes[0x68..0x78]),
            _ => u32::try_from(self.number(0x270)).unwrap_or(0),
        };
        let parts: [&[u8]; 4] =
            [&group.to_le_bytes(), &descriptor[..CHECKSUM], &[0, 0], &descriptor[CHECKSUM + 2..]];
        let checksum = parts.into_iter().fold(seed, crc32c).to_le_bytes();
        let matches = checksum[..2] == descriptor[CHECKSUM..CHECKSUM + 2];
        if matches || !self.has_checksums() { Condition::Intact } else { Condition::Doubtful }
    }
}

/// Returns `false` beyond the end of the device.
fn read_at(device: &File, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
    match device.read_exact_at(buffer, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

fn number(bytes: &[u8], offset: usize) -> u64 {
    u32::from_le_bytes([0, 1, 2, 3].map(|index| bytes[offset + index])).into()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn chosen_after(mebibytes: u64, damage: &[(u64, &[u8])]) -> Option<Origin> {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(mebibytes << 20).unwrap();
        let mut mke2fs = Command::new("mke2fs");
        mke2fs.args(["-q", "-F", "-t", "ext4", "-b", "4096", "-O", "^has_journal"]);
        assert!(mke2fs.arg(image.path()).status().unwrap().success());
        for (offset, bytes) in damage {
            image.as_file().write_all_at(bytes, *offset).unwrap();
        }
        choose(image.as_file()).unwrap()
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn the_first_intact_copy_is_chosen() {
        let backup = |group: u64| Some(Origin::Backup { block: group * 32_768, block_bytes: 4096 });
        assert_eq!(chosen_after(500, &[]), Some(Origin::Primary));
        assert_eq!(chosen_after(500, &[(0, &[0; 4096])]), backup(1));
        assert_eq!(chosen_after(500, &[(4096, &[0; 4096])]), backup(1));
        // Another place for an inode table, and another label: only the checksums show these.
        assert_eq!(chosen_after(500, &[(4096 + 8, &[99, 9])]), backup(1));
        assert_eq!(chosen_after(500, &[(1024 + 0x78, b"other")]), backup(1));
        assert_eq!(chosen_after(500, &[(4096, &[0; 64]), (32_769 * 4096, &[0; 64])]), backup(3));
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn without_a_backup_only_possible_descriptors_are_used() {
        assert_eq!(chosen_after(64, &[(4096 + 0x1e, &[1, 2])]), Some(Origin::Primary));
        assert_eq!(chosen_after(64, &[(4096, &[0; 4096])]), None);
    }
}
