//! The SD card layout: a partition table, the settings partition, two slots and the data partition.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
};

use anyhow::{Context, Result};

use crate::progress::Progress;

/// The sector size in bytes.
pub(crate) const SECTOR: usize = 512;
pub(crate) const MEBIBYTE: usize = 1 << 20;
/// The MBR disk signature, which is the same on every card.
const DISK_ID: u32 = 0xb4a4_b1e0;
/// The partition alignment in sectors: 4 MiB, to match the erase blocks of SD cards.
const FIRST_SECTOR: u64 = 8192;
/// The granularity of holes in a sparse file.
const HOLE_BYTES: usize = 64 << 10;

const FAT32: u8 = 0x0c;
const LINUX: u8 = 0x83;

/// The content of the four partitions.
#[derive(Debug)]
pub(crate) struct Card {
    /// The settings partition.
    pub(crate) boot: Vec<u8>,
    /// The slot that a new card boots.
    pub(crate) slot_a: Vec<u8>,
    /// The slot that the first update goes to.
    pub(crate) slot_b: Vec<u8>,
    /// An empty file system, which the node grows at boot.
    pub(crate) data: Vec<u8>,
}

/// A partition and its first sector.
struct Partition<'a> {
    start: u64,
    kind: u8,
    content: &'a [u8],
}

impl Partition<'_> {
    /// The partition's offset in bytes.
    fn offset(&self) -> u64 {
        self.start * SECTOR as u64
    }
}

impl Card {
    /// Lays out the partitions. Also returns the image's size in sectors.
    fn layout(&self) -> (Vec<Partition<'_>>, u64) {
        let parts: [(u8, &[u8]); 4] = [
            (FAT32, &self.boot),
            (FAT32, &self.slot_a),
            (FAT32, &self.slot_b),
            (LINUX, &self.data),
        ];
        let mut next = FIRST_SECTOR;
        let mut partitions = Vec::new();
        for (kind, content) in parts {
            partitions.push(Partition { start: next, kind, content });
            next += (content.len().next_multiple_of(MEBIBYTE) / SECTOR) as u64;
        }
        (partitions, next)
    }

    /// The image's size in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.layout().1 * SECTOR as u64
    }

    /// Writes the whole image sequentially.
    pub(crate) fn write(&self, writer: &mut impl Write, progress: &Progress) -> Result<()> {
        let (parts, end) = self.layout();
        writer.write_all(&partition_table(&parts)?)?;
        let mut offset = SECTOR as u64;
        for part in &parts {
            write_zeros(writer, part.offset() - offset)?;
            for chunk in part.content.chunks(MEBIBYTE) {
                writer.write_all(chunk)?;
                progress.add(chunk.len());
            }
            offset = part.offset() + part.content.len() as u64;
        }
        write_zeros(writer, end * SECTOR as u64 - offset)?;
        Ok(())
    }

    /// Writes the image as a sparse file.
    pub(crate) fn write_sparse(&self, path: &Path) -> Result<()> {
        let write_file = || -> io::Result<()> {
            let (parts, end) = self.layout();
            let mut file = File::create(path)?;
            file.set_len(end * SECTOR as u64)?;
            let table = partition_table(&parts).map_err(io::Error::other)?;
            file.write_all(&table)?;
            for part in parts {
                for (index, chunk) in part.content.chunks(HOLE_BYTES).enumerate() {
                    if chunk.iter().any(|byte| *byte != 0) {
                        file.seek(SeekFrom::Start(part.offset() + (index * HOLE_BYTES) as u64))?;
                        file.write_all(chunk)?;
                    }
                }
            }
            Ok(())
        };
        write_file().with_context(|| format!("cannot write {}", path.display()))
    }
}

fn write_zeros(writer: &mut impl Write, count: u64) -> Result<()> {
    io::copy(&mut io::repeat(0).take(count), writer)?;
    Ok(())
}

/// The first sector: an MBR.
fn partition_table(parts: &[Partition<'_>]) -> Result<[u8; SECTOR]> {
    /// The CHS placeholder for addresses that only LBA can express.
    const CHS_PLACEHOLDER: [u8; 3] = [0xfe, 0xff, 0xff];
    let mut sector = [0; SECTOR];
    sector[440..444].copy_from_slice(&DISK_ID.to_le_bytes());
    for (index, part) in parts.iter().enumerate() {
        let entry = &mut sector[446 + index * 16..][..16];
        entry[0] = if index == 0 { 0x80 } else { 0 };
        entry[1..4].copy_from_slice(&CHS_PLACEHOLDER);
        entry[4] = part.kind;
        entry[5..8].copy_from_slice(&CHS_PLACEHOLDER);
        entry[8..12].copy_from_slice(&u32::try_from(part.start)?.to_le_bytes());
        let sectors = u32::try_from(part.content.len() / SECTOR)?;
        entry[12..].copy_from_slice(&sectors.to_le_bytes());
    }
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    Ok(sector)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn card() -> Card {
        let part = |byte: u8, mebibytes: usize| {
            let mut part = vec![0; mebibytes * MEBIBYTE];
            part[MEBIBYTE / 2] = byte;
            part
        };
        Card { boot: part(1, 2), slot_a: part(2, 3), slot_b: part(3, 3), data: part(4, 1) }
    }

    #[test]
    fn partitions_are_consecutive_and_match_the_table() {
        let mut bytes = Vec::new();
        card().write(&mut bytes, &Progress::silent()).unwrap();
        assert_eq!(bytes.len() as u64, card().size());
        assert_eq!(bytes.len(), 13 * MEBIBYTE);
        assert_eq!(bytes[440..444], [0xe0, 0xb1, 0xa4, 0xb4]);
        let mut expected = 4;
        for (index, (kind, size)) in [(0x0c, 2), (0x0c, 3), (0x0c, 3), (0x83, 1)].iter().enumerate()
        {
            let entry = &bytes[446 + index * 16..][..16];
            let read_u32 =
                |offset: usize| u32::from_le_bytes(entry[offset..offset + 4].try_into().unwrap());
            assert_eq!(entry[4], *kind);
            assert_eq!((read_u32(8), read_u32(12)), (expected * 2048, size * 2048));
            let content = expected as usize * MEBIBYTE + MEBIBYTE / 2;
            assert_eq!(usize::from(bytes[content]), index + 1);
            expected += size;
        }
    }

    #[test]
    fn the_sparse_file_has_the_same_bytes() {
        let mut bytes = Vec::new();
        card().write(&mut bytes, &Progress::silent()).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        card().write_sparse(file.path()).unwrap();
        assert!(std::fs::read(file.path()).unwrap() == bytes);
    }
}
