//! The boot disk's two slots, and the sector that selects between them.

use std::{io, path::Path};

use bramble_cluster::chain;

use super::{
    attempts::{ATTEMPTS_SECTOR, Attempts},
    autoboot::{AUTOBOOT_BYTES, Autoboot},
    disk::Disk,
    medium::{Medium, SECTOR},
};
use crate::{
    fat32::{Fat32Error, Volume},
    slot::Slot,
};

/// The single-sector file that selects the boot slot.
const AUTOBOOT: &str = "autoboot.txt";
/// The offset of the four partition entries in the first sector.
const TABLE: usize = 446;
/// The size of a partition entry.
const ENTRY: usize = 16;
/// The type of a FAT32 partition, the only one that every Pi's firmware boots from.
const FAT32: u8 = 0x0c;

/// The card cannot be used for updates.
#[derive(Debug, thiserror::Error)]
pub enum CardError {
    /// The disk cannot be opened.
    #[error("cannot open the SD card {0}")]
    Open(String, #[source] io::Error),
    /// The disk cannot be read.
    #[error("cannot read the SD card")]
    Read(#[source] io::Error),
    /// The disk cannot be written.
    #[error("cannot write to the SD card: it may be worn out or write-protected")]
    Write(#[source] io::Error),
    /// The disk does not have Bramble's layout.
    #[error("this is not a Bramble card: {0}")]
    NotACard(&'static str),
    /// The disk has no usable `autoboot.txt`.
    #[error("cannot access autoboot.txt on the card's first partition: flash the card again")]
    FindAutoboot(#[source] Fat32Error),
    /// `autoboot.txt` is invalid.
    #[error("autoboot.txt on the card's first partition has unexpected contents")]
    Autoboot,
}

/// A disk with two slots.
pub struct Card {
    medium: Box<dyn Medium>,
    /// The sector of `autoboot.txt`.
    autoboot: u64,
    slots: [Extent; 2],
}

impl std::fmt::Debug for Card {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Card").field("slots", &self.slots).finish_non_exhaustive()
    }
}

/// A partition's offset and length in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) start: u64,
    pub(super) bytes: u64,
}

impl Card {
    /// Opens the boot disk.
    ///
    /// # Errors
    /// If it is unreadable or does not have Bramble's layout.
    pub fn open(disk: &Path) -> Result<Self, CardError> {
        let medium =
            Disk::open(disk).map_err(|error| CardError::Open(disk.display().to_string(), error))?;
        Self::of(Box::new(medium))
    }

    /// Opens the disk on a medium.
    ///
    /// # Errors
    /// If it is unreadable or does not have Bramble's layout.
    pub fn of(mut medium: Box<dyn Medium>) -> Result<Self, CardError> {
        let mut table = [0; 512];
        medium.read(0, &mut table).map_err(CardError::Read)?;
        let sectors = medium.bytes() / SECTOR;
        let [boot, a, b] = partitions(&table, sectors)?;
        let autoboot = find_autoboot(medium.as_mut(), boot).map_err(CardError::FindAutoboot)?;
        Ok(Self { medium, autoboot, slots: [a, b] })
    }

    /// The slot that the firmware normally boots.
    ///
    /// # Errors
    /// If `autoboot.txt` is unreadable or invalid.
    pub fn default_slot(&mut self) -> Result<Slot, CardError> {
        let mut bytes = [0; AUTOBOOT_BYTES];
        self.read(self.autoboot * SECTOR, &mut bytes)?;
        Ok(Autoboot::parse(&bytes).ok_or(CardError::Autoboot)?.default)
    }

    /// Makes a slot the default. Writes nothing if it already is.
    ///
    /// # Errors
    /// If the card cannot be read or written.
    pub fn set_default(&mut self, slot: Slot) -> Result<(), CardError> {
        if matches!(self.default_slot(), Ok(default) if default == slot) {
            return Ok(());
        }
        self.write_sector(self.autoboot, &Autoboot { default: slot }.to_bytes())
    }

    /// Commits the running slot as the default.
    ///
    /// # Errors
    /// If the card cannot be read or written.
    pub fn commit(&mut self, running: Slot) -> Result<(), CardError> {
        // A leftover attempt record would revert the commit at the next boot.
        self.set_attempts(None)?;
        self.set_default(running)
    }

    /// The counted trial that has not ended, if there is one.
    ///
    /// # Errors
    /// If the card cannot be read.
    pub fn attempts(&mut self) -> Result<Option<Attempts>, CardError> {
        Ok(Attempts::parse(&self.read_sector(ATTEMPTS_SECTOR)?))
    }

    /// Writes or clears the record of a counted trial.
    ///
    /// # Errors
    /// If the card cannot be read or written.
    pub fn set_attempts(&mut self, attempts: Option<Attempts>) -> Result<(), CardError> {
        if self.attempts()? == attempts {
            return Ok(());
        }
        let bytes = attempts.map_or_else(Attempts::none, Attempts::to_bytes);
        self.write_sector(ATTEMPTS_SECTOR, &bytes)
    }

    /// The size of a slot in bytes.
    pub fn slot_bytes(&self, slot: Slot) -> u64 {
        self.extent(slot).bytes
    }

    pub(super) fn extent(&self, slot: Slot) -> Extent {
        match slot {
            Slot::A => self.slots[0],
            Slot::B => self.slots[1],
        }
    }

    pub(super) fn medium(&mut self) -> &mut dyn Medium {
        self.medium.as_mut()
    }

    pub(super) fn read_sector(&mut self, sector: u64) -> Result<[u8; 512], CardError> {
        let mut bytes = [0; 512];
        self.read(sector * SECTOR, &mut bytes)?;
        Ok(bytes)
    }

    /// Writes and flushes a sector.
    pub(super) fn write_sector(&mut self, sector: u64, bytes: &[u8; 512]) -> Result<(), CardError> {
        let written = self.medium.write(sector * SECTOR, bytes);
        written.and_then(|()| self.medium.sync()).map_err(CardError::Write)
    }

    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), CardError> {
        self.medium.read(offset, into).map_err(CardError::Read)
    }
}

fn find_autoboot(medium: &mut dyn Medium, boot: Extent) -> Result<u64, Fat32Error> {
    let mut volume = Volume::open(medium, boot.start, boot.bytes)?;
    let entry = volume.find(AUTOBOOT)?;
    volume.only_sector(&entry)
}

/// The validated extents of the boot partition and the two slots.
fn partitions(table: &[u8; 512], sectors: u64) -> Result<[Extent; 3], CardError> {
    let invalid = CardError::NotACard;
    if table[510..] != [0x55, 0xaa] {
        return Err(invalid("it has no partition table"));
    }
    let mut found = [Extent { start: 0, bytes: 0 }; 3];
    // Partitions must follow the records and each other.
    let mut end = ATTEMPTS_SECTOR + 2;
    for (index, partition) in found.iter_mut().enumerate() {
        let entry = &table[TABLE + ENTRY * index..][..ENTRY];
        let number =
            |at: usize| u64::from(u32::from_le_bytes([0, 1, 2, 3].map(|byte| entry[at + byte])));
        let (start, length) = (number(8), number(12));
        if entry[4] != FAT32 {
            return Err(invalid("its first three partitions are not FAT32"));
        }
        if start < end || length == 0 || start + length > sectors {
            return Err(invalid("its partitions overlap or lie past its end"));
        }
        end = start + length;
        *partition = Extent { start: start * SECTOR, bytes: length * SECTOR };
    }
    Ok(found)
}

/// The state of a counted trial at boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialState {
    /// No counted trial is in progress.
    NoTrial,
    /// A counted trial has started. Any reset boots the other slot.
    Trial,
    /// A counted trial ended without a commit, and the old slot is running.
    RolledBack,
    /// This slot has no attempts left, and the other is now the default. The caller must reboot.
    Exhausted,
    /// The state is unknown, for the given reason. The boot continues.
    Unknown(String),
}

/// Consumes an attempt of a counted trial and restores the old default, so that any later reset
/// rolls back. PID 1 calls this as early as it can.
pub fn at_boot(card: &mut Card, running: Slot) -> TrialState {
    let update = |card: &mut Card| {
        let Some(attempts) = card.attempts()? else { return Ok(TrialState::NoTrial) };
        let old = attempts.trial.other();
        if attempts.trial == running && attempts.left > 0 {
            let left = attempts.left - 1;
            card.set_attempts(Some(Attempts { left, ..attempts }))?;
            card.set_default(old)?;
            return Ok(TrialState::Trial);
        }
        card.set_default(old)?;
        card.set_attempts(None)?;
        Ok(if attempts.trial == running { TrialState::Exhausted } else { TrialState::RolledBack })
    };
    update(card).unwrap_or_else(|error: CardError| TrialState::Unknown(chain(&error)))
}
