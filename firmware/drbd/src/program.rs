//! The external programs.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::error::{Context, DriverError, Result, Unavailable};

const DIRECTORIES: [&str; 5] = ["/usr/lib/drbd", "/lib/drbd", "/usr/sbin", "/sbin", "/usr/bin"];
const MESSAGE_WORDS_MAX: usize = 60;

pub(crate) const DRBDSETUP: Program = Program { name: "drbdsetup-84", package: "drbd-utils" };
pub(crate) const DRBDMETA: Program = Program { name: "drbdmeta", package: "drbd-utils" };
pub(crate) const MKE2FS: Program = Program { name: "mke2fs", package: "e2fsprogs" };
pub(crate) const E2FSCK: Program = Program { name: "e2fsck", package: "e2fsprogs" };
pub(crate) const MODPROBE: Program = Program { name: "modprobe", package: "kmod" };

#[derive(Debug, Clone, Copy)]
pub(crate) struct Program {
    name: &'static str,
    package: &'static str,
}

impl Program {
    pub(crate) fn find(self) -> std::result::Result<PathBuf, Unavailable> {
        let Self { name, package } = self;
        let mut paths = DIRECTORIES.iter().map(|directory| Path::new(directory).join(name));
        paths.find(|path| path.is_file()).ok_or(Unavailable::Program { name, package })
    }

    /// Runs the program with `arguments`, which are split at whitespace.
    pub(crate) fn run(self, arguments: &str) -> Result {
        self.run_in(Path::new("/"), arguments)
    }

    /// As [`Self::run`], in a directory, whose path may contain any character.
    pub(crate) fn run_in(self, directory: &Path, arguments: &str) -> Result {
        self.execute(directory, arguments).map(drop)
    }

    /// As [`Self::run`], and returns the standard output.
    pub(crate) fn output(self, arguments: &str) -> Result<String> {
        self.execute(Path::new("/"), arguments)
    }

    fn execute(self, directory: &Path, arguments: &str) -> Result<String> {
        let path = self.find()?;
        let output = Command::new(&path)
            .args(arguments.split_whitespace())
            .current_dir(directory)
            .env_clear()
            // A host's defaults could enable features that the peer's kernel lacks.
            .env("MKE2FS_CONFIG", "/dev/null")
            .output()
            .context("run", &path)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        // The standard output may show a secret.
        let text = String::from_utf8_lossy(&output.stderr);
        let words: Vec<_> = text.split_whitespace().take(MESSAGE_WORDS_MAX).collect();
        let message = format!("{} ({})", words.join(" "), output.status);
        Err(DriverError::Program { name: self.name, code: output.status.code(), message })
    }
}
