//! Generates man pages and shell completions for packages.

use std::path::Path;

use anyhow::{Context, Result};
use clap::Command;
use clap_complete::{Shell, generate_to};

/// The environment variable that sets the output directory.
pub(super) const DIRECTORY: &str = "BRAMBLE_MANUAL";

pub(super) fn write(line: Command, directory: &Path) -> Result<()> {
    // The `help` subcommands need no man pages.
    let mut line = line.disable_help_subcommand(true);
    let cannot = || format!("cannot write the manual to {}", directory.display());
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        generate_to(shell, &mut line, "bramble", directory).with_context(cannot)?;
    }
    clap_mangen::generate_to(line, directory).with_context(cannot)
}
