//! Mounts an existing data partition, and repairs it first if it needs that.

use std::{
    fs::{self, File},
    path::Path,
};

use nix::mount::umount;

use super::{
    DataMounter, OpenError,
    check::{self, Repaired},
    journal::{self, Journal},
    lost_found, mount_data, read_superblock,
    superblock::Superblock,
};
use crate::SystemPaths;

/// The size of a new journal, in MiB. It fits the smallest data partition.
const JOURNAL_SIZE: &str = "size=16";
/// How many entries of a directory the boot reads.
const PROBED_ENTRIES: usize = 64;

impl DataMounter<'_> {
    /// Mounts the partition, after a repair if it has errors, lacks its journal or does not mount.
    pub(super) fn mount(
        &mut self,
        partition: &Path,
        superblock: Option<Superblock>,
    ) -> Result<(), OpenError> {
        let written_before = sectors_written(self.paths, partition);
        let symptom = match superblock {
            None => "damaged superblock".to_owned(),
            Some(found) if found.has_errors => "file system errors".to_owned(),
            Some(found) if !found.has_journal => "no journal".to_owned(),
            Some(_) => match self.try_mount(partition)? {
                Some(symptom) => symptom,
                None => return Ok(()),
            },
        };
        let repaired = match check::repair(&self.paths.checker, partition, self.keep_alive) {
            Ok(repaired) => repaired,
            Err(source) => {
                let is_unchanged = written_before.is_some()
                    && sectors_written(self.paths, partition) == written_before;
                return Err(OpenError::Unrepaired { symptom, is_unchanged, source });
            }
        };
        let journal = self.restore_journal(partition);
        let changes = describe(&repaired, journal.as_deref());
        if let Err(source) = mount_data(partition, &self.paths.data) {
            return Err(OpenError::RefusedAfterRepair { changes, source });
        }
        self.notes.push("repaired".to_owned());
        self.output.warn(format!(
            "the data file system was repaired ({symptom}); {changes}; if it happens again, \
             replace the card"
        ));
        if (repaired.is_forced || repaired.transcript.affects_files())
            && let Err(error) =
                lost_found::record(&lost_found::directory(self.paths), &repaired.transcript)
        {
            self.output.warn(format!("failed to save the record of the repair: {error}"));
        }
        Ok(())
    }

    /// Mounts a file system that is marked as clean. Returns the symptom if it needs a repair.
    fn try_mount(&mut self, partition: &Path) -> Result<Option<String>, OpenError> {
        if let Err(errno) = mount_data(partition, &self.paths.data) {
            if check::is_clean(&self.paths.checker, partition, self.keep_alive) {
                return Err(OpenError::Refused(errno));
            }
            return Ok(Some(format!("mount failed: {errno}")));
        }
        // The kernel notices a damaged directory only when it reads it, and then marks the superblock.
        probe(&self.paths.data, 1);
        probe(&self.paths.data_dir(), 1);
        probe(&self.paths.data_dir().join("volumes"), 3);
        let has_errors = read_superblock(partition).is_some_and(|found| found.has_errors);
        let needs_repair = has_errors && umount(&self.paths.data).is_ok();
        Ok(needs_repair.then(|| "damaged directories".to_owned()))
    }

    /// Adds a journal if there is none, as e2fsck leaves it after some repairs.
    fn restore_journal(&mut self, partition: &Path) -> Option<String> {
        (self.keep_alive)();
        match journal::restore(&self.paths.tuner, partition, &["-J", JOURNAL_SIZE]) {
            Ok(Journal::Present) => None,
            Ok(Journal::Recreated) => Some("its journal was recreated".to_owned()),
            Err(error) => Some(error.to_string()),
        }
    }
}

fn describe(repaired: &Repaired, journal: Option<&str>) -> String {
    let backup = repaired.used_backup.then_some("a backup of its superblock was used");
    let counts = repaired.transcript.to_string();
    Vec::from_iter(backup.into_iter().chain([counts.as_str()]).chain(journal)).join("; ")
}

/// Reads the first entries of a directory and their inodes, down to `depth` levels.
fn probe(directory: &Path, depth: u8) {
    for entry in fs::read_dir(directory).into_iter().flatten().take(PROBED_ENTRIES).flatten() {
        if entry.metadata().is_ok_and(|metadata| metadata.is_dir()) && depth > 1 {
            probe(&entry.path(), depth - 1);
        }
    }
}

/// The kernel's count of the sectors that were written to a partition, after a flush.
fn sectors_written(paths: &SystemPaths, partition: &Path) -> Option<u64> {
    File::open(partition).ok()?.sync_all().ok()?;
    let directory = paths.sources.sys.join("class/block").join(partition.file_name()?);
    fs::read_to_string(directory.join("stat")).ok()?.split_whitespace().nth(6)?.parse().ok()
}
