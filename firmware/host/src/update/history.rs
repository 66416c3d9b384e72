//! The update history, in the data directory.
//!
//! It does not affect which slot boots. It serves status reports and downgrade protection.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use semver::Version;
use serde::{Deserialize, Serialize};

use super::install::Installed;
use crate::slot::Slot;

/// The history's file in the data directory.
const NAME: &str = "os.json";
/// The maximum file size.
const BYTES_MAX: u64 = 64 << 10;

/// The history could not be saved.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The file cannot be written.
    #[error("cannot write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
    /// The history cannot be serialized.
    #[error("failed to encode the update history")]
    Encode(#[source] serde_json::Error),
}

/// A node's update history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateHistory {
    /// The highest counter of a committed update.
    pub counter: u64,
    /// The verified update in the inactive slot.
    pub staged: Option<Staged>,
    /// The requested trial boot.
    pub trial: Option<Trial>,
    /// The last failed update.
    pub failure: Option<Failure>,
}

/// An update that is ready for a trial boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// Its version.
    pub version: Version,
    /// Its counter.
    pub counter: u64,
    /// Its slot.
    pub slot: Slot,
}

/// A trial boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The update on trial.
    pub staged: Staged,
    /// When the reboot was requested, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The number of daemon starts during the trial.
    pub starts: u32,
}

/// An update that was rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Its version.
    pub version: Version,
    /// A user-facing explanation.
    pub reason: String,
    /// When the failure was detected, in milliseconds since the Unix epoch.
    pub at: u64,
}

impl UpdateHistory {
    /// Reads the history. A missing or unreadable one is empty.
    pub fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(NAME);
        let is_bounded = fs::metadata(&path).is_ok_and(|data| data.len() <= BYTES_MAX);
        let bytes = if is_bounded { fs::read(&path).unwrap_or_default() } else { Vec::new() };
        serde_json::from_slice(&bytes).unwrap_or_else(|_| {
            if path.exists() {
                let consequence = "the OS update history is lost; the next update replaces it";
                bramble_durable::corruption::report(&path, consequence);
            }
            Self::default()
        })
    }

    /// Saves the history atomically.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, data_dir: &Path) -> Result<(), HistoryError> {
        let path = data_dir.join(NAME);
        let bytes = serde_json::to_vec(self).map_err(HistoryError::Encode)?;
        bramble_durable::write(&path, &bytes)
            .map_err(|error| HistoryError::Write(path.clone(), error))
    }

    /// Clears the staged update, because its slot is about to be overwritten.
    pub fn begin_install(&mut self) {
        self.staged = None;
    }

    /// Records a staged update.
    pub fn installed(&mut self, installed: &Installed) {
        self.staged = Some(Staged {
            version: installed.header.version.clone(),
            counter: installed.header.counter,
            slot: installed.slot,
        });
    }

    /// Records a trial boot of the staged update; `None` if there is none.
    pub fn begin_trial(&mut self, now: u64) -> Option<Staged> {
        let staged = self.staged.clone()?;
        self.trial = Some(Trial { staged: staged.clone(), at: now, starts: 0 });
        self.failure = None;
        Some(staged)
    }

    /// Records a daemon start: counts it during a trial, and detects a rollback. Returns whether
    /// the history changed.
    pub fn started(&mut self, running: Slot, is_default: bool, now: u64) -> bool {
        let Some(trial) = &mut self.trial else { return false };
        if trial.staged.slot != running {
            let reason = format!(
                "the trial boot of slot {} fell back to slot {running}: the new OS was reset or \
                 did not start its daemon",
                trial.staged.slot
            );
            self.fail(reason, now);
        } else if is_default {
            // The slot was committed, but power failed before the history was saved.
            self.mark_committed();
        } else {
            trial.starts = trial.starts.saturating_add(1);
        }
        true
    }

    /// Records that the trial was committed.
    pub fn mark_committed(&mut self) {
        if let Some(trial) = self.trial.take() {
            self.counter = self.counter.max(trial.staged.counter);
            self.staged = None;
            self.failure = None;
        }
    }

    /// Records that the trial failed.
    pub fn fail(&mut self, reason: String, now: u64) {
        if let Some(trial) = self.trial.take() {
            self.failure = Some(Failure { version: trial.staged.version, reason, at: now });
            self.staged = None;
        }
    }
}

#[cfg(test)]
mod tests;
