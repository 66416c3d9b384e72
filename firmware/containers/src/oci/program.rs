//! The last steps in a container's process before its program takes over.

use std::{
    convert::Infallible,
    ffi::{CString, NulError},
    io::{self, Write},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    libc,
    sys::{
        prctl,
        signal::{SigSet, SigmaskHow, Signal, sigprocmask},
        stat::{SFlag, fstat, major},
    },
    unistd::{AccessFlags, Uid, access, execve, fchown},
};
use oci_spec::runtime::{Box as ConsoleSize, Process};
use rustix::thread::CapabilitySet;

use super::{init, rights};
use crate::{TerminalSize, seccomp};

/// Exit codes of a program that cannot be executed, as shells have them.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;
/// The first device number of a terminal's own side.
const TERMINALS: u64 = 136;

/// What stands around the program.
#[derive(Debug, Clone, Copy)]
pub(super) struct Guards {
    /// No filter of system calls.
    pub(super) is_unconfined: bool,
    /// A tiny init as the first process.
    pub(super) has_init: bool,
}

/// The program does not run.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExecuteError {
    /// It cannot be passed to a program.
    #[error("an argument or environment variable contains a NUL byte")]
    ZeroByte(#[from] NulError),
    /// The kernel refused something.
    #[error("failed to set up the container process: {0}")]
    System(#[from] Errno),
    /// Capabilities could not be dropped.
    #[error("failed to drop capabilities: {0}")]
    Capabilities(#[source] io::Error),
    /// The kernel refused the filter of system calls.
    #[error("seccomp: {0}")]
    Filter(#[source] io::Error),
}

/// Gives up what the container does not have, then executes its program. This process is its user already,
/// and still has more rights than he has.
pub(super) fn execute(process: &Process, guards: Guards) -> Result<Infallible, ExecuteError> {
    let strings = |list: &[String]| {
        list.iter().map(|text| CString::new(text.as_str())).collect::<Result<Vec<_>, _>>()
    };
    let arguments = strings(arguments(process))?;
    let environment = strings(process.env().as_deref().unwrap_or_default())?;
    let program = find(process).unwrap_or_default();
    let program = CString::new(program.as_os_str().as_bytes())?;
    let capabilities = capabilities(process);
    let filter = match guards.is_unconfined {
        true => Vec::new(),
        false => seccomp::program(capabilities.bits()),
    };
    let user = process.user().uid();
    own_streams(Uid::from_raw(user));
    if let Some(size) = process.console_size() {
        resize(size);
    }
    reset_signals();
    // A container without its keeper has no log, no exit code and nobody to stop it.
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    if !filter.is_empty() {
        seccomp::apply(&filter).map_err(ExecuteError::Filter)?;
    }
    // As the kernel does when such a user executes a program.
    rights::keep(if user == 0 { capabilities } else { CapabilitySet::empty() })
        .map_err(ExecuteError::Capabilities)?;
    if guards.has_init {
        init::split()?;
    }
    let Err(error) = execve(&program, &arguments, &environment);
    let mut stderr = io::stderr();
    drop(writeln!(stderr, "exec {}: {}", program.to_string_lossy(), error.desc()));
    let code = if error == Errno::ENOENT { NOT_FOUND } else { NOT_EXECUTABLE };
    // SAFETY: ends this clone without running what its parent registered for an orderly exit.
    unsafe { libc::_exit(code) }
}

/// Whether there is such a program.
///
/// # Errors
/// In Docker's words.
pub(super) fn check(process: &Process) -> Result<(), String> {
    let program = arguments(process).first().cloned().unwrap_or_default();
    let fail = |reason: &str| Err(format!("exec: \"{program}\": {reason}"));
    let Some(path) = find(process) else {
        return match program.contains('/') {
            true => fail("no such file or directory"),
            false => fail("executable file not found in $PATH"),
        };
    };
    if path.is_dir() {
        return fail("is a directory");
    }
    match access(&path, AccessFlags::X_OK) {
        Ok(()) => Ok(()),
        Err(error) => fail(&error.desc().to_lowercase()),
    }
}

/// The bounding set of a process.
pub(super) fn capabilities(process: &Process) -> CapabilitySet {
    let bounding = process.capabilities().as_ref().and_then(|sets| sets.bounding().as_ref());
    let names = bounding.into_iter().flatten().map(ToString::to_string);
    names.filter_map(|name| CapabilitySet::from_name(&name)).collect()
}

fn arguments(process: &Process) -> &[String] {
    process.args().as_deref().unwrap_or_default()
}

/// The program's path: as given if it has a slash, else the first in the container's `PATH`.
fn find(process: &Process) -> Option<PathBuf> {
    let program = Path::new(arguments(process).first()?);
    if program.as_os_str().as_bytes().contains(&b'/') {
        return program.exists().then(|| program.to_owned());
    }
    let environment = process.env().as_deref().unwrap_or_default();
    let path = environment.iter().find_map(|entry| entry.strip_prefix("PATH="))?;
    let folders = path.split(':').map(|folder| if folder.is_empty() { "." } else { folder });
    let found: Vec<PathBuf> = folders
        .map(|folder| Path::new(folder).join(program))
        .filter(|candidate| candidate.is_file())
        .collect();
    let is_executable = |candidate: &&PathBuf| access(*candidate, AccessFlags::X_OK).is_ok();
    found.iter().find(is_executable).or_else(|| found.first()).cloned()
}

/// Pipes and terminals are the user's, so that his programs can open them by name (`/dev/stdout`), as many
/// images have their logs do. All else is left alone: `/dev/null` is the board's.
fn own_streams(user: Uid) {
    let (input, output, error) = (io::stdin(), io::stdout(), io::stderr());
    for stream in [input.as_fd(), output.as_fd(), error.as_fd()] {
        if is_of_the_process(stream) {
            // Without that it works as well, but for those names.
            let _ = fchown(stream, Some(user), None);
        }
    }
}

fn is_of_the_process(stream: BorrowedFd<'_>) -> bool {
    fstat(stream).is_ok_and(|about| {
        match SFlag::from_bits_truncate(about.st_mode) & SFlag::S_IFMT {
            SFlag::S_IFIFO => true,
            SFlag::S_IFCHR => major(about.st_rdev) == TERMINALS,
            _ => false,
        }
    })
}

/// What Rust and the keeper ignore or block, a program expects as it is by default.
fn reset_signals() {
    for number in 1..=libc::SIGRTMAX() {
        // SAFETY: the default action needs no handler.
        unsafe { libc::signal(number, libc::SIG_DFL) };
    }
    let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
}

/// Before the program looks. It works as well without.
fn resize(size: ConsoleSize) {
    let [rows, columns] = [size.height(), size.width()].map(|it| u16::try_from(it).unwrap_or(0));
    let _ = TerminalSize { rows, columns }.apply(std::io::stdin().as_fd());
}
