//! Changes the boot settings through a trial boot, so that bad ones cannot disable the board.
//!
//! The running slot is copied to the other one, which gets the new settings and boots once. A
//! record before the first partition counts the attempts. It is not on the data partition, because
//! a record that could be lost would allow a reboot loop.

use std::io;

use super::{
    attempts::ATTEMPTS_SECTOR,
    boot_settings::{BootSettings, SettingsError},
    card::{Card, CardError},
};
use crate::slot::Slot;

const RECORD_SECTOR: u64 = ATTEMPTS_SECTOR - 1;
const MAGIC: &[u8; 8] = b"BRMSET1\n";
/// A power cut also fails a trial, so the same settings get more than one.
const ATTEMPTS_MAX: u8 = 3;
/// The chunk size for copying a slot.
const CHUNK: usize = 1 << 20;

/// How the running slot relates to the requested settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingsState {
    /// The running slot has the requested settings.
    Applied,
    /// They need a trial: call [`begin_settings_trial`].
    Changed,
    /// This boot is their trial: call [`commit_settings`], or reboot to roll back.
    OnTrial,
    /// The other slot is the fallback of an OS update that is on trial.
    Postponed,
    /// Their last trial failed.
    Failed {
        /// Whether the next boot tries them again.
        will_retry: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    checksum: u32,
    attempts: u8,
    /// The slot of a trial whose outcome no boot has seen yet.
    pending: Option<Slot>,
}

/// Compares the settings of the running slot, `applied`, with `desired`, and records the outcome of
/// the last trial. Call it once per boot.
pub fn check_settings(
    card: &mut Card,
    running: Slot,
    applied: &BootSettings,
    desired: &BootSettings,
) -> Result<SettingsState, CardError> {
    let record = Record::read(card)?;
    let is_default = card.default_slot()? == running;
    if !is_default && record.is_some_and(|record| record.pending == Some(running)) {
        return Ok(SettingsState::OnTrial);
    }
    let record =
        record.filter(|record| applied != desired && record.checksum == desired.checksum());
    Record::store(card, record.map(|record| Record { pending: None, ..record }))?;
    Ok(match record {
        _ if applied == desired => SettingsState::Applied,
        _ if !is_default => SettingsState::Postponed,
        Some(record) if record.pending.is_some() || record.attempts >= ATTEMPTS_MAX => {
            SettingsState::Failed { will_retry: record.attempts < ATTEMPTS_MAX }
        }
        _ => SettingsState::Changed,
    })
}

/// Overwrites the other slot with a copy of `running` that has the `desired` settings. The caller
/// then arms the trial boot. `progress` is called for each copied chunk.
pub fn begin_settings_trial(
    card: &mut Card,
    running: Slot,
    desired: &BootSettings,
    progress: &mut dyn FnMut(),
) -> Result<(), SettingsError> {
    let trial = running.other();
    let mut prepare = || {
        let attempts = Record::read(card)?.map_or(0, |record| record.attempts).saturating_add(1);
        let record = Record { checksum: desired.checksum(), attempts, pending: Some(trial) };
        Record::store(card, Some(record))?;
        copy(card, running, progress).map_err(CardError::Write)
    };
    prepare().map_err(|error| SettingsError::Write(trial, io::Error::other(error)))?;
    desired.write(card, trial)
}

/// Overwrites the other slot with a copy of `running` that has the same settings.
pub fn duplicate_slot(card: &mut Card, running: Slot) -> Result<(), SettingsError> {
    let settings = BootSettings::of_slot(card, running)?;
    copy(card, running, &mut || {})
        .map_err(|error| SettingsError::Write(running.other(), error))?;
    settings.write(card, running.other())
}

/// Makes the slot of a settings trial the default.
pub fn commit_settings(card: &mut Card, running: Slot) -> Result<(), CardError> {
    card.commit(running)?;
    Record::store(card, None)
}

/// Copies a slot to the other one. Writes and verifies only the chunks that differ.
fn copy(card: &mut Card, from: Slot, progress: &mut dyn FnMut()) -> io::Result<()> {
    let (source, target) = (card.extent(from), card.extent(from.other()));
    if source.bytes != target.bytes {
        return Err(io::Error::other("the two slots differ in size"));
    }
    let medium = card.medium();
    let (mut desired, mut found) = (vec![0; CHUNK], vec![0; CHUNK]);
    for offset in (0..source.bytes).step_by(CHUNK) {
        let length = usize::try_from(source.bytes - offset).map_or(CHUNK, |left| left.min(CHUNK));
        let (desired, found) = (&mut desired[..length], &mut found[..length]);
        medium.read(source.start + offset, desired)?;
        medium.read(target.start + offset, found)?;
        if desired != found {
            medium.write(target.start + offset, desired)?;
            medium.sync()?;
            medium.read(target.start + offset, found)?;
            if desired != found {
                return Err(io::Error::other("read-back verification failed"));
            }
        }
        progress();
    }
    Ok(())
}

impl Record {
    fn read(card: &mut Card) -> Result<Option<Self>, CardError> {
        let sector = card.read_sector(RECORD_SECTOR)?;
        let Some(&[a, b, c, d, attempts, slot, ..]) = sector.strip_prefix(MAGIC) else {
            return Ok(None);
        };
        let (checksum, pending) =
            (u32::from_le_bytes([a, b, c, d]), Slot::of_partition(slot.into()));
        Ok(Some(Self { checksum, attempts, pending }))
    }

    /// Writes or clears the record, unless the card already has this value.
    fn store(card: &mut Card, record: Option<Self>) -> Result<(), CardError> {
        if Self::read(card)? == record {
            return Ok(());
        }
        let mut sector = [0; 512];
        if let Some(record) = record {
            sector[..8].copy_from_slice(MAGIC);
            sector[8..12].copy_from_slice(&record.checksum.to_le_bytes());
            sector[12] = record.attempts;
            sector[13] = record.pending.map_or(0, Slot::partition);
        }
        card.write_sector(RECORD_SECTOR, &sector)
    }
}
