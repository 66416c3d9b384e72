//! The paths that boot uses.

use std::path::PathBuf;

use crate::Sources;

/// The paths that boot uses. [`SystemPaths::default`] has those of an appliance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SystemPaths {
    /// `/proc` and `/sys`.
    pub sources: Sources,
    /// `/dev`.
    pub dev: PathBuf,
    /// Contains a module directory for each kernel release.
    pub modules: PathBuf,
    /// The OS image's metadata: version, modules to load, and the data file system template.
    pub image: PathBuf,
    /// Where the card's first partition is mounted.
    pub card: PathBuf,
    /// Where the data partition is mounted.
    pub data: PathBuf,
    /// Runtime files, which last until the next boot.
    pub run: PathBuf,
    /// The program that repairs the data file system.
    pub checker: PathBuf,
    /// The program that adds a journal to it.
    pub tuner: PathBuf,
}

impl Default for SystemPaths {
    fn default() -> Self {
        Self {
            sources: Sources::default(),
            dev: PathBuf::from("/dev"),
            modules: PathBuf::from("/lib/modules"),
            image: PathBuf::from("/etc/bramble"),
            card: PathBuf::from("/card"),
            data: PathBuf::from("/data"),
            run: PathBuf::from("/run"),
            checker: PathBuf::from("/sbin/e2fsck"),
            tuner: PathBuf::from("/usr/sbin/tune2fs"),
        }
    }
}

impl SystemPaths {
    /// Bramble's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data.join("bramble")
    }

    /// Bramble's run directory.
    pub fn run_dir(&self) -> PathBuf {
        self.run.join("bramble")
    }

    /// The kernel command line, split into words.
    pub fn command_line(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.sources.proc.join("cmdline")).unwrap_or_default();
        text.split_ascii_whitespace().map(str::to_owned).collect()
    }
}
