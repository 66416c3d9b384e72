//! Debian's registry, from which tests pull images.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Writes a `docker-registry serve` configuration with storage in `directory`, and appends `extra`.
///
/// # Panics
/// If it cannot be written.
#[must_use]
pub fn configure(directory: &Path, address: &str, extra: &str) -> PathBuf {
    let config = directory.join("registry.yml");
    let storage = directory.join("storage");
    let text = format!(
        "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: {address}\n{extra}",
        storage.display()
    );
    fs::write(&config, text).expect("the registry's settings are written");
    config
}
