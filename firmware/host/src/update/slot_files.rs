//! The files of a slot. Changes stay in memory until they are complete, and are then read back.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io::{self, Read, Seek, SeekFrom, Write},
};

use bramble_durable::if_exists;
use fatfs::{Dir, FileSystem, FsOptions};

use super::{
    card::{Card, Extent},
    medium::Medium,
};
use crate::slot::Slot;

const PAGE: usize = 4096;

/// The root directory of a slot.
pub(super) type Root<'a, 'b, 'c> = Dir<'a, &'b mut Pages<'c>>;

/// A slot as a stream of bytes, with a write-back cache.
pub(super) struct Pages<'a> {
    medium: &'a mut dyn Medium,
    extent: Extent,
    position: u64,
    cache: BTreeMap<u64, Vec<u8>>,
    dirty: BTreeSet<u64>,
}

/// Calls `work` with the root directory of `slot`. Nothing is written to the card.
pub(super) fn inspect<T>(
    card: &mut Card,
    slot: Slot,
    work: impl FnOnce(&Root<'_, '_, '_>) -> io::Result<T>,
) -> io::Result<T> {
    Pages::new(card, slot).mount(work)
}

/// Calls `work` with the root directory of `slot`, and writes its changes if it succeeds. This is
/// not atomic, so the slot must be neither running nor the default.
pub(super) fn change(
    card: &mut Card,
    slot: Slot,
    work: impl FnOnce(&Root<'_, '_, '_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut pages = Pages::new(card, slot);
    pages.mount(work)?;
    pages.write_back()
}

/// Reads a file; `None` if it does not exist.
pub(super) fn read(root: &Root<'_, '_, '_>, path: &str) -> io::Result<Option<Vec<u8>>> {
    let mut content = Vec::new();
    let Some(mut file) = if_exists(root.open_file(path))? else { return Ok(None) };
    file.read_to_end(&mut content).map(|_| Some(content))
}

/// Creates or replaces a file.
pub(super) fn write(root: &Root<'_, '_, '_>, path: &str, content: &[u8]) -> io::Result<()> {
    let mut file = root.create_file(path)?;
    file.truncate()?;
    file.write_all(content)?;
    file.flush()
}

/// Removes a file if it exists.
pub(super) fn remove(root: &Root<'_, '_, '_>, path: &str) -> io::Result<()> {
    if_exists(root.remove(path)).map(drop)
}

/// The names in a directory; empty if it does not exist.
pub(super) fn list(root: &Root<'_, '_, '_>, path: &str) -> io::Result<Vec<String>> {
    let Some(directory) = if_exists(root.open_dir(path))? else { return Ok(Vec::new()) };
    directory.iter().map(|entry| Ok(entry?.file_name())).collect()
}

impl<'a> Pages<'a> {
    fn new(card: &'a mut Card, slot: Slot) -> Self {
        let extent = card.extent(slot);
        let (cache, dirty) = Default::default();
        Self { medium: card.medium(), extent, position: 0, cache, dirty }
    }

    fn mount<T>(&mut self, work: impl FnOnce(&Root<'_, '_, 'a>) -> io::Result<T>) -> io::Result<T> {
        let file_system = FileSystem::new(self, FsOptions::new())?;
        let result = work(&file_system.root_dir())?;
        file_system.unmount()?;
        Ok(result)
    }

    /// The offset of the current page, and its bytes from the current position.
    fn current(&mut self) -> io::Result<(u64, &mut [u8])> {
        let within = self.position % PAGE as u64;
        let offset = self.position - within;
        if offset.saturating_add(PAGE as u64) > self.extent.bytes {
            return Err(io::Error::other("the file system is larger than its partition"));
        }
        let page = match self.cache.entry(offset) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut page = vec![0; PAGE];
                self.medium.read(self.extent.start + offset, &mut page)?;
                entry.insert(page)
            }
        };
        Ok((offset, &mut page[usize::try_from(within).map_err(io::Error::other)?..]))
    }

    fn write_back(self) -> io::Result<()> {
        let dirty = || self.cache.iter().filter(|(offset, _)| self.dirty.contains(offset));
        for (offset, page) in dirty() {
            self.medium.write(self.extent.start + offset, page)?;
        }
        self.medium.sync()?;
        let mut found = vec![0; PAGE];
        for (offset, page) in dirty() {
            self.medium.read(self.extent.start + offset, &mut found)?;
            if found != *page {
                return Err(io::Error::other("read-back verification failed"));
            }
        }
        Ok(())
    }
}

impl Read for Pages<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = (&*self.current()?.1).read(into)?;
        self.position += length as u64;
        Ok(length)
    }
}

impl Write for Pages<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (offset, mut rest) = self.current()?;
        let length = rest.write(bytes)?;
        self.dirty.insert(offset);
        self.position += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Pages<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.extent.bytes.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
