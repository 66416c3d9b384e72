//! A GUID partition table with one Linux partition. Other systems offer to format a disk without one.

use std::ops::Range;

const ENTRY_BYTES: u32 = 128;
const ENTRIES: u32 = 128;
const HEADER_BYTES: u32 = 92;
/// The partition starts and ends at least this far from the ends of the disk.
const MARGIN: u64 = 1 << 20;
/// `0FC63DAF-8483-4772-8E79-3D69D8477DE4`, in its order on the disk.
const LINUX_DATA: [u8; 16] = 0xaf3d_c60f_8384_7247_8e79_3d69_d847_7de4_u128.to_be_bytes();

/// The bytes of the partition on a disk of this size.
pub(super) const fn partition(bytes: u64) -> Range<u64> {
    MARGIN..(bytes / MARGIN - 1) * MARGIN
}

/// The offsets and contents of the table's parts, for a disk with sectors of `sector` bytes.
pub(super) fn table(bytes: u64, sector: u64, [disk, part]: [[u8; 16]; 2]) -> Vec<(u64, Vec<u8>)> {
    let (last, extent) = (bytes / sector - 1, partition(bytes));
    let ends = [extent.start / sector, extent.end / sector - 1].map(u64::to_le_bytes);
    let mut entries = [&LINUX_DATA, &part, ends.as_flattened()].concat();
    entries.resize((ENTRIES * ENTRY_BYTES) as usize, 0);
    let length = entries.len() as u64 / sector;
    let header = |own: u64, other: u64, entries_at: u64| {
        let words = [0x1_0000, HEADER_BYTES, 0, 0].map(u32::to_le_bytes);
        let paths = [own, other, 2 + length, last - length - 1].map(u64::to_le_bytes);
        let counts = [ENTRIES, ENTRY_BYTES, crc32fast::hash(&entries)].map(u32::to_le_bytes);
        let (words, paths, counts) =
            (words.as_flattened(), paths.as_flattened(), counts.as_flattened());
        let mut header =
            [b"EFI PART", words, paths, &disk, &entries_at.to_le_bytes(), counts].concat();
        let checksum = crc32fast::hash(&header);
        header[16..20].copy_from_slice(&checksum.to_le_bytes());
        (own * sector, header)
    };
    let protected = u32::try_from(last).unwrap_or(u32::MAX).to_le_bytes();
    let protective = [&[0, 0, 2, 0, 0xee, 0xff, 0xff, 0xff, 1, 0, 0, 0][..], &protected].concat();
    vec![
        (446, protective),
        (510, vec![0x55, 0xaa]),
        header(1, last, 2),
        header(last, 1, last - length),
        (2 * sector, entries.clone()),
        ((last - length) * sector, entries),
    ]
}
