//! Confirmation prompts for destructive commands.

use std::io::{self, IsTerminal, Write};

use anyhow::{Context, Result, bail};

/// Prompts for confirmation. Without a terminal, fails and suggests `flag`.
pub(super) fn is_agreed(question: &str, flag: &str) -> Result<bool> {
    if !io::stdin().is_terminal() {
        bail!("cannot prompt without a terminal: {question} Use {flag} to confirm");
    }
    eprint!("{question} [y/N] ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("failed to read from the terminal")?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}
