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

use crate::Places;

/// How to run e2fsck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Safe repairs, and only if the file system is marked as having errors.
    IfNeeded,
    /// Safe repairs only.
    Preen,
    /// All repairs.
    Whole,
    /// All repairs, using the backup superblock in the second block group.
    FromCopy,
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
    TooLong,
}

impl Repair {
    fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::IfNeeded => &["-p"],
            // Force a full check, because replaying the journal was not enough.
            Self::Preen => &["-f", "-p"],
            Self::Whole => &["-f", "-y"],
            Self::FromCopy => &["-f", "-y", "-b", "32768", "-B", "4096"],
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
    pulse: &mut dyn FnMut(),
) -> Result<Repair, CheckError> {
    let forced = if has_superblock { Repair::Whole } else { Repair::FromCopy };
    match run(program, partition, Repair::Preen, TIMEOUT, pulse) {
        Err(CheckError::Uncorrected(status)) if status.code().is_some() => {
            run(program, partition, forced, TIMEOUT, pulse).map(|()| forced)
        }
        outcome => outcome.map(|()| Repair::Preen),
    }
}

/// Checks an ext4 file system that is not mounted, and calls `pulse` meanwhile.
///
/// # Errors
/// If errors remain.
pub fn check(
    places: &Places,
    partition: &Path,
    method: Repair,
    pulse: &mut dyn FnMut(),
) -> Result<(), CheckError> {
    match method {
        Repair::Whole => repair(&places.checker, partition, true, pulse).map(drop),
        _ => run(&places.checker, partition, method, TIMEOUT, pulse),
    }
}

fn run(
    program: &Path,
    partition: &Path,
    repair: Repair,
    timeout: Duration,
    pulse: &mut dyn FnMut(),
) -> Result<(), CheckError> {
    let failed = |source| CheckError::Run { program: program.to_owned(), source };
    let output = memfd_create("e2fsck", MemfdFlags::CLOEXEC).map_err(io::Error::from);
    let mut output = File::from(output.map_err(failed)?);
    // The output of a forced repair has no bound.
    let sink = || match repair {
        Repair::IfNeeded | Repair::Preen => output.try_clone().map(Stdio::from).map_err(failed),
        Repair::Whole | Repair::FromCopy => Ok(Stdio::null()),
    };
    let mut command = Command::new(program);
    command.args(repair.arguments()).arg(partition);
    command.stdin(Stdio::null()).stdout(sink()?).stderr(sink()?);
    let mut child = command.spawn().map_err(failed)?;
    let status = wait(&mut child, timeout, pulse).map_err(failed)?.ok_or(CheckError::TooLong)?;
    if status.code().is_some_and(|code| code < UNCORRECTED) {
        return Ok(());
    }
    let mut bytes = Vec::new();
    output.rewind().and_then(|()| output.read_to_end(&mut bytes)).map_err(failed)?;
    let text = String::from_utf8_lossy(&bytes);
    let is_disk = IO_ERRORS.iter().any(|message| text.contains(message));
    Err(if is_disk { CheckError::Disk } else { CheckError::Uncorrected(status) })
}

fn wait(
    child: &mut Child,
    timeout: Duration,
    pulse: &mut dyn FnMut(),
) -> io::Result<Option<ExitStatus>> {
    let began = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if began.elapsed() > timeout {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        pulse();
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
        assert!(matches!(outcome, Err(CheckError::TooLong)), "{outcome:?}");
    }
}
