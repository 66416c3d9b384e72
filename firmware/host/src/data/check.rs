//! Repairs the data file system with e2fsck.

use std::{
    fs::File,
    io::{self, BufReader, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use super::{
    descriptors::{self, Origin},
    journal,
    transcript::Transcript,
};
use crate::SystemPaths;

/// How to run e2fsck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Safe repairs, and only if the file system is marked as having errors.
    IfNeeded,
    /// Safe repairs only.
    Preen,
    /// All repairs. A missing journal is added.
    Full,
}

/// Forces a full check, because replaying the journal was not enough.
const PREEN: &[&str] = &["-f", "-p"];
/// Far longer than a repair of [`BYTES_PER_TIMEOUT`].
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
const BYTES_PER_TIMEOUT: u64 = 512 << 30;
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// This and higher exit codes mean uncorrected errors or a failure to run (e2fsck(8)).
const UNCORRECTED: i32 = 4;

/// The file system could not be repaired.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The program could not be run.
    #[error("failed to run {}", program.display())]
    Run {
        /// Its path.
        program: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Errors remain.
    #[error("e2fsck failed ({0})")]
    Uncorrected(ExitStatus),
    /// The fault is in the disk or its connection.
    #[error("the disk reports I/O errors")]
    Disk,
    /// A repair would have to guess where the files are.
    #[error("no copy of the superblock and the group descriptors is intact")]
    NoIntactCopy,
    /// Only a full repair can restore the metadata from a backup.
    #[error("the superblock or the group descriptors are damaged")]
    NeedsBackup,
    /// The repair succeeded, but the file system has no journal.
    #[error(transparent)]
    NoJournal(#[from] journal::NoJournal),
    /// The repair timed out.
    #[error("the repair took longer than {} minutes", .0.as_secs() / 60)]
    Timeout(Duration),
}

/// A successful repair.
#[derive(Debug, Default)]
pub(super) struct Repaired {
    /// Whether it needed more than the safe repairs.
    pub(super) is_forced: bool,
    pub(super) used_backup: bool,
    pub(super) transcript: Transcript,
}

/// Runs e2fsck on one partition.
struct Checker<'a> {
    program: &'a Path,
    partition: &'a Path,
    timeout: Duration,
    keep_alive: &'a mut dyn FnMut(),
}

/// Repairs the file system of a partition that is not mounted.
///
/// A forced repair discards what it cannot read. So it does not follow an I/O error, a timeout or
/// a signal, which say nothing about the file system.
pub(super) fn repair(
    program: &Path,
    partition: &Path,
    keep_alive: &mut dyn FnMut(),
) -> Result<Repaired, CheckError> {
    let start = origin(partition)?;
    let mut checker = Checker::new(program, partition, keep_alive);
    let used_backup = start != Origin::Primary;
    let mut repaired = Repaired { is_forced: used_backup, used_backup, ..Repaired::default() };
    let first_run = match start {
        Origin::Primary => checker.run(PREEN, &mut repaired.transcript),
        Origin::Backup { block, block_bytes } => {
            let arguments = ["-f", "-y", "-b", &block.to_string(), "-B", &block_bytes.to_string()];
            checker.run(&arguments, &mut repaired.transcript)
        }
    };
    match first_run {
        // The kernel writes the backups while the file system is mounted. With such a backup, e2fsck
        // replays the journal, restores the primary copy and gives up.
        Err(CheckError::Uncorrected(status))
            if status.code().is_some() && origin(partition)? == Origin::Primary =>
        {
            checker.run(&["-f", "-y"], &mut repaired.transcript)?;
            repaired.is_forced = true;
        }
        outcome => outcome?,
    }
    journal::release_orphan_inode(partition).map_err(|_| CheckError::Disk)?;
    Ok(repaired)
}

/// Whether a check that changes nothing finds no errors.
pub(super) fn is_clean(program: &Path, partition: &Path, keep_alive: &mut dyn FnMut()) -> bool {
    let mut checker = Checker::new(program, partition, keep_alive);
    let mut transcript = Transcript::default();
    // e2fsck reports some faults, such as a damaged journal, without a failure.
    matches!(origin(partition), Ok(Origin::Primary))
        && checker.run(&["-f", "-n"], &mut transcript).is_ok()
        && !transcript.text.contains("? no")
}

/// Checks an ext4 file system that is not mounted, and calls `keep_alive` meanwhile.
///
/// # Errors
/// If errors remain.
pub fn check(
    paths: &SystemPaths,
    partition: &Path,
    method: Repair,
    keep_alive: &mut dyn FnMut(),
) -> Result<(), CheckError> {
    let arguments = match method {
        Repair::Full => {
            repair(&paths.checker, partition, keep_alive)?;
            journal::restore(&paths.tuner, partition, &["-j"])?;
            return Ok(());
        }
        Repair::Preen => PREEN,
        Repair::IfNeeded => &["-p"],
    };
    if origin(partition)? != Origin::Primary {
        return Err(CheckError::NeedsBackup);
    }
    let mut checker = Checker::new(&paths.checker, partition, keep_alive);
    checker.run(arguments, &mut Transcript::default())?;
    journal::release_orphan_inode(partition).map_err(|_| CheckError::Disk)
}

fn origin(partition: &Path) -> Result<Origin, CheckError> {
    let chosen = File::open(partition).and_then(|device| descriptors::choose(&device));
    chosen.map_err(|_| CheckError::Disk)?.ok_or(CheckError::NoIntactCopy)
}

/// A killed repair starts again from the beginning, so a large disk needs a longer timeout.
fn timeout_for(partition: &Path) -> Duration {
    // e2fsck reports a partition that cannot be opened.
    let bytes = File::open(partition).and_then(|mut device| device.seek(SeekFrom::End(0)));
    let periods = bytes.unwrap_or(0).div_ceil(BYTES_PER_TIMEOUT).max(1);
    TIMEOUT.saturating_mul(u32::try_from(periods).unwrap_or(u32::MAX))
}

impl<'a> Checker<'a> {
    fn new(program: &'a Path, partition: &'a Path, keep_alive: &'a mut dyn FnMut()) -> Self {
        Self { program, partition, timeout: timeout_for(partition), keep_alive }
    }

    fn run(&mut self, arguments: &[&str], transcript: &mut Transcript) -> Result<(), CheckError> {
        let to_error = |source| CheckError::Run { program: self.program.to_owned(), source };
        let (output, input) = io::pipe().map_err(to_error)?;
        // The command is dropped at once, so that the output ends when the child exits.
        let mut child = Command::new(self.program)
            .args(arguments)
            .arg(self.partition)
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(input.try_clone().map_err(to_error)?)
            .stderr(input)
            .spawn()
            .map_err(to_error)?;
        let waited = thread::scope(|scope| {
            scope.spawn(|| transcript.read(BufReader::new(output)));
            wait(&mut child, self.timeout, self.keep_alive)
        });
        let status = waited.map_err(to_error)?.ok_or(CheckError::Timeout(self.timeout))?;
        match status.code() {
            Some(code) if code < UNCORRECTED => Ok(()),
            _ if transcript.has_io_errors => Err(CheckError::Disk),
            _ => Err(CheckError::Uncorrected(status)),
        }
    }
}

fn wait(
    child: &mut Child,
    timeout: Duration,
    keep_alive: &mut dyn FnMut(),
) -> io::Result<Option<ExitStatus>> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if started.elapsed() > timeout {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        keep_alive();
        thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(program: &str, partition: &Path, timeout: Duration) -> Result<(), CheckError> {
        let program = Path::new(program);
        Checker { program, partition, timeout, keep_alive: &mut || {} }
            .run(PREEN, &mut Transcript::default())
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn only_a_failed_repair_is_an_error() {
        let run = |program: &str| run(program, Path::new("/proc/self/missing"), TIMEOUT);
        assert!(run("/bin/true").is_ok());
        // Exit code 1 means that errors were corrected.
        assert!(run("/bin/false").is_ok());
        assert!(matches!(run("/proc/self/missing/e2fsck"), Err(CheckError::Run { .. })));
    }

    #[test]
    fn a_large_disk_gets_more_time_than_a_card() {
        let minutes = |bytes: u64| {
            let partition = tempfile::NamedTempFile::new().unwrap();
            partition.as_file().set_len(bytes).unwrap();
            Checker::new(Path::new("e2fsck"), partition.path(), &mut || {}).timeout.as_secs() / 60
        };
        assert_eq!(minutes(0), 30);
        assert_eq!(minutes(512_000_000_000), 30);
        assert_eq!(minutes(2_000_000_000_000), 120);
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_hung_check_is_killed() {
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, "exec sleep 600").unwrap();
        // Bash accepts the options `-f -p`, and runs the "partition".
        let outcome = run("/bin/bash", script.path(), POLL_INTERVAL);
        assert!(matches!(outcome, Err(CheckError::Timeout(POLL_INTERVAL))), "{outcome:?}");
    }
}
