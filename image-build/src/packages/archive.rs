//! A release's copy of its locked packages. Unpacked, it is a mirror from which the release builds.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

use super::{Lock, fetch};
use crate::{image, kind::Kind};

/// Writes a tar archive of the packages that the images for `boards` are built from.
pub(crate) fn write(path: &Path, boards: &[Kind]) -> Result<()> {
    let lock = Lock::read()?;
    let mut needed = Vec::new();
    for board in boards {
        needed.extend(image::packages(*board, &lock)?);
    }
    if boards.contains(&Kind::Rpi) {
        needed
            .extend(lock.package.iter().filter(|locked| locked.name.starts_with("linux-headers")));
    }
    let mut files = BTreeMap::new();
    for locked in needed {
        files.insert(locked.path.as_str(), fetch(locked)?);
    }
    pack(path, &files).with_context(|| format!("cannot write {}", path.display()))
}

/// `files` are the local files by their paths on a mirror.
fn pack(path: &Path, files: &BTreeMap<&str, PathBuf>) -> Result<()> {
    let mut archive = tar::Builder::new(File::create(path)?);
    archive.mode(tar::HeaderMode::Deterministic);
    for (name, file) in files {
        archive.append_path_with_name(file, name)?;
    }
    Ok(archive.finish()?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::packages::{Sources, sha256};

    #[test]
    fn the_unpacked_archive_serves_as_a_mirror() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let mut locked = Lock::read().unwrap().package.remove(0);
        locked.sha256 = sha256(b"package");
        locked.size = 7;
        fs::write(path("cached.deb"), "package").unwrap();
        pack(&path("packages.tar"), &[(locked.path.as_str(), path("cached.deb"))].into()).unwrap();
        tar::Archive::new(File::open(path("packages.tar")).unwrap())
            .unpack(path("mirror"))
            .unwrap();
        let mirrors = vec![format!("file:{}", path("mirror").display())];
        Sources { mirrors, snapshots: None }.fetch(&locked, &path("fetched.deb")).unwrap();
        assert_eq!(fs::read(path("fetched.deb")).unwrap(), b"package");
    }
}
