//! Reads secrets without exposing them on the command line.

use std::{
    fs,
    io::{self, BufRead, IsTerminal, Write},
    os::fd::AsFd,
};

use anyhow::{Context, Result, bail};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

/// Maximum size of a secret file.
const SECRET_MAX: usize = 4_096;

/// The secret that an argument names: `@FILE`, `-`, or the secret itself.
pub(super) fn read(argument: &str, value: &str) -> Result<String> {
    match value.strip_prefix('@') {
        Some(file) => read_file(argument, file),
        None if value == "-" => read_file(argument, value),
        None => Ok(value.to_owned()),
    }
}

/// The first line of a file; `-` is the next line of standard input.
pub(super) fn read_file(argument: &str, file: &str) -> Result<String> {
    let text = if file == "-" {
        let mut line = String::new();
        io::stdin()
            .lock()
            .read_line(&mut line)
            .with_context(|| format!("{argument}: cannot read standard input"))?;
        line
    } else {
        fs::read_to_string(file).with_context(|| format!("{argument}: cannot read {file}"))?
    };
    let secret = text.lines().next().unwrap_or_default().trim_end_matches('\r');
    if secret.is_empty() || secret.len() > SECRET_MAX {
        bail!("{argument}: expected one line with the secret");
    }
    Ok(secret.to_owned())
}

/// Prompts with terminal echo disabled.
pub(super) fn prompt(question: &str) -> Result<String> {
    eprint!("{question}");
    io::stderr().flush()?;
    let input = io::stdin();
    let original = tcgetattr(input.as_fd()).context("failed to disable terminal echo")?;
    let mut hidden = original.clone();
    hidden.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(input.as_fd(), SetArg::TCSAFLUSH, &hidden)
        .context("failed to disable terminal echo")?;
    let mut line = String::new();
    let read = input.lock().read_line(&mut line);
    tcsetattr(input.as_fd(), SetArg::TCSAFLUSH, &original)
        .context("failed to restore terminal echo: run `reset`")?;
    eprintln!();
    read.context("failed to read from the terminal")?;
    match line.trim_end_matches(['\r', '\n']) {
        "" => bail!("nothing was entered"),
        secret => Ok(secret.to_owned()),
    }
}

/// Whether prompting is possible.
pub(super) fn is_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}
