//! The standard streams of PID 1, and the kernel's console log level.

use std::{
    fs::{self, OpenOptions},
    io,
};

use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout, setsid};

use crate::{SystemPaths, phase_output::PhaseOutput};

/// Kernel messages from errors upwards reach the console; the others stay in the kernel's log.
const CONSOLE_LEVEL: &str = "4";

/// Makes the console the standard input and output.
pub(super) fn attach(paths: &SystemPaths, output: &mut PhaseOutput) {
    // This fails only if PID 1 is already a session leader.
    let _ = setsid();
    let path = paths.dev.join("console");
    let console = OpenOptions::new().read(true).write(true).open(&path);
    let result = console.and_then(|console| {
        dup2_stdin(&console)?;
        dup2_stdout(&console)?;
        dup2_stderr(&console).map_err(io::Error::from)
    });
    if let Err(error) = result {
        output.warn(format!("cannot use the console {}: {error}", path.display()));
    }
    if let Err(error) = fs::write(paths.sources.proc.join("sys/kernel/printk"), CONSOLE_LEVEL) {
        output.warn(format!("failed to lower the kernel's console log level: {error}"));
    }
}
