//! Generates man pages and shell completions for packages.

use std::path::Path;

use anyhow::{Context, Result};
use clap::Command;
use clap_complete::{Shell, generate_to};

/// The environment variable that sets the output directory.
pub(super) const DIRECTORY: &str = "BRAMBLE_MANUAL";

pub(super) fn write(command: Command, directory: &Path) -> Result<()> {
    // The `help` subcommands need no man pages.
    let mut command = command.disable_help_subcommand(true);
    let error_context = || format!("cannot write the manual to {}", directory.display());
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        generate_to(shell, &mut command, "bramble", directory).with_context(error_context)?;
    }
    clap_mangen::generate_to(command, directory).with_context(error_context)
}
