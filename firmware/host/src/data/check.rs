//! Repairs the data file system with e2fsck.

use std::{
    fs::File,
    io::{self, Read, Seek},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::SystemPaths;

/// How to run e2fsck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Safe repairs, and only if the file system is marked as having errors.
    IfNeeded,
    /// Safe repairs only.
    Preen,
    /// All repairs.
    Full,
    /// All repairs, using the backup superblock in the second block group.
    BackupSuperblock,
}

/// Far longer than a repair of the largest card.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// This and higher exit codes mean uncorrected errors or a failure to run (e2fsck(8)).
const UNCORRECTED: i32 = 4;
/// `EIO` in glibc and musl. The exit code does not distinguish it from corruption.
const IO_ERRORS: [&str; 2] = ["Input/output error", "I/O error"];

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
    /// The repair timed out.
    #[error("the repair took longer than {} minutes", TIMEOUT.as_secs() / 60)]
    Timeout,
}

impl Repair {
    fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::IfNeeded => &["-p"],
            // Force a full check, because replaying the journal was not enough.
            Self::Preen => &["-f", "-p"],
            Self::Full => &["-f", "-y"],
            Self::BackupSuperblock => &["-f", "-y", "-b", "32768", "-B", "4096"],
        }
    }
}

/// Repairs the file system of a partition that is not mounted, and returns the method that worked.
///
/// A forced repair discards what it cannot read. So it does not follow an I/O error, a timeout or
/// a signal, which say nothing about the file system.
pub(super) fn repair(
    program: &Path,
    partition: &Path,
    has_superblock: bool,
    keep_alive: &mut dyn FnMut(),
) -> Result<Repair, CheckError> {
    let forced = if has_superblock { Repair::Full } else { Repair::BackupSuperblock };
    match run(program, partition, Repair::Preen, TIMEOUT, keep_alive) {
        Err(CheckError::Uncorrected(status)) if status.code().is_some() => {
            run(program, partition, forced, TIMEOUT, keep_alive).map(|()| forced)
        }
        outcome => outcome.map(|()| Repair::Preen),
    }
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
    match method {
        Repair::Full => repair(&paths.checker, partition, true, keep_alive).map(drop),
        _ => run(&paths.checker, partition, method, TIMEOUT, keep_alive),
    }
}

fn run(
    program: &Path,
    partition: &Path,
    repair: Repair,
    timeout: Duration,
    keep_alive: &mut dyn FnMut(),
) -> Result<(), CheckError> {
    let to_error = |source| CheckError::Run { program: program.to_owned(), source };
    let output = memfd_create("e2fsck", MemfdFlags::CLOEXEC).map_err(io::Error::from);
    let mut output = File::from(output.map_err(to_error)?);
    // The output of a forced repair has no bound.
    let sink = || match repair {
        Repair::IfNeeded | Repair::Preen => output.try_clone().map(Stdio::from).map_err(to_error),
        Repair::Full | Repair::BackupSuperblock => Ok(Stdio::null()),
    };
    let mut command = Command::new(program);
    command.args(repair.arguments()).arg(partition);
    command.stdin(Stdio::null()).stdout(sink()?).stderr(sink()?);
    let mut child = command.spawn().map_err(to_error)?;
    let status =
        wait(&mut child, timeout, keep_alive).map_err(to_error)?.ok_or(CheckError::Timeout)?;
    if status.code().is_some_and(|code| code < UNCORRECTED) {
        return Ok(());
    }
    let mut bytes = Vec::new();
    output.rewind().and_then(|()| output.read_to_end(&mut bytes)).map_err(to_error)?;
    let text = String::from_utf8_lossy(&bytes);
    let is_disk = IO_ERRORS.iter().any(|message| text.contains(message));
    Err(if is_disk { CheckError::Disk } else { CheckError::Uncorrected(status) })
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

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn only_a_failed_repair_is_an_error() {
        let run = |program: &str| {
            repair(Path::new(program), Path::new("/proc/self/missing"), true, &mut || {})
        };
        assert!(run("/bin/true").is_ok());
        // Exit code 1 means that errors were corrected.
        assert!(run("/bin/false").is_ok());
        assert!(matches!(run("/proc/self/missing/e2fsck"), Err(CheckError::Run { .. })));
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_hung_check_is_killed() {
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, "exec sleep 600").unwrap();
        // Bash accepts the options `-f -p`, and runs the "partition".
        let outcome =
            run(Path::new("/bin/bash"), script.path(), Repair::Preen, POLL_INTERVAL, &mut || {});
        assert!(matches!(outcome, Err(CheckError::Timeout)), "{outcome:?}");
    }
}
