//! The administrator's one-time requests: to format the data partition, or to reset the node.
//!
//! Each is a file of its own, because `bramble.toml` is copied from card to card. Completing the
//! request overwrites one sector and no FAT metadata, so a power cut cannot damage the partition.

use std::{io, path::Path};

use crate::{
    SystemPaths,
    disk::{Disk, Extent, SECTOR},
    fat32::{Entry, Fat32Error, Volume},
    phase_output::PhaseOutput,
    update,
};

/// The file that requests formatting.
pub(super) const ERASE_FILE: &str = "erase-data.txt";
const REQUESTED: &str = "erase";
const COMPLETED: &str = "done";

/// A file on the settings partition whose only word requests something once.
#[derive(Debug)]
pub struct RequestFile {
    disk: update::Disk,
    settings: Extent,
    name: &'static str,
}

impl RequestFile {
    /// The file with this name and its word, unless it is absent, unreadable or completed.
    pub fn pending(device: &Path, name: &'static str) -> Option<(Self, String)> {
        let settings =
            Disk::named(&SystemPaths::default(), device.file_name()?.to_str()?).extent(1)?;
        Self::read(device, settings, name)
    }

    fn read(device: &Path, settings: Extent, name: &'static str) -> Option<(Self, String)> {
        let mut request = Self { disk: update::Disk::open(device).ok()?, settings, name };
        let word = request.word().ok()?;
        (word != COMPLETED).then_some((request, word))
    }

    /// The pending erase request on a disk's settings partition. An unreadable file requests nothing.
    pub(super) fn erase(device: &Path, settings: Extent, output: &mut PhaseOutput) -> Option<Self> {
        let (request, word) = Self::read(device, settings, ERASE_FILE)?;
        if word != REQUESTED {
            output.warn(format!("{ERASE_FILE} was ignored: expected only the word `{REQUESTED}`"));
        }
        (word == REQUESTED).then_some(request)
    }

    /// Withdraws the request, and verifies that: a worn-out card may discard writes silently.
    pub fn complete(mut self) -> io::Result<()> {
        let (mut volume, entry) = self.open().map_err(io::Error::other)?;
        volume.replace(&entry, COMPLETED.as_bytes()).map_err(io::Error::other)?;
        if self.word().map_err(io::Error::other)? != COMPLETED {
            return Err(io::Error::other("the card discarded the write"));
        }
        Ok(())
    }

    /// The file's text, without white space and the extra bytes of UTF-16 or a byte order mark.
    fn word(&mut self) -> Result<String, Fat32Error> {
        let (mut volume, entry) = self.open()?;
        let visible = volume.read(&entry)?.into_iter().filter(u8::is_ascii_graphic);
        Ok(visible.map(|byte| char::from(byte.to_ascii_lowercase())).collect())
    }

    fn open(&mut self) -> Result<(Volume<'_>, Entry), Fat32Error> {
        let Extent { start, length } = self.settings;
        let mut volume = Volume::open(&mut self.disk, start * SECTOR, length * SECTOR)?;
        let entry = volume.find(self.name)?;
        Ok((volume, entry))
    }
}
