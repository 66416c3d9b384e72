//! Support for holding a checkpoint of a volume in its staging directory.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;

use super::{HIDDEN_PREFIX, KEPT_PREFIX, Replacement, unsuitable};
use crate::{
    Layout,
    deletion::{Reason, delete_file},
    mount_table::MountTable,
    volumes::replicated::state_directory,
};

const DELIVERY_RECORD: &str = "delivery.json";
/// File systems that lack an atomic exchange, owners or stable inode numbers.
const UNSUITABLE: [&str; 6] = ["vfat", "msdos", "exfat", "ntfs", "ntfs3", "fuseblk"];

impl Replacement {
    /// A staging directory among the node's volumes, wherever `target` is. It is never switched.
    pub fn detached(layout: &Layout, target: &Path, key: &str) -> Self {
        let staging = layout.volumes().join(format!("{KEPT_PREFIX}{key}"));
        Self { staging, target: target.to_owned(), home: None, moved: None }
    }

    /// Whether this is the name of the staging directory of a host path.
    pub fn is_staging(name: &OsStr) -> bool {
        name.as_encoded_bytes().starts_with(HIDDEN_PREFIX.as_bytes())
    }

    /// Checks that a switch of the existing files can succeed. Writes nothing.
    ///
    /// # Errors
    /// Of the kind `InvalidInput` if it cannot.
    pub fn require_exchangeable(&self, layout: &Layout) -> io::Result<()> {
        let (mounts, found) = (MountTable::read()?, self.target.symlink_metadata()?);
        let kind = mounts.file_system(&self.target).unwrap_or_default();
        let parent = self.staging.parent().unwrap_or(&self.staging);
        if self.has_mount()? {
            Err(unsuitable("it contains a mount point"))
        } else if found.is_symlink() || (found.is_dir() && found.dev() != parent.metadata()?.dev())
        {
            Err(unsuitable("it is a link or a subvolume"))
        } else if UNSUITABLE.contains(&kind)
            || (kind == "tmpfs" && found.dev() != layout.data_dir().metadata()?.dev())
        {
            Err(unsuitable(&format!("its file system is {kind}")))
        } else {
            Ok(())
        }
    }

    /// Whether the first write through a mapping after a flush changes a file's ctime.
    pub fn has_reliable_ctimes(&self) -> io::Result<bool> {
        let (mounts, target) = (MountTable::read()?, self.target.canonicalize()?);
        Ok(matches!(mounts.file_system(&target), Some("ext4" | "xfs" | "btrfs" | "f2fs")))
    }

    /// The record of the stack files that a named volume has received. It need not exist.
    pub fn delivery_record(&self) -> Option<PathBuf> {
        self.home.as_deref().map(|home| state_directory(home).join(DELIVERY_RECORD))
    }

    /// Copies that record into the staging directory.
    pub fn save_delivery_record(&self) -> io::Result<()> {
        self.delivery_record().map_or(Ok(()), |path| copy(&path, &self.file(DELIVERY_RECORD)))
    }

    /// Puts the saved record back.
    pub fn restore_delivery_record(&self) -> io::Result<()> {
        self.delivery_record().map_or(Ok(()), |path| copy(&self.file(DELIVERY_RECORD), &path))
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    match if_exists(fs::read(from))? {
        Some(bytes) => bramble_durable::write(to, &bytes),
        None => delete_file(to, Reason::Scratch),
    }
}
