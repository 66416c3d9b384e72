//! The administrator's one-time request to format the data partition.
//!
//! It is a file of its own, because `bramble.toml` is copied from card to card. Completing the
//! request overwrites one sector and no FAT metadata, so a power cut cannot damage the partition.

use std::{io, path::Path};

use crate::{
    disk::{Extent, SECTOR},
    fat32::{Entry, Fat32Error, Volume},
    findings::Findings,
    update,
};

/// The file on the settings partition.
pub(super) const FILE: &str = "erase-data.txt";
const REQUESTED: &str = "erase";
const COMPLETED: &str = "done";

pub(super) struct EraseRequest {
    disk: update::Disk,
    settings: Extent,
}

impl EraseRequest {
    /// The pending request on a disk's settings partition. An unreadable file requests nothing.
    pub(super) fn find(device: &Path, settings: Extent, findings: &mut Findings) -> Option<Self> {
        let mut request = Self { disk: update::Disk::open(device).ok()?, settings };
        let word = request.word().ok()?;
        if word != REQUESTED && word != COMPLETED {
            findings.problem(format!("{FILE} was ignored: expected only the word `{REQUESTED}`"));
        }
        (word == REQUESTED).then_some(request)
    }

    /// Withdraws the request, and verifies that: a worn-out card may discard writes silently.
    pub(super) fn complete(mut self) -> io::Result<()> {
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
        let entry = volume.find(FILE)?;
        Ok((volume, entry))
    }
}
