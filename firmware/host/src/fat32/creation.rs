//! Creates an empty file with a short name in the root directory.

use std::sync::PoisonError;

use super::{ALLOCATING, BYTES_MAX, CHAIN_END, ENTRY, Entry, Fat32Error, Volume, file_entry, read};

/// The attribute of an ordinary file.
const ARCHIVE: u8 = 0x20;
/// Shows the name and its extension in lower case.
const LOWER_CASE: u8 = 0x18;
/// 1 January 2026. A board may not know the date.
const DATE: u16 = 46 << 9 | 1 << 5 | 1;
/// The first byte of an entry that was never used, and of a deleted one.
const UNUSED: [u8; 2] = [0, 0xe5];

impl Volume<'_> {
    /// Finds a file, or creates it. Its name has up to eight ASCII characters, a dot and three more.
    ///
    /// # Errors
    /// If the volume is full or corrupt, or I/O fails.
    pub fn find_or_create(&mut self, name: &str) -> Result<Entry, Fat32Error> {
        match self.find(name) {
            Err(Fat32Error::NoFile(_)) => self.create(name),
            found => found,
        }
    }

    fn create(&mut self, name: &str) -> Result<Entry, Fat32Error> {
        let _guard = ALLOCATING.lock().unwrap_or_else(PoisonError::into_inner);
        let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
        let short_name = format!("{stem:8.8}{extension:3.3}").to_ascii_uppercase();
        let mut entry = [0; ENTRY];
        entry[..11].copy_from_slice(short_name.as_bytes());
        entry[11] = ARCHIVE;
        entry[12] = LOWER_CASE;
        // The dates of creation, access and modification.
        for offset in [16, 18, 24] {
            entry[offset..offset + 2].copy_from_slice(&DATE.to_le_bytes());
        }
        let at = self.unused_entry()?;
        self.write(at, &entry)?;
        self.flush()?;
        Ok(file_entry(name, at, &entry))
    }

    /// The offset of an unused entry of the root directory, which grows if it has none.
    fn unused_entry(&mut self) -> Result<u64, Fat32Error> {
        let mut cluster = self.root;
        for _ in 0..self.clusters_of(BYTES_MAX) {
            let start = self.cluster_offset(cluster)?;
            let content = read(self.medium, start, self.cluster_bytes)?;
            if let Some(index) = content.chunks(ENTRY).position(|entry| UNUSED.contains(&entry[0]))
            {
                return Ok(start + (index * ENTRY) as u64);
            }
            let next = self.next(cluster)?;
            if next >= CHAIN_END {
                return self.extend_root(cluster, content.len());
            }
            cluster = next;
        }
        Err(Fat32Error::Damaged("unterminated root directory"))
    }

    /// Appends an empty cluster to the root directory, and returns its offset.
    fn extend_root(&mut self, last: u32, cluster_bytes: usize) -> Result<u64, Fat32Error> {
        let added = self.find_free(1)?;
        let start = self.cluster_offset(added[0])?;
        self.write(start, &vec![0; cluster_bytes])?;
        // The directory must not refer to the cluster's earlier content.
        self.flush()?;
        self.link(Some(last), &added)?;
        Ok(start)
    }
}
