//! Atomic replacement of a volume's files.
//!
//! The new files are written to a staging directory on the same file system, synced, and put in
//! place by one rename. A power cut leaves either the old files or all of the new ones.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
};

use bramble_cluster::{Labels, RESTORED_FROM_LABEL};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use rustix::fs::{CWD, RenameFlags, XattrFlags, getxattr, renameat_with, setxattr, syncfs};

use super::{
    About, FILLING, REPLACEMENT, device, is_name, lock,
    replicated::{self, state_directory},
    unfinished_name,
};
use crate::{Layout, mount_table::MountTable};

const DATA: &str = "data";
/// Holds [`RESTORED_FROM_LABEL`] for a host directory, which has no other place for labels.
pub const LINEAGE_ATTRIBUTE: &str = "trusted.bramble.restored-from";

/// Staged files. Dropping it deletes them or, after a commit, the files that they replaced.
/// All methods block, and so does the drop.
#[derive(Debug)]
pub struct Replacement {
    staging: PathBuf,
    /// What the commit renames, and where to.
    source: PathBuf,
    target: PathBuf,
    is_new: bool,
    /// The directory of the named volume, if it exists.
    home: Option<PathBuf>,
    lineage: Option<String>,
}

impl Replacement {
    /// Stages files for a named volume. One that does not exist is created with `labels`.
    pub(crate) fn of_volume(layout: &Layout, name: &str, labels: Labels) -> io::Result<Self> {
        if !is_name(name) {
            return Err(unsuitable("invalid volume name"));
        }
        let staging = layout.volumes().join(unfinished_name(name));
        let home = layout.volumes().join(name);
        replicated::check_usable(&home, name).map_err(|it| unsuitable(&it.to_string()))?;
        if let Some(image) = replicated::mount_point(&home) {
            return Self::begin(image.join(REPLACEMENT), image.join(DATA), Some(home));
        }
        if home.exists() {
            return Self::begin(staging, home.join(DATA), Some(home));
        }
        let mut new = Self::begin(staging, home, None)?;
        (new.source, new.is_new) = (new.staging.clone(), true);
        About::new(labels, Labels::new()).write(&new.staging)?;
        Ok(new)
    }

    /// Stages files for the host directory behind a bind mount or a volume with bind options.
    pub(crate) fn of_directory(
        layout: &Layout,
        name: &str,
        directory: &Path,
        labels: &Labels,
    ) -> io::Result<Self> {
        let target = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        let (Some(parent), Some(last)) = (target.parent(), target.file_name()) else {
            return Err(unsuitable("it is the root directory"));
        };
        if layout.data_dir().canonicalize()?.starts_with(&target) {
            return Err(unsuitable("it contains the node's data directory"));
        }
        if MountTable::read()?.contains_mount(&target) {
            return Err(unsuitable(
                "it is or contains a mount point and cannot be replaced atomically: restore \
                 into a new volume and copy the files from there",
            ));
        }
        bramble_durable::create_dir_all(parent)?;
        if statfs(parent)?.filesystem_type() == TMPFS_MAGIC
            && fs::metadata(parent)?.dev() != fs::metadata(layout.data_dir())?.dev()
        {
            return Err(unsuitable("it is in memory: check that its disk is mounted"));
        }
        let staging: OsString = [".bramble-restore-".as_ref(), last].into_iter().collect();
        let home = is_name(name).then(|| layout.volumes().join(name));
        let mut replacement = Self::begin(parent.join(staging), target, home)?;
        replacement.lineage = labels.get(RESTORED_FROM_LABEL).cloned();
        Ok(replacement)
    }

    fn begin(staging: PathBuf, target: PathBuf, home: Option<PathBuf>) -> io::Result<Self> {
        if staging.symlink_metadata().is_ok() {
            fs::remove_dir_all(&staging)?;
        }
        let (source, is_new) = (staging.join(DATA), !target.try_exists()?);
        let replacement = Self { staging, source, target, is_new, home, lineage: None };
        fs::create_dir_all(&replacement.source)?;
        if !is_new {
            let old = fs::metadata(&replacement.target)?;
            if !old.is_dir() {
                return Err(unsuitable("it is not a directory"));
            }
            chown(&replacement.source, Some(old.uid()), Some(old.gid()))?;
            fs::set_permissions(&replacement.source, old.permissions())?;
        }
        Ok(replacement)
    }

    /// The parent and the name of the directory to write the files to.
    pub fn place(&self) -> (&Path, &'static str) {
        (&self.staging, DATA)
    }

    /// Flushes the staged files, which shortens the commit.
    pub fn sync(&self) -> io::Result<()> {
        Ok(syncfs(File::open(&self.staging)?)?)
    }

    /// Puts the staged files in place. No container may be using the volume.
    pub(crate) fn commit(&self) -> io::Result<()> {
        if let Some(lineage) = &self.lineage {
            // Without extended attributes, a later restore asks which backup to use.
            let _ =
                setxattr(&self.source, LINEAGE_ATTRIBUTE, lineage.as_bytes(), XattrFlags::empty());
        }
        self.sync()?;
        let _lock = self.home.as_deref().map(lock).transpose()?;
        if let Some(home) = self.home.as_deref().map(state_directory) {
            // A remaining bind mount would keep showing the old directory.
            if self.target != home.join(DATA) {
                device::unmount(&home.join(DATA)).map_err(io::Error::other)?;
            }
            // With this marker, the next container would clear the volume.
            bramble_durable::remove_file(&home.join(FILLING))?;
        }
        let flags = if self.is_new { RenameFlags::NOREPLACE } else { RenameFlags::EXCHANGE };
        renameat_with(CWD, &self.source, CWD, &self.target, flags)?;
        self.target.parent().map_or(Ok(()), bramble_durable::sync_directory)?;
        self.home.as_deref().map_or(Ok(()), replicated::confirm_writes)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        // If this fails, the next startup or restore removes it.
        let _ = fs::remove_dir_all(&self.staging);
    }
}

/// The labels that a restore gave to a host directory.
pub(crate) fn labels_of(directory: &Path) -> Labels {
    let mut value = [0; 2_048];
    let length = getxattr(directory, LINEAGE_ATTRIBUTE, &mut value[..]).ok();
    let lineage = length.map(|length| String::from_utf8_lossy(&value[..length]).into_owned());
    lineage.map(|lineage| (RESTORED_FROM_LABEL.to_owned(), lineage)).into_iter().collect()
}

fn unsuitable(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{clean, data, names};

    #[test]
    fn a_volume_is_created_or_replaced_whole_or_not_at_all() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        let stage = |text: &str| {
            let replacement = Replacement::of_volume(&layout, "db", Labels::new()).unwrap();
            fs::write(replacement.staging.join("data/row"), text).unwrap();
            replacement
        };
        let row = || fs::read_to_string(data(&layout.volumes(), "db").join("row")).ok();
        for (before, after) in [(None, "first"), (Some("first"), "second")] {
            // A crash runs no destructor.
            std::mem::forget(stage("half"));
            assert_eq!(names(&layout.volumes()).len(), before.iter().count());
            clean(&layout.volumes());
            assert_eq!(row().as_deref(), before);
            stage(after).commit().unwrap();
            assert_eq!(row().as_deref(), Some(after));
            assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 1);
        }
        let refused =
            Replacement::of_directory(&layout, "/bind", base.path(), &Labels::new()).unwrap_err();
        assert!(refused.to_string().contains("data directory"), "{refused}");
    }
}
