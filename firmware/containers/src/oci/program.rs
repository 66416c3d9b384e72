//! The final setup of a container process before `execve`.

use std::{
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

/// The shell's conventional exit codes for a program that cannot be executed.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;
/// The major device number of pseudoterminal slaves.
const PTY_SLAVE_MAJOR: u64 = 136;

/// Options for running the program.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProgramOptions {
    /// Whether to skip the seccomp filter.
    pub(super) is_unconfined: bool,
    /// Whether to run a minimal init as PID 1.
    pub(super) has_init: bool,
}

/// The program could not be executed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExecuteError {
    /// A string contains a NUL byte.
    #[error("an argument or environment variable contains a NUL byte")]
    ZeroByte(#[from] NulError),
    /// A system call failed.
    #[error("failed to set up the container process: {0}")]
    System(#[from] Errno),
    /// Capabilities could not be dropped.
    #[error("failed to drop capabilities: {0}")]
    Capabilities(#[source] io::Error),
    /// The kernel rejected the seccomp filter.
    #[error("seccomp: {0}")]
    Filter(#[source] io::Error),
}

/// Drops privileges and executes the program. This process has already switched to the container's
/// user, but still has root's capabilities.
pub(super) fn execute(process: &Process, options: ProgramOptions) -> Result<!, ExecuteError> {
    let strings = |list: &[String]| {
        list.iter().map(|text| CString::new(text.as_str())).collect::<Result<Vec<_>, _>>()
    };
    let arguments = strings(arguments(process))?;
    let environment = strings(process.env().as_deref().unwrap_or_default())?;
    let program = find(process).unwrap_or_default();
    let program = CString::new(program.as_os_str().as_bytes())?;
    let capabilities = capabilities(process);
    let filter = match options.is_unconfined {
        true => Vec::new(),
        false => seccomp::program(capabilities.bits()),
    };
    let user = process.user().uid();
    chown_streams(Uid::from_raw(user));
    if let Some(size) = process.console_size() {
        resize(size);
    }
    reset_signals();
    // Without the supervisor, nothing would record the container's log or exit code, or stop it.
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    if !filter.is_empty() {
        seccomp::apply(&filter).map_err(ExecuteError::Filter)?;
    }
    // A non-root user loses all capabilities, as the kernel would enforce on `execve`.
    rights::keep(if user == 0 { capabilities } else { CapabilitySet::empty() })
        .map_err(ExecuteError::Capabilities)?;
    if options.has_init {
        init::split()?;
    }
    let Err(error) = execve(&program, &arguments, &environment);
    let mut stderr = io::stderr();
    drop(writeln!(stderr, "exec {}: {}", program.to_string_lossy(), error.desc()));
    let code = if error == Errno::ENOENT { NOT_FOUND } else { NOT_EXECUTABLE };
    // SAFETY: exits the clone without running the parent's exit handlers.
    unsafe { libc::_exit(code) }
}

/// Checks that the program exists and is executable.
///
/// # Errors
/// With Docker's message.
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
    let directories =
        path.split(':').map(|directory| if directory.is_empty() { "." } else { directory });
    let found: Vec<PathBuf> = directories
        .map(|directory| Path::new(directory).join(program))
        .filter(|candidate| candidate.is_file())
        .collect();
    let is_executable = |candidate: &&PathBuf| access(*candidate, AccessFlags::X_OK).is_ok();
    found.iter().find(is_executable).or_else(|| found.first()).cloned()
}

/// Gives the user ownership of pipes and terminals so that programs can open `/dev/stdout`, which
/// many images log to. Other files are left alone, since `/dev/null` is the host's.
fn chown_streams(user: Uid) {
    let (input, output, error) = (io::stdin(), io::stdout(), io::stderr());
    for stream in [input.as_fd(), output.as_fd(), error.as_fd()] {
        if is_pipe_or_terminal(stream) {
            // A failure only breaks those paths.
            let _ = fchown(stream, Some(user), None);
        }
    }
}

fn is_pipe_or_terminal(stream: BorrowedFd<'_>) -> bool {
    fstat(stream).is_ok_and(|metadata| {
        match SFlag::from_bits_truncate(metadata.st_mode) & SFlag::S_IFMT {
            SFlag::S_IFIFO => true,
            SFlag::S_IFCHR => major(metadata.st_rdev) == PTY_SLAVE_MAJOR,
            _ => false,
        }
    })
}

/// Restores the default handling of the signals that Rust and the supervisor ignore or block.
fn reset_signals() {
    for number in 1..=libc::SIGRTMAX() {
        // SAFETY: the default action needs no handler.
        unsafe { libc::signal(number, libc::SIG_DFL) };
    }
    let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
}

/// Sets the terminal size before the program can query it. Best effort.
fn resize(size: ConsoleSize) {
    let [rows, columns] = [size.height(), size.width()].map(|it| u16::try_from(it).unwrap_or(0));
    let _ = TerminalSize { rows, columns }.apply(std::io::stdin().as_fd());
}
