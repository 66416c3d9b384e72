//! Minimal FAT32 support: finds, creates, reads and replaces a small file in the root directory.
//!
//! The disk is untrusted, so every number is bounds-checked.
//!
//! The `fatfs` crate (0.3.6) does not suffice. An update is committed by overwriting the single
//! sector of `autoboot.txt`, but `fatfs` hides a file's location and also writes times and flags to
//! other sectors. Its arithmetic overflows on corrupt volumes (401 of 100,000 tried). Boot, updates
//! and the CLI therefore use this module, and tests check it against `fatfs`.

mod creation;

use std::{
    fmt, io,
    sync::{Mutex, PoisonError},
};

use crate::update::{Medium, SECTOR};

/// The size limit of a file and of the root directory.
const BYTES_MAX: u64 = 1 << 20;
/// The size of a directory entry.
const ENTRY: usize = 32;
/// The maximum number of entries for a long name.
const LONG_ENTRIES_MAX: u8 = 20;
/// The cluster number in a FAT entry. The other bits are reserved and preserved.
const CLUSTER_BITS: u32 = 0x0fff_ffff;
/// This and higher values mark the end of a chain.
const CHAIN_END: u32 = 0x0fff_fff8;
/// The attribute bits of directories and volume labels.
const NON_FILE_ATTRIBUTES: u8 = 0x18;
/// The padding byte, which TOML reads as empty lines.
const PADDING: u8 = b'\n';

/// Keeps two threads from allocating the same cluster.
static ALLOCATING: Mutex<()> = Mutex::new(());

/// The first partition of a card cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Fat32Error {
    /// The medium cannot be read.
    #[error("cannot read at byte {at}")]
    Read {
        /// The byte offset.
        at: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The medium cannot be written.
    #[error("cannot write at byte {at}")]
    Write {
        /// The byte offset.
        at: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The partition is not FAT32.
    #[error("the first partition has no FAT32 file system: {0}")]
    NotFat32(&'static str),
    /// The file system is corrupt.
    #[error("the file system on the first partition is corrupt: {0}; flash the card again")]
    Damaged(&'static str),
    /// The file does not exist.
    #[error("{0} not found on the first partition: is this a Bramble card?")]
    NoFile(String),
    /// The file is not one sector long.
    #[error("{name} has {size} bytes: expected 512")]
    NotOneSector {
        /// The file's name.
        name: String,
        /// Its length.
        size: u32,
    },
    /// The file is larger than any that Bramble writes.
    #[error("{0} is larger than {BYTES_MAX} bytes")]
    TooLarge(String),
    /// There are not enough free clusters.
    #[error("the first partition is full: remove any files that you added")]
    Full,
}

/// A FAT32 volume on a medium.
pub struct Volume<'a> {
    medium: &'a mut dyn Medium,
    /// The offset of the FSInfo sector.
    info_at: Option<u64>,
    table_at: u64,
    table_bytes: u64,
    tables: u64,
    data_at: u64,
    cluster_bytes: u64,
    /// One beyond the last cluster's number.
    cluster_end: u32,
    root: u32,
}

/// A file in the root directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    name: String,
    /// The offset of its directory entry.
    at: u64,
    /// Its first cluster; 0 if it has none.
    first: u32,
    size: u32,
}

impl fmt::Debug for Volume<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Volume").field("root", &self.root).finish_non_exhaustive()
    }
}

