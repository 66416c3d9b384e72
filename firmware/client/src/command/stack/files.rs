//! Reads the files that a stack mounts from this computer, and uploads them.

use std::{
    fs::{self, Metadata},
    io,
    path::Path,
    time::UNIX_EPOCH,
};

use anyhow::{Context, Result};
use bramble_compose::{
    deploy::{ContentImage, FileData, FileEntry, FileTree},
    stack::Access,
};
use hyper::Method;
use tokio_util::io::SyncIoBridge;

use super::sources::Disk;
use crate::{
    api::{Client, Query, no_body},
    command::transfer::{CHUNK_BYTES, body, progress},
};

/// Streams a content image to the node, unless the cluster has it.
pub(super) async fn upload(client: &Client, image: ContentImage, is_quiet: bool) -> Result<()> {
    let path = &format!("/bramble/stack-files/{}", image.digest);
    if client.call(Method::POST, path, &Query::new(), no_body()).await? {
        return Ok(());
    }
    let (reader, writer) = tokio::io::duplex(CHUNK_BYTES);
    let packing = bramble_threads::spawn_blocking(move || {
        image.write(io::BufWriter::with_capacity(CHUNK_BYTES, SyncIoBridge::new(writer)))
    });
    let bar = progress(None, is_quiet);
    let sent = client.send(Method::PUT, path, &Query::new(), body(Box::new(reader), &bar)).await;
    bar.finish_and_clear();
    let result = match packing.await? {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => sent.map(drop),
    };
    result.context("failed to upload the stack's files")
}

impl FileTree for Disk {
    fn entry(&self, path: &Path) -> io::Result<Option<FileEntry>> {
        self.watch(path);
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => Ok(None),
            metadata => describe(path, &metadata?).map(Some),
        }
    }

    fn children(&self, path: &Path, limit: usize) -> io::Result<Vec<(String, FileEntry)>> {
        let child = |entry: io::Result<fs::DirEntry>| {
            let entry = entry?;
            let name = entry.file_name().into_string().map_err(|name| {
                io::Error::other(format!("the name {} is not valid UTF-8", name.display()))
            })?;
            self.watch(&entry.path());
            Ok((name, describe(&entry.path(), &entry.metadata()?)?))
        };
        fs::read_dir(path)?.take(limit).map(child).collect()
    }
}

fn describe(path: &Path, metadata: &Metadata) -> io::Result<FileEntry> {
    let data = if metadata.is_dir() {
        FileData::Directory
    } else if metadata.is_file() {
        FileData::OnDisk(path.to_owned(), metadata.len())
    } else if metadata.is_symlink() {
        FileData::Link(fs::read_link(path)?)
    } else {
        return Err(io::Error::other(format!("{} is a socket, pipe or device", path.display())));
    };
    let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (access, identity) = attributes(metadata);
    Ok(FileEntry { data, access, modified, identity })
}

#[cfg(unix)]
fn attributes(metadata: &Metadata) -> (Access, String) {
    use std::os::unix::fs::MetadataExt;
    let (mode, user, group) = (metadata.mode() & 0o7777, metadata.uid(), metadata.gid());
    (Access { mode, user, group }, bramble_compose::deploy::inode_identity(metadata))
}

/// Windows has no execute bit, so every file gets one, as in `docker build`.
#[cfg(not(unix))]
fn attributes(_: &Metadata) -> (Access, String) {
    (Access { mode: 0o755, user: 0, group: 0 }, String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mounted_directory_is_watched() -> Result<()> {
        let (directory, disk) = (tempfile::tempdir()?, Disk::default());
        fs::write(directory.path().join("a"), "1")?;
        assert_eq!(disk.children(directory.path(), 10)?.len(), 1);
        assert!(!disk.has_changed());
        fs::write(directory.path().join("a"), "22")?;
        assert!(disk.has_changed());
        Ok(())
    }
}
