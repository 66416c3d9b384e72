//! Creates the recovery key, and reads it from anywhere but the command line.

use std::{
    env,
    fs::{self, File},
    io::{self, IsTerminal, Read, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bramble_recovery::RecoveryKey;
use clap::Args;

use crate::command::output::print;

const VARIABLE: &str = "BRAMBLE_RECOVERY_KEY";

/// Where the recovery key comes from.
#[derive(Debug, Args)]
pub(crate) struct KeySource {
    /// File with the recovery key, or `-` for standard input (default: $BRAMBLE_RECOVERY_KEY, or a
    /// prompt)
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeySource {
    pub(crate) fn read(&self) -> Result<RecoveryKey> {
        if let Some(file) = &self.key_file {
            // The message omits the argument, which may be the key itself by mistake.
            let bytes = read_file(file).context("cannot read the file that --key-file names")?;
            return Ok(RecoveryKey::from_file_contents(&bytes)?);
        }
        if let Some(text) = env::var_os(VARIABLE).filter(|text| !text.is_empty()) {
            return text.to_string_lossy().parse().context(VARIABLE);
        }
        ensure!(
            io::stderr().is_terminal(),
            "no recovery key: use --key-file or set {VARIABLE}; for a first backup, create a key \
             with `bramble cluster recovery-key FILE`"
        );
        let typed =
            rpassword::prompt_password("Recovery key (from `bramble cluster recovery-key`): ");
        Ok(typed.context("failed to read from the terminal")?.parse()?)
    }

    pub(crate) const fn has_file(&self) -> bool {
        self.key_file.is_some()
    }

    pub(super) fn is_standard_input(&self) -> bool {
        self.key_file.as_deref() == Some(Path::new("-"))
    }
}

/// Whether a file holds a recovery key.
pub(super) fn holds_key(file: &Path) -> bool {
    let is_small = fs::metadata(file)
        .is_ok_and(|it| it.is_file() && it.len() <= RecoveryKey::TEXT_BYTES as u64);
    is_small && fs::read(file).is_ok_and(|bytes| RecoveryKey::from_file_contents(&bytes).is_ok())
}

/// Writes a new key to a file that must not exist, or to standard output.
pub(super) fn create(file: Option<&Path>) -> Result<()> {
    let text = format!("{}\n", RecoveryKey::generate()?.expose());
    if let Some(file) = file.filter(|file| *file != Path::new("-")) {
        let mut options = File::options();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let write = |mut file: File| file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
        options
            .open(file)
            .and_then(write)
            .with_context(|| format!("cannot create {}", file.display()))?;
    } else {
        print(&text)?;
    }
    eprintln!(
        "Keep a copy of this recovery key outside the cluster. Backups cannot be restored without it."
    );
    Ok(())
}

fn read_file(file: &Path) -> io::Result<Vec<u8>> {
    let input: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    let mut bytes = Vec::new();
    input.take(RecoveryKey::TEXT_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}
