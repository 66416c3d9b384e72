//! Writes the manual: a page for each command, and what completes words in shells. For packages.

use std::path::Path;

use anyhow::{Context, Result};
use clap::Command;
use clap_complete::{Shell, generate_to};

/// The variable that says where the manual goes.
pub(super) const FOLDER: &str = "BRAMBLE_MANUAL";

pub(super) fn write(line: Command, folder: &Path) -> Result<()> {
    // A page for the help of each command would say nothing.
    let mut line = line.disable_help_subcommand(true);
    let cannot = || format!("cannot write the manual to {}", folder.display());
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        generate_to(shell, &mut line, "bramble", folder).with_context(cannot)?;
    }
    clap_mangen::generate_to(line, folder).with_context(cannot)
}
