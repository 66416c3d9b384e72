//! The packages of Raspberry Pi's own kernel. They have their own archive and their own lock file,
//! which `cargo image lock --raspberrypi` writes.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use super::{
    Lock, Locked, Sources, fetch_from,
    renew::{changes, entry_for, package_name, text, update},
};

const ARCHIVE: &str = "https://archive.raspberrypi.com/debian";
const SUITE: &str = "trixie";
/// Depends on the current kernel with 4 KiB pages, which runs on every supported Pi.
const METAPACKAGE: &str = "linux-image-rpi-v8";
/// The prefixes of the packages among which a release may be split.
const PARTS: [&str; 4] = ["linux-base-", "linux-binary-", "linux-image-", "linux-modules-"];

/// Reads the lock file.
pub(crate) fn read_lock() -> Result<Lock> {
    let path = lock_file();
    let text = fs::read_to_string(&path).with_context(|| {
        format!("cannot read {}: run `cargo image lock --raspberrypi KEYRING`", path.display())
    })?;
    toml::from_str(&text).with_context(|| format!("{} is corrupt", path.display()))
}

/// Downloads a package unless it is cached, and returns its local path.
pub(crate) fn fetch(locked: &Locked) -> Result<PathBuf> {
    fetch_from(locked, || Ok(Sources { mirrors: vec![mirror()], snapshots: None }))
}

/// Locks the current kernel in the archive, whose lists `keyring` must have signed. Returns one line
/// per changed package.
pub(crate) fn renew(keyring: &Path) -> Result<Vec<String>> {
    let keyring =
        keyring.canonicalize().with_context(|| format!("cannot read {}", keyring.display()))?;
    let source = format!(
        "Types: deb\nURIs: {}\nSuites: {SUITE}\nComponents: main\nArchitectures: arm64\nSigned-By: {}\n",
        mirror(),
        keyring.display()
    );
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    update(directory.path(), &source)?;
    let mut list = String::new();
    for entry in fs::read_dir(directory.path().join("state/lists"))? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with("_Packages") {
            list += &fs::read_to_string(path)?;
        }
    }
    let before = read_lock().unwrap_or_default();
    let after = current(&list)?;
    fs::write(lock_file(), text(&after))
        .with_context(|| format!("cannot write {}", lock_file().display()))?;
    Ok(changes(&before, &after))
}

/// The packages of the kernel on which the metapackage depends.
fn current(list: &str) -> Result<Lock> {
    let stanzas = || list.split("\n\n");
    let metapackages = stanzas().filter(|stanza| package_name(stanza) == Some(METAPACKAGE));
    let dependencies = metapackages
        .flat_map(str::lines)
        .filter_map(|line| line.strip_prefix("Depends: "))
        .flat_map(|line| line.split([' ', ',']));
    let releases = dependencies.filter_map(|name| name.strip_prefix("linux-image-"));
    let release = releases
        .max_by_key(|release| version_numbers(release))
        .with_context(|| format!("{SUITE} has no {METAPACKAGE} that names a kernel"))?;
    let mut package = Vec::new();
    for name in PARTS.map(|part| format!("{part}{release}")) {
        let stanza = stanzas().find(|stanza| package_name(stanza) == Some(&name));
        // This archive has no snapshots.
        package.extend(stanza.and_then(|stanza| entry_for(SUITE, stanza, "")));
    }
    ensure!(!package.is_empty(), "{SUITE} has no packages of kernel {release}");
    Ok(Lock { package })
}

fn version_numbers(release: &str) -> Vec<u32> {
    release.split(['.', '+']).map_while(|part| part.parse().ok()).collect()
}

fn mirror() -> String {
    let url = env::var("BRAMBLE_RASPBERRYPI_MIRROR").unwrap_or_else(|_| ARCHIVE.to_owned());
    url.trim_end_matches('/').to_owned()
}

fn lock_file() -> PathBuf {
    let default = || crate::root().join("image-build/raspberrypi.lock");
    env::var_os("BRAMBLE_RASPBERRYPI_LOCK").map_or_else(default, PathBuf::from)
}
