//! The local source or destination of a copy.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use http_body_util::BodyExt;
use hyper::{Response, body::Incoming};
use tokio_util::io::{StreamReader, SyncIoBridge};

#[cfg(not(target_os = "linux"))]
use super::portable::{self, extract};
use crate::api::Body;

/// Whether a path ends with `/.`, which selects a directory's contents.
pub(super) fn is_content(path: &Path) -> bool {
    path.to_string_lossy().strip_suffix('.').is_some_and(|it| it.ends_with(std::path::is_separator))
}

/// Returns the destination directory, created if needed, and any new name.
pub(super) fn target(path: &Path, is_content: bool) -> Result<(PathBuf, Option<String>)> {
    if path.is_dir() {
        return Ok((path.to_owned(), None));
    }
    if is_content {
        std::fs::create_dir(path).with_context(|| format!("cannot create {}", path.display()))?;
        return Ok((path.to_owned(), None));
    }
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.with_context(|| format!("invalid file name: {}", path.display()))?;
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    let directory = directory.unwrap_or_else(|| Path::new("."));
    if !directory.is_dir() {
        bail!("no such directory: {}", directory.display());
    }
    Ok((directory.to_owned(), Some(name.to_owned())))
}

/// Extracts a response. The current user owns the files.
pub(super) async fn unpack(response: Response<Incoming>, directory: &Path) -> Result<()> {
    let chunks = response.into_body().map_err(std::io::Error::other).into_data_stream();
    let (archive, directory) = (SyncIoBridge::new(StreamReader::new(chunks)), directory.to_owned());
    let unpacked = bramble_threads::spawn_blocking(move || extract(archive, &directory)).await?;
    for warning in unpacked.context("cannot write the files")? {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

/// Returns warnings about metadata that was not applied.
#[cfg(target_os = "linux")]
fn extract(archive: impl std::io::Read, directory: &Path) -> Result<Vec<String>> {
    use bramble_images::{Files, UnpackOptions};

    let owner = Some((nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw()));
    let options = UnpackOptions { owner, ..UnpackOptions::default() };
    let mut stale = super::journals::StaleJournals::new(directory);
    let files = Files::of_volume(directory)?;
    Ok(files.unpack_observed("/", archive, options, &mut |name| stale.after_file(name))?)
}

/// Streams a file or directory as an archive.
#[cfg(target_os = "linux")]
pub(super) fn pack(path: &Path, name: Option<&str>) -> Result<Body> {
    use bramble_images::Files;
    use indicatif::ProgressBar;

    use crate::command::transfer::{CHUNK_BYTES, body};

    std::fs::symlink_metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    let is_content = is_content(path) || path.file_name().is_none();
    let (directory, inner) = match path.file_name().and_then(|name| name.to_str()) {
        Some(own_name) if !is_content => {
            let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
            (directory.unwrap_or_else(|| Path::new(".")), format!("/{own_name}"))
        }
        _ => (path, "/.".to_owned()),
    };
    let files = Files::of_volume(directory)?;
    let (reader, writer) = tokio::io::duplex(CHUNK_BYTES);
    let name = name.map(str::to_owned);
    let suffixes = super::journals::find(path);
    bramble_threads::spawn_blocking(move || {
        let writer = SyncIoBridge::new(writer);
        let packed = match name {
            name if !suffixes.is_empty() => {
                let name = name.as_deref().unwrap_or_else(|| inner.trim_start_matches('/'));
                files.pack_with_suffixes(&inner, name, &suffixes, writer)
            }
            Some(name) => files.pack_as(&inner, &name, writer),
            None => files.pack(&inner, writer),
        };
        if let Err(error) = packed {
            // The node only sees a truncated archive, so print the cause here.
            eprintln!("bramble: {error}");
        }
    });
    Ok(body(Box::new(reader), &ProgressBar::hidden()))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn pack(path: &Path, name: Option<&str>) -> Result<Body> {
    let own_name = path.file_name().filter(|_| !is_content(path));
    portable::pack(path, name.map(Path::new).or_else(|| own_name.map(Path::new)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_go_into_a_directory_or_get_a_new_name() {
        let directory = tempfile::tempdir().unwrap();
        let base = directory.path();
        assert_eq!(target(base, false).unwrap(), (base.to_owned(), None));
        let named = target(&base.join("new"), false).unwrap();
        assert_eq!(named, (base.to_owned(), Some("new".to_owned())));
        assert!(target(&base.join("a/b"), false).is_err());
        assert_eq!(target(&base.join("new"), true).unwrap(), (base.join("new"), None));
        assert!(base.join("new").is_dir());
    }
}