impl<'a> Volume<'a> {
    /// Opens the volume at `start`. Both `start` and `length` are multiples of [`SECTOR`].
    ///
    /// # Errors
    /// If it is unreadable or not valid FAT32.
    pub fn open(medium: &'a mut dyn Medium, start: u64, length: u64) -> Result<Self, Fat32Error> {
        let sector = read(medium, start, SECTOR)?;
        let byte = |at: usize| u64::from(sector[at]);
        let short = |at: usize| byte(at) | byte(at + 1) << 8;
        let long = |at: usize| short(at) | short(at + 2) << 16;
        if short(510) != 0xaa55 {
            return Err(Fat32Error::NotFat32("missing boot sector signature"));
        }
        let (sector_bytes, sectors_per_cluster) = (short(11), byte(13));
        if ![512, 1_024, 2_048, 4_096].contains(&sector_bytes)
            || !sectors_per_cluster.is_power_of_two()
        {
            return Err(Fat32Error::NotFat32("invalid sector size"));
        }
        let (reserved, tables, table_sectors) = (short(14), byte(16), long(36));
        if short(17) != 0 || short(22) != 0 || table_sectors == 0 {
            return Err(Fat32Error::NotFat32("FAT12 and FAT16 are not supported"));
        }
        let sectors = long(32);
        if reserved == 0 || !(1..=2).contains(&tables) || sectors * sector_bytes > length {
            return Err(Fat32Error::Damaged("the size does not match the partition"));
        }
        let data_sector = reserved + tables * table_sectors;
        let cluster_count = sectors.saturating_sub(data_sector) / sectors_per_cluster;
        let entries = table_sectors * sector_bytes / 4;
        let cluster_end = entries.min(cluster_count + 2).min(u64::from(CHAIN_END - 16));
        let cluster_end =
            u32::try_from(cluster_end).map_err(|_| Fat32Error::Damaged("invalid size"))?;
        let info_sector = short(48);
        let root =
            u32::try_from(long(44)).map_err(|_| Fat32Error::Damaged("invalid root directory"))?;
        Ok(Self {
            medium,
            info_at: (1..reserved)
                .contains(&info_sector)
                .then(|| start + info_sector * sector_bytes),
            table_at: start + reserved * sector_bytes,
            table_bytes: table_sectors * sector_bytes,
            tables,
            data_at: start + data_sector * sector_bytes,
            cluster_bytes: sectors_per_cluster * sector_bytes,
            cluster_end,
            root: root & CLUSTER_BITS,
        })
    }

    /// Finds a file in the root directory, ignoring case.
    ///
    /// # Errors
    /// If it does not exist, or the directory is unreadable.
    pub fn find(&mut self, name: &str) -> Result<Entry, Fat32Error> {
        let missing = || Fat32Error::NoFile(name.to_owned());
        let mut long = LongName::default();
        let mut cluster = self.root;
        for _ in 0..self.clusters_of(BYTES_MAX) {
            let start = self.cluster_offset(cluster)?;
            let content = read(self.medium, start, self.cluster_bytes)?;
            for (index, entry) in content.as_chunks::<ENTRY>().0.iter().enumerate() {
                match entry[0] {
                    0 => return Err(missing()),
                    0xe5 => long = LongName::default(),
                    _ if entry[11] & 0x3f == 0x0f => long.add(entry),
                    _ => {
                        let is_file = entry[11] & NON_FILE_ATTRIBUTES == 0;
                        let found = std::mem::take(&mut long).name(entry);
                        if is_file && found.eq_ignore_ascii_case(name) {
                            return Ok(file_entry(name, start + (index * ENTRY) as u64, entry));
                        }
                    }
                }
            }
            cluster = self.next(cluster)?;
            if cluster >= CHAIN_END {
                return Err(missing());
            }
        }
        Err(Fat32Error::Damaged("unterminated root directory"))
    }

    /// The sector number, on the medium, of a file that is exactly one sector long.
    ///
    /// # Errors
    /// If the file has another size, or lies outside the volume.
    pub fn only_sector(&self, entry: &Entry) -> Result<u64, Fat32Error> {
        if u64::from(entry.size) != SECTOR {
            return Err(Fat32Error::NotOneSector { name: entry.name.clone(), size: entry.size });
        }
        Ok(self.cluster_offset(entry.first)? / SECTOR)
    }

    /// Reads a file.
    ///
    /// # Errors
    /// If it is too large or unreadable.
    pub fn read(&mut self, entry: &Entry) -> Result<Vec<u8>, Fat32Error> {
        let size = u64::from(entry.size);
        if size > BYTES_MAX {
            return Err(Fat32Error::TooLarge(entry.name.clone()));
        }
        let mut content = Vec::new();
        for cluster in self.clusters(entry)? {
            let offset = self.cluster_offset(cluster)?;
            content.extend(read(self.medium, offset, self.cluster_bytes)?);
        }
        if (content.len() as u64) < size {
            return Err(Fat32Error::Damaged("a file is longer than its cluster chain"));
        }
        content.truncate(usize::try_from(size).unwrap_or(0));
        Ok(content)
    }

