//! The standard streams of PID 1, and the kernel's console log level.

use std::{
    fs::{self, OpenOptions},
    io,
};

use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout, setsid};

use crate::{Places, findings::Findings};

/// Kernel messages from errors upwards reach the console; the others stay in the kernel's log.
const CONSOLE_LEVEL: &str = "4";

/// Makes the console the standard input and output.
pub(super) fn take(places: &Places, findings: &mut Findings) {
    // This fails only if PID 1 is already a session leader.
    let _ = setsid();
    let path = places.dev.join("console");
    let console = OpenOptions::new().read(true).write(true).open(&path);
    let taken = console.and_then(|console| {
        dup2_stdin(&console)?;
        dup2_stdout(&console)?;
        dup2_stderr(&console).map_err(io::Error::from)
    });
    if let Err(error) = taken {
        findings.problem(format!("cannot use the console {}: {error}", path.display()));
    }
    if let Err(error) = fs::write(places.sources.proc.join("sys/kernel/printk"), CONSOLE_LEVEL) {
        findings.problem(format!("failed to lower the kernel's console log level: {error}"));
    }
}
