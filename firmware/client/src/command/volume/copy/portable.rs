//! Archives for macOS and Windows, without Linux's owners, extended attributes and holes.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use tar::{Archive, Builder, EntryType};

use super::journals::{self, StaleJournals, suffixed};
use crate::{api::Body, command::archive};

/// Streams a file or directory under `name`. Without a name, streams a directory's contents.
pub(super) fn pack(path: &Path, name: Option<&Path>) -> Result<Body> {
    fs::symlink_metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    let (path, name) = (path.to_owned(), name.map(Path::to_owned).unwrap_or_default());
    // The node only sees a truncated archive, so print the cause here.
    Ok(archive::stream(|it| append_all(it, path, name), |error| eprintln!("bramble: {error:#}")))
}

fn append_all(builder: &mut Builder<impl Write>, path: PathBuf, name: PathBuf) -> Result<()> {
    let suffixes = journals::find(&path).into_iter();
    let mut pending =
        Vec::from_iter(suffixes.map(|suffix| (suffixed(&path, suffix), suffixed(&name, suffix))));
    pending.push((path, name));
    while let Some((path, name)) = pending.pop() {
        let failed = || format!("cannot read {}", path.display());
        let is_content = name.as_os_str().is_empty();
        if !is_content {
            archive::append(builder, &path, &name).with_context(failed)?;
        }
        if is_content || fs::symlink_metadata(&path).with_context(failed)?.is_dir() {
            for entry in fs::read_dir(&path).with_context(failed)? {
                let entry = entry.with_context(failed)?;
                pending.push((entry.path(), name.join(entry.file_name())));
            }
        }
    }
    Ok(())
}

/// Extracts an archive into `dir`, and returns warnings about the entries that it skipped.
pub(super) fn extract(reader: impl Read, dir: &Path) -> Result<Vec<String>> {
    let (mut archive, mut warnings) = (Archive::new(reader), Vec::new());
    let (mut names, mut directories) = (BTreeSet::new(), Vec::new());
    let mut stale = StaleJournals::new(dir);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        // One file must not replace another whose name differs only in case.
        let is_clash = !names.insert(name.to_lowercase()) && dir.join(&name).exists();
        let is_invalid = cfg!(windows) && name.contains([':', '\\']);
        ensure!(
            !is_clash && !is_invalid,
            "this file system cannot store the name {name:?}: use `-` as the destination to get a \
             tar archive"
        );
        match entry.header().entry_type() {
            EntryType::Directory => directories.push(entry),
            EntryType::Regular | EntryType::Link => {
                ensure!(entry.unpack_in(dir)?, "invalid path {name:?}");
                stale.after_file(&entry.path()?)?;
            }
            // Windows requires a privilege for symbolic links.
            EntryType::Symlink if cfg!(unix) => {
                ensure!(entry.unpack_in(dir)?, "invalid path {name:?}");
            }
            _ => warnings.push(format!("skipped {name:?}, which is not a regular file")),
        }
    }
    // Directories come last, because they may be read-only.
    for mut directory in directories.into_iter().rev() {
        ensure!(directory.unpack_in(dir)?, "invalid path of a directory");
    }
    // The node reports a late failure by aborting the response.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn a_directory_is_copied_with_or_without_its_name() -> Result<()> {
        let (from, to) = (tempfile::tempdir()?, tempfile::tempdir()?);
        fs::create_dir_all(from.path().join("a/empty"))?;
        fs::write(from.path().join("a/file"), "one\r\n")?;
        for name in [None, Some("copy")] {
            let bytes = pack(from.path(), name.map(Path::new))?.collect().await?.to_bytes();
            assert!(extract(&bytes[..], to.path())?.is_empty());
            let root = to.path().join(name.unwrap_or_default());
            assert_eq!(fs::read(root.join("a/file"))?, b"one\r\n");
            assert!(root.join("a/empty").is_dir());
        }
        Ok(())
    }
}
