//! Confirmation prompts for destructive commands.

use std::io::{self, IsTerminal, Write};

use anyhow::{Context, Result, bail};

/// Prompts for confirmation. Without a terminal, fails and suggests `flag`.
pub(super) fn is_confirmed(question: &str, flag: &str) -> Result<bool> {
    let answer = prompt(question, " [y/N]", flag)?;
    Ok(["y", "yes"].contains(&answer.to_ascii_lowercase().as_str()))
}

/// [`is_confirmed`] for a confirmation that must be typed out.
pub(super) fn typed(question: &str, flag: &str) -> Result<String> {
    prompt(question, "", flag)
}

fn prompt(question: &str, choices: &str, flag: &str) -> Result<String> {
    if !io::stdin().is_terminal() {
        bail!("cannot prompt without a terminal: {question} Use {flag} to confirm");
    }
    eprint!("{question}{choices} ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("failed to read from the terminal")?;
    Ok(answer.trim().to_owned())
}