    /// Overwrites a file. It never shrinks: shorter content is padded with newlines.
    ///
    /// # Errors
    /// If the content is too large, the volume is full, or I/O fails.
    pub fn replace(&mut self, entry: &Entry, content: &[u8]) -> Result<(), Fat32Error> {
        let old_size = usize::try_from(entry.size).unwrap_or(usize::MAX);
        if content.len().max(old_size) as u64 > BYTES_MAX {
            return Err(Fat32Error::TooLarge(entry.name.clone()));
        }
        let _guard = ALLOCATING.lock().unwrap_or_else(PoisonError::into_inner);
        let mut chain = self.clusters(entry)?;
        let needed = self.clusters_of(content.len().max(old_size) as u64);
        let allocated =
            if needed > chain.len() { self.find_free(needed - chain.len())? } else { Vec::new() };
        let last = chain.last().copied();
        chain.extend(&allocated);
        let mut padded = content.to_vec();
        padded.resize(content.len().max(old_size), PADDING);
        for (chunk, cluster) in
            padded.chunks(usize::try_from(self.cluster_bytes).unwrap_or(1)).zip(&chain)
        {
            self.write(self.cluster_offset(*cluster)?, chunk)?;
        }
        self.link(last, &allocated)?;
        let mut changed = entry.clone();
        changed.first = chain.first().copied().unwrap_or(0);
        changed.size = u32::try_from(padded.len()).map_err(|_| Fat32Error::Full)?;
        if changed != *entry {
            // Flush the content before the directory entry refers to it.
            self.flush()?;
            let [a, b, c, d] = changed.first.to_le_bytes();
            self.write(changed.at + 20, &[c, d])?;
            self.write(changed.at + 26, &[a, b])?;
            self.write(changed.at + 28, &changed.size.to_le_bytes())?;
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Fat32Error> {
        self.medium.sync().map_err(|source| Fat32Error::Write { at: self.data_at, source })
    }

    /// Appends `allocated` to the chain that ends with `last`, in every copy of the table.
    fn link(&mut self, last: Option<u32>, allocated: &[u32]) -> Result<(), Fat32Error> {
        let next = allocated.iter().skip(1).copied().chain([CLUSTER_BITS]);
        for (cluster, next) in allocated.iter().copied().zip(next) {
            self.set_next(cluster, next)?;
        }
        if let (Some(last), Some(first)) = (last, allocated.first()) {
            self.set_next(last, *first)?;
        }
        if let Some(info_at) = self.info_at.filter(|_| !allocated.is_empty()) {
            // Mark the free cluster count as unknown, so that readers recompute it.
            self.write(info_at + 488, &u32::MAX.to_le_bytes())?;
        }
        Ok(())
    }

    /// Finds `count` free clusters.
    fn find_free(&mut self, count: usize) -> Result<Vec<u32>, Fat32Error> {
        let mut found = Vec::new();
        for first in (0..self.cluster_end).step_by(1_024) {
            let at = u64::from(first) * 4;
            let chunk = read(self.medium, self.table_at + at, (self.table_bytes - at).min(4_096))?;
            for (cluster, entry) in (first..self.cluster_end).zip(chunk.as_chunks().0) {
                if cluster >= 2 && u32::from_le_bytes(*entry) & CLUSTER_BITS == 0 {
                    found.push(cluster);
                    if found.len() == count {
                        return Ok(found);
                    }
                }
            }
        }
        Err(Fat32Error::Full)
    }

    /// The clusters of a file. A chain longer than any that Bramble writes is taken for a loop.
    fn clusters(&mut self, entry: &Entry) -> Result<Vec<u32>, Fat32Error> {
        let mut chain = Vec::new();
        // An empty file has no first cluster.
        let mut cluster = if entry.first == 0 { CHAIN_END } else { entry.first };
        while cluster < CHAIN_END {
            if chain.len() >= self.clusters_of(BYTES_MAX) {
                return Err(Fat32Error::Damaged("broken cluster chain"));
            }
            chain.push(cluster);
            cluster = self.next(cluster)?;
        }
        Ok(chain)
    }

    fn next(&mut self, cluster: u32) -> Result<u32, Fat32Error> {
        Ok(self.entry_of(0, cluster)? & CLUSTER_BITS)
    }

    fn entry_of(&mut self, table: u64, cluster: u32) -> Result<u32, Fat32Error> {
        let at = self.entry_at(table, cluster)?;
        let sector = read(self.medium, at - at % SECTOR, SECTOR)?;
        let (entries, index) = (sector.as_chunks().0, usize::try_from(at % SECTOR / 4));
        Ok(u32::from_le_bytes(entries[index.unwrap_or(0)]))
    }

    fn set_next(&mut self, cluster: u32, next: u32) -> Result<(), Fat32Error> {
        for table in 0..self.tables {
            let reserved_bits = self.entry_of(table, cluster)? & !CLUSTER_BITS;
            let entry = reserved_bits | (next & CLUSTER_BITS);
            self.write(self.entry_at(table, cluster)?, &entry.to_le_bytes())?;
        }
        Ok(())
    }

    fn entry_at(&self, table: u64, cluster: u32) -> Result<u64, Fat32Error> {
        let offset = u64::from(self.check_cluster(cluster)?) * 4;
        Ok(self.table_at + table * self.table_bytes + offset)
    }

    fn cluster_offset(&self, cluster: u32) -> Result<u64, Fat32Error> {
        Ok(self.data_at + (u64::from(self.check_cluster(cluster)?) - 2) * self.cluster_bytes)
    }

    /// Checks that a cluster number is in range.
    fn check_cluster(&self, cluster: u32) -> Result<u32, Fat32Error> {
        let is_in_range = (2..self.cluster_end).contains(&cluster);
        is_in_range.then_some(cluster).ok_or(Fat32Error::Damaged("broken cluster chain"))
    }

    /// Writes unaligned bytes with a read-modify-write of their sectors.
    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Fat32Error> {
        let start = at - at % SECTOR;
        let end = (at + bytes.len() as u64).next_multiple_of(SECTOR);
        let mut sectors = read(self.medium, start, end - start)?;
        let within = usize::try_from(at - start).unwrap_or(0);
        sectors[within..within + bytes.len()].copy_from_slice(bytes);
        self.medium.write(start, &sectors).map_err(|source| Fat32Error::Write { at, source })
    }

    fn clusters_of(&self, bytes: u64) -> usize {
        usize::try_from(bytes.div_ceil(self.cluster_bytes)).unwrap_or(usize::MAX)
    }
}

fn file_entry(name: &str, at: u64, entry: &[u8; ENTRY]) -> Entry {
    let first = [entry[26], entry[27], entry[20], entry[21]];
    let size = [entry[28], entry[29], entry[30], entry[31]];
    Entry {
        name: name.to_owned(),
        at,
        first: u32::from_le_bytes(first) & CLUSTER_BITS,
        size: u32::from_le_bytes(size),
    }
}

/// A long file name, assembled from the entries before its short entry.
#[derive(Debug, Default)]
struct LongName {
    /// The next entry's sequence number. The entries are stored in reverse order.
    expected: u8,
    checksum: u8,
    units: Vec<u16>,
}

impl LongName {
    fn add(&mut self, entry: &[u8; ENTRY]) {
        let number = entry[0] & 0x3f;
        if entry[0] & 0x40 != 0 {
            *self = Self { expected: number, checksum: entry[13], units: Vec::new() };
        }
        let is_next = number == self.expected && (1..=LONG_ENTRIES_MAX).contains(&number);
        if !is_next || entry[13] != self.checksum {
            *self = Self::default();
            return;
        }
        self.expected = number - 1;
        let ranges = [1..11, 14..26, 28..32];
        let mut chunk: Vec<u16> = ranges
            .into_iter()
            .flat_map(|range| entry[range].as_chunks::<2>().0)
            .map(|unit| u16::from_le_bytes(*unit))
            .take_while(|unit| *unit != 0)
            .collect();
        chunk.append(&mut self.units);
        self.units = chunk;
    }

    /// The file name, given the short entry that follows the long-name entries.
    fn name(self, entry: &[u8; ENTRY]) -> String {
        let sum = |sum: u8, byte: &u8| sum.rotate_right(1).wrapping_add(*byte);
        let checksum = entry[..11].iter().fold(0, sum);
        if !self.units.is_empty() && self.expected == 0 && self.checksum == checksum {
            return String::from_utf16_lossy(&self.units);
        }
        let part = |range| String::from_utf8_lossy(&entry[range]).trim_end().to_owned();
        let (name, extension): (String, String) = (part(0..8), part(8..11));
        if extension.is_empty() { name } else { format!("{name}.{extension}") }
    }
}

/// Reads whole sectors.
fn read(medium: &mut dyn Medium, at: u64, length: u64) -> Result<Vec<u8>, Fat32Error> {
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    medium.read(at, &mut bytes).map_err(|source| Fat32Error::Read { at, source })?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
