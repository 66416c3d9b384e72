//! Stubs for `bramble card` and `bramble flash`, which require Linux.

use anyhow::{Result, bail};
use clap::Args;

/// A command that only reports that it requires Linux.
#[derive(Debug, Args)]
pub struct UnsupportedCommand {
    /// Arguments (supported only on Linux)
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl UnsupportedCommand {
    pub(super) fn run(self) -> Result<()> {
        bail!(
            "writing SD cards is supported only on Linux: flash bramble.img.zst with any imaging \
             tool, then edit bramble.toml on the BRAMBLE drive"
        )
    }
}
