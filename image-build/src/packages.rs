//! Downloads and caches the Debian packages in images. `packages.lock` pins their versions and
//! SHA-256 checksums.

pub(crate) mod archive;
pub(crate) mod raspberrypi;
pub(crate) mod renew;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::{deb::Tree, progress::Progress};

/// Debian's snapshot archive. `SNAPSHOTS/TIME/` is the repository as it was at that time.
const SNAPSHOTS: &str = "https://snapshot.debian.org/archive/debian";

/// The contents of the lock file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Lock {
    pub(crate) package: Vec<Locked>,
}

/// One package.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Locked {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The Debian architecture: `arm64`, `amd64` or `all`.
    pub(crate) architecture: String,
    pub(crate) suite: String,
    /// The path relative to the mirror.
    pub(crate) path: String,
    pub(crate) sha256: String,
    pub(crate) size: u64,
    /// A time at which the snapshot archive has the file, as `20261227T120000Z`.
    pub(crate) snapshot: String,
}

impl Lock {
    /// Reads the lock file.
    pub(crate) fn read() -> Result<Self> {
        let path = file();
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        toml::from_str(&text).with_context(|| format!("{} is corrupt", path.display()))
    }

    /// The package for `architecture` whose name is `name` or begins with it and a version.
    pub(crate) fn find(&self, name: &str, architecture: &str) -> Result<&Locked> {
        let matches = |locked: &&Locked| {
            let rest = locked.name.strip_prefix(name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
                && (locked.architecture == architecture || locked.architecture == "all")
        };
        self.package.iter().find(matches).with_context(|| {
            format!(
                "packages.lock has no {name} for {architecture}: update it with `cargo image lock`"
            )
        })
    }
}

/// Fetches `packages`, where they are not cached, and unpacks them into one tree.
pub(crate) fn unpack(packages: &[&Locked]) -> Result<Tree> {
    let mut tree = Tree::default();
    let paths = packages.iter().map(|locked| fetch(locked)).collect::<Result<Vec<_>>>()?;
    let progress = Progress::new("unpacking packages", packages.iter().map(|p| p.size).sum());
    for (path, locked) in paths.iter().zip(packages) {
        tree.unpack(path)?;
        progress.add(usize::try_from(locked.size)?);
    }
    Ok(tree)
}

/// Downloads a package unless it is cached, and returns its local path.
fn fetch(locked: &Locked) -> Result<PathBuf> {
    fetch_from(locked, || Ok(Sources { mirrors: mirrors()?, snapshots: snapshot_archive() }))
}

fn fetch_from(locked: &Locked, sources: impl FnOnce() -> Result<Sources>) -> Result<PathBuf> {
    let directory = cache()?;
    let name = locked.path.rsplit('/').next().unwrap_or(&locked.name);
    let path = directory.join(name);
    if is_intact(&path, locked) {
        return Ok(path);
    }
    sources()?.fetch(locked, &path)?;
    Ok(path)
}

/// Base URLs to download packages from.
struct Sources {
    mirrors: Vec<String>,
    /// The snapshot archive, unless it is disabled.
    snapshots: Option<String>,
}

impl Sources {
    /// Tries each mirror, then the snapshot archive if a mirror reported the package missing.
    /// An outage of the mirrors is no reason to use the archive, whose capacity is small.
    fn fetch(&self, locked: &Locked, path: &Path) -> Result<()> {
        let mut failures = Vec::new();
        for mirror in &self.mirrors {
            match fetch_verified(mirror, locked, path) {
                Ok(()) => return Ok(()),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        let is_missing = |text: &String| text.contains(" 404 ") || text.contains("File not found");
        if let Some(archive) = self.snapshots.as_ref().filter(|_| failures.iter().any(is_missing)) {
            eprintln!("{} {} is not on the mirror: trying {archive}", locked.name, locked.version);
            match fetch_verified(&format!("{archive}/{}", locked.snapshot), locked, path) {
                Ok(()) => return Ok(()),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        bail!(
            "cannot fetch {} {} ({}): {}\nif this version is no longer available, run `cargo \
             image lock` to update the lock; to build a release, unpack its debian-packages.tar \
             into DIR and set BRAMBLE_DEBIAN_MIRROR=file:DIR",
            locked.name,
            locked.version,
            locked.architecture,
            failures.join("; ")
        )
    }
}

/// Downloads the package from the repository at `base`. Creates `path` only if the checksum matches.
fn fetch_verified(base: &str, locked: &Locked, path: &Path) -> Result<()> {
    let partial = PathBuf::from(format!("{}.{}", path.display(), std::process::id()));
    let progress = Progress::new(&locked.name, locked.size);
    let url = format!("{base}/{}", locked.path);
    let result = download(&url, &partial, locked, &progress).and_then(|()| {
        ensure!(is_intact(&partial, locked), "{url}: SHA-256 checksum mismatch");
        Ok(fs::rename(&partial, path)?)
    });
    let _ = fs::remove_file(&partial);
    // apt renames a download that has the wrong checksum.
    let _ = fs::remove_file(format!("{}.FAILED", partial.display()));
    result
}

/// `BRAMBLE_DEBIAN_SNAPSHOT`, or Debian's archive. An empty value disables the fallback.
fn snapshot_archive() -> Option<String> {
    let url = std::env::var("BRAMBLE_DEBIAN_SNAPSHOT").unwrap_or_else(|_| SNAPSHOTS.to_owned());
    (!url.is_empty()).then(|| url.trim_end_matches('/').to_owned())
}

/// Downloads `url` with apt, which knows the host's proxy and CAs.
fn download(url: &str, destination: &Path, locked: &Locked, progress: &Progress) -> Result<()> {
    let hash = format!("SHA256:{}", locked.sha256);
    let mut apt = Command::new("/usr/lib/apt/apt-helper")
        .args(["-o", "APT::Sandbox::User=root", "download-file", url])
        .arg(destination)
        .arg(hash)
        // `Sources::fetch` reads the error message.
        .env("LC_ALL", "C")
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .context("cannot start apt-helper: building images requires Debian or Ubuntu")?;
    let status = loop {
        if let Some(status) = apt.try_wait()? {
            break status;
        }
        if let Ok(metadata) = fs::metadata(destination) {
            progress.set(metadata.len());
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    };
    if !status.success() {
        let mut output = String::new();
        if let Some(mut stderr) = apt.stderr.take() {
            std::io::Read::read_to_string(&mut stderr, &mut output)?;
        }
        // The first error has the URL and the cause; the last is generic.
        let line =
            output.lines().find(|line| line.starts_with("E:")).unwrap_or("apt-helper failed");
        bail!("{}", line.trim_start_matches("E: "));
    }
    Ok(())
}

fn is_intact(path: &Path, locked: &Locked) -> bool {
    let size_matches = fs::metadata(path).is_ok_and(|metadata| metadata.len() == locked.size);
    size_matches && fs::read(path).is_ok_and(|bytes| sha256(&bytes) == locked.sha256)
}

/// The hex-encoded SHA-256 checksum.
pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

/// The package cache directory.
fn cache() -> Result<PathBuf> {
    let directory = std::env::var_os("XDG_CACHE_HOME").filter(|set| !set.is_empty()).map_or_else(
        || crate::firmware::target_directory().join("packages"),
        |cache| PathBuf::from(cache).join("bramble/packages"),
    );
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    Ok(directory)
}

/// The mirror URLs: `BRAMBLE_DEBIAN_MIRROR`, or else those in the host's apt configuration.
fn mirrors() -> Result<Vec<String>> {
    if let Ok(mirror) = std::env::var("BRAMBLE_DEBIAN_MIRROR") {
        return Ok(vec![mirror.trim_end_matches('/').to_owned()]);
    }
    let mut mirrors = apt_mirrors();
    if mirrors.is_empty() && crate::is_root()? {
        // apt lists no mirrors before its first update.
        let _ = Command::new("apt-get").args(["update", "-qq"]).status();
        mirrors = apt_mirrors();
    }
    if mirrors.is_empty() {
        bail!(
            "no Debian mirror found in this host's apt sources: run `apt-get update` as root, or \
             set BRAMBLE_DEBIAN_MIRROR=URL"
        );
    }
    Ok(mirrors)
}

fn apt_mirrors() -> Vec<String> {
    let listing = Command::new("apt-get")
        .args(["indextargets", "--format", "$(REPO_URI)", "Created-By: Packages"])
        .output();
    let listing = listing.map(|listing| listing.stdout).unwrap_or_default();
    let mut mirrors: Vec<String> = Vec::new();
    for line in String::from_utf8_lossy(&listing).lines() {
        let mirror = line.trim_end_matches('/');
        if mirror.ends_with("/debian") && !mirrors.iter().any(|known| known == mirror) {
            mirrors.push(mirror.to_owned());
        }
    }
    mirrors
}

fn file() -> PathBuf {
    crate::root().join("image-build/packages.lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &str = "the locked package";

    /// Fetches a package from a mirror and a snapshot archive that are local directories with
    /// the given content for it. Returns the cached content.
    fn fetch_with(mirror: Option<&str>, snapshot: Option<&str>, fallback: bool) -> Result<String> {
        let root = tempfile::tempdir().unwrap();
        let mut locked = Lock::read().unwrap().package.remove(0);
        (locked.sha256, locked.size) = (sha256(CONTENT.as_bytes()), CONTENT.len() as u64);
        let archive = format!("archive/{}", locked.snapshot);
        for (base, content) in [("mirror", mirror), (&archive, snapshot)] {
            let Some(content) = content else { continue };
            let path = root.path().join(base).join(&locked.path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let url = |name: &str| format!("file:{}/{name}", root.path().display());
        let sources =
            Sources { mirrors: vec![url("mirror")], snapshots: fallback.then(|| url("archive")) };
        let cache = tempfile::tempdir().unwrap();
        let path = cache.path().join("package.deb");
        let result = sources.fetch(&locked, &path);
        assert_eq!(fs::read_dir(cache.path()).unwrap().count(), usize::from(result.is_ok()));
        result.map(|()| fs::read_to_string(path).unwrap())
    }

    #[test]
    fn a_package_missing_from_the_mirror_comes_from_the_snapshot_archive() {
        assert_eq!(fetch_with(Some(CONTENT), None, true).unwrap(), CONTENT);
        assert_eq!(fetch_with(None, Some(CONTENT), true).unwrap(), CONTENT);
        let error = fetch_with(None, None, true).unwrap_err().to_string();
        assert!(error.contains("/archive/") && error.contains("cargo image lock"), "{error}");
    }

    #[test]
    fn the_checksum_is_enforced_for_the_snapshot_archive() {
        let error = fetch_with(None, Some("an altered package"), true).unwrap_err().to_string();
        assert!(error.contains("mismatch"), "{error}");
    }

    #[test]
    fn the_snapshot_archive_is_not_used_when_disabled_or_for_other_failures() {
        for (mirror, fallback) in [(None, false), (Some("an altered package"), true)] {
            let error = fetch_with(mirror, Some(CONTENT), fallback).unwrap_err().to_string();
            assert!(!error.contains("/archive/"), "{error}");
        }
    }

    #[test]
    fn the_lock_names_a_kernel_and_a_busybox_for_each_architecture() {
        let lock = Lock::read().unwrap();
        for architecture in ["arm64", "amd64"] {
            for name in ["linux-modules", "linux-base", "busybox-static", "e2fsck-static"] {
                let locked = lock.find(name, architecture).unwrap();
                assert_eq!(locked.sha256.len(), 64);
                assert!(locked.path.starts_with("pool/"), "{}", locked.path);
            }
        }
        assert!(lock.find("raspi-firmware", "arm64").is_ok());
        let error = lock.find("linux-modules", "riscv64").unwrap_err().to_string();
        assert!(error.contains("cargo image lock"), "{error}");
    }
}
