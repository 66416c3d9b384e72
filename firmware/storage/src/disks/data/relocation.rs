//! Copies a node's data from one disk to another, while nothing uses it.
//!
//! The copy is staged and flushed, the caller records that it is current, and [`finish`] renames it
//! into place. A power cut at any point leaves one complete version that the record names.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::Path,
};

use bramble_containers::{DATA_DISK_PREFIX, Fingerprints, Layout};
use bramble_durable::if_exists;
use rustix::fs::{FallocateFlags, fallocate, syncfs};

use super::DIRECTORIES;
use crate::deletion::{self, Reason};
use crate::tree_copy;

/// Has a subdirectory for each of [`DIRECTORIES`], with the files in `data`.
const STAGING: &str = ".moving";

/// Stages the data of `from` in `to`.
pub(super) fn copy(layout: &Layout, from: &Path, to: &Path, binds: &[String]) -> io::Result<()> {
    let has_files =
        |name: &&&str| fs::read_dir(to.join(name)).is_ok_and(|mut all| all.next().is_some());
    if let Some(name) = DIRECTORIES.iter().find(has_files) {
        return Err(io::Error::other(format!("the destination already has files in {name}")));
    }
    let staging = to.join(STAGING);
    deletion::delete(&staging, Reason::Scratch)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&staging)?;
    let staged = stage(layout, from, &staging, binds);
    if staged.is_err() {
        drop(deletion::delete(&staging, Reason::Scratch));
    }
    staged
}

fn stage(layout: &Layout, from: &Path, staging: &Path, binds: &[String]) -> io::Result<()> {
    // Opened first, so that the flush reports every write error since.
    let target = File::open(staging)?;
    for name in DIRECTORIES.into_iter().filter(|name| from.join(name).is_dir()) {
        fs::create_dir_all(staging.join(name).join("data"))?;
        tree_copy::copy_with_checkpoints(&from.join(name), &staging.join(name))?;
    }
    if_exists(allocate(&staging.join("replicas/data")))?;
    let mut fingerprints = Fingerprints::read(layout);
    for bind in binds.iter().map(|bind| bind.trim_start_matches('/')) {
        let copy = staging.join("paths/data").join(bind);
        if_exists(fingerprints.inherit(&from.join("paths").join(bind), &copy))?;
    }
    syncfs(target)?;
    fingerprints.write(layout)
}

/// A copy has holes where a replica's space was reserved but never written.
fn allocate(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let (entry, flags) = (entry?, FallocateFlags::empty());
        match entry.metadata()? {
            found if found.is_dir() => allocate(&entry.path())?,
            found if found.is_file() && found.len() > 0 => {
                fallocate(File::options().write(true).open(entry.path())?, flags, 0, found.len())?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Renames a staged copy into place. It never replaces a directory that has files.
pub(super) fn finish(root: &Path) -> io::Result<()> {
    let staging = root.join(STAGING);
    if !staging.exists() {
        return Ok(());
    }
    for name in DIRECTORIES {
        if_exists(bramble_durable::rename(&staging.join(name).join("data"), &root.join(name)))?;
    }
    deletion::delete(&staging, Reason::Scratch).map(drop)
}

/// Deletes the original of a move.
pub(super) fn delete(root: &Path) -> io::Result<()> {
    for name in DIRECTORIES {
        deletion::delete(&root.join(name), Reason::Moved)?;
    }
    let parent = File::open(root.parent().unwrap_or(root))?;
    if root.file_name().is_some_and(|name| name.to_string_lossy().starts_with(DATA_DISK_PREFIX)) {
        if_exists(fs::remove_dir(root))?;
    }
    Ok(syncfs(parent)?)
}

/// Deletes a copy that was staged but never became current.
pub(super) fn discard(root: &Path) -> io::Result<()> {
    deletion::delete(&root.join(STAGING), Reason::Scratch).map(drop)
}
