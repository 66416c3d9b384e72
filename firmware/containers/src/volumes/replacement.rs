//! Replacement of a volume's files that can be undone.
//!
//! The new files are staged on the same file system and exchanged with the old ones by one rename.
//! A mount point cannot be renamed, so its entries are moved one by one. Marker files in the staging
//! directory make every step safe to repeat after a power cut.

mod checkpoint;

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, chown},
    path::{Path, PathBuf},
};

use bramble_cluster::{Labels, RESTORED_FROM_LABEL};
use bramble_durable::{if_exists, sync_directory};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use rustix::fs::{CWD, RenameFlags, XattrFlags, getxattr, renameat_with, setxattr, syncfs};

use super::{
    NewVolume, POPULATING_MARKER, REPLACEMENT, VolumeMetadata, device, is_valid_name, lock,
    populate,
    replicated::{self, state_directory},
    temporary_name,
};
use crate::{
    Layout,
    deletion::{Reason, delete_file, delete_tree},
    mount_table::MountTable,
};

const DATA: &str = "data";
/// The parent of the staged `data`, which becomes the directory of a new named volume.
const NEW: &str = "new";
/// The previous entries of a mount point.
const OLD: &str = "old";
const HIDDEN_PREFIX: &str = ".bramble-restore-";
/// No volume's name starts with it, and startup does not remove it.
const KEPT_PREFIX: &str = "+restore-";
/// Marks a replacement that creates a named volume.
const CREATES: &str = "creates";
/// Holds the inode of the staged files. Repeating an exchange would otherwise reverse it.
const SWITCHING: &str = "switching";
/// Marks a mount point that has none of its previous entries.
const EMPTIED: &str = "emptied";
/// Fences a switch that a deposed leader requested.
const UNDONE: &str = "undone";
/// Holds [`RESTORED_FROM_LABEL`] for a host directory, which has no other place for labels.
pub const LINEAGE_ATTRIBUTE: &str = "trusted.bramble.restored-from";

/// The staging directory of a volume. All methods block.
#[derive(Debug, Clone)]
pub struct Replacement {
    staging: PathBuf,
    /// The volume's files.
    target: PathBuf,
    /// The directory of a named volume.
    home: Option<PathBuf>,
    /// The staged files, if they have left the staging directory.
    moved: Option<PathBuf>,
}

impl Replacement {
    /// The replacement of a named volume. With a `key` it survives a restart, and the same key finds
    /// it again. Without one, the next startup removes it.
    pub fn of_volume(layout: &Layout, name: &str, key: Option<&str>) -> io::Result<Self> {
        if !is_valid_name(name) {
            return Err(unsuitable("invalid volume name"));
        }
        let (home, kept) =
            (layout.volumes().join(name), key.map(|key| format!("{KEPT_PREFIX}{key}")));
        replicated::check_usable(&home, name).map_err(|error| unsuitable(&error.to_string()))?;
        let staging = match replicated::mount_point(&home) {
            Some(image) => image.join(kept.as_deref().unwrap_or(REPLACEMENT)),
            None => layout.volumes().join(kept.unwrap_or_else(|| temporary_name(name))),
        };
        Ok(Self {
            staging,
            target: state_directory(&home).join(DATA),
            home: Some(home),
            moved: None,
        })
    }

    /// The replacement of the host path behind a bind mount or a volume with driver options.
    pub fn of_path(
        layout: &Layout,
        name: &str,
        path: &Path,
        key: Option<&str>,
    ) -> io::Result<Self> {
        let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let (Some(parent), Some(last)) = (target.parent(), target.file_name()) else {
            return Err(unsuitable("it is the root directory"));
        };
        let mut entries = fs::read_dir(&target).into_iter().flatten().flatten();
        if layout.data_dir().canonicalize()?.starts_with(&target)
            || entries
                .any(|it| it.file_name().to_string_lossy().starts_with(crate::DATA_DISK_PREFIX))
        {
            return Err(unsuitable("it contains the node's data directory"));
        }
        let is_inside = key.is_some() && target.is_dir() && device::is_mounted(&target)?;
        let hidden: OsString =
            [HIDDEN_PREFIX.as_ref(), key.map_or(last, AsRef::as_ref)].into_iter().collect();
        let staging = if is_inside { target.join(hidden) } else { parent.join(hidden) };
        let home = (is_valid_name(name) && !is_inside).then(|| layout.volumes().join(name));
        Ok(Self { staging, target, home, moved: None })
    }

    /// Creates an empty staging directory. A volume that does not exist will get `labels`.
    ///
    /// # Errors
    /// Of the kind `InvalidInput` if the volume cannot be replaced.
    pub fn begin(&self, layout: &Layout, labels: Labels) -> io::Result<()> {
        self.require_no_mounts()?;
        let parent = self.staging.parent().unwrap_or(&self.staging);
        bramble_durable::create_dir_all(parent)?;
        if statfs(parent)?.filesystem_type() == TMPFS_MAGIC
            && fs::metadata(parent)?.dev() != fs::metadata(layout.data_dir())?.dev()
        {
            return Err(unsuitable("it is in memory: check that its disk is mounted"));
        }
        self.discard()?;
        DirBuilder::new().mode(0o700).create(&self.staging)?;
        self.clear()?;
        if self.home.as_ref().is_some_and(|home| !home.exists()) {
            VolumeMetadata::new(labels, Labels::new()).write(&self.file(NEW))?;
            self.mark(CREATES)?;
        }
        Ok(())
    }

    /// Deletes the staged files, and gives their directory the owner and mode of the current one.
    pub fn clear(&self) -> io::Result<()> {
        if self.has(SWITCHING)? {
            return Err(io::Error::other("the files were already switched"));
        }
        if_exists(delete_tree(&self.files(), Reason::Scratch))?;
        fs::create_dir_all(self.files())?;
        if self.target.is_dir() { copy_access(&self.target, &self.files()) } else { Ok(()) }
    }

    /// The parent and the name of the directory to write the files to.
    pub fn place(&self) -> (PathBuf, &'static str) {
        (self.file(NEW), DATA)
    }

    /// The staged files.
    pub fn files(&self) -> PathBuf {
        self.moved.clone().unwrap_or_else(|| self.file(NEW).join(DATA))
    }

    /// The same replacement of an existing volume, after its staged files were renamed to `path`.
    /// A switch leaves the previous files there, and [`Self::discard`] spares them.
    pub fn with_files(&self, path: PathBuf) -> Self {
        Self { moved: Some(path), ..self.clone() }
    }

    /// The replacement of the same volume that has this staging directory.
    pub fn with_directory(&self, staging: PathBuf) -> Self {
        Self { staging, ..self.clone() }
    }

    /// The volume's current files, which need not exist.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// The current entries of a mount point, without the staging directory; `None` for other targets.
    pub fn mount_entries(&self) -> io::Result<Option<Vec<OsString>>> {
        self.is_inside().then(|| entries(&self.target)).transpose()
    }

    /// A file that is kept and deleted with the staged ones.
    pub fn file(&self, name: &str) -> PathBuf {
        self.staging.join(name)
    }

    /// Flushes everything that is staged, and then creates a marker file.
    pub fn mark(&self, name: &str) -> io::Result<()> {
        self.sync()?;
        bramble_durable::write(&self.file(name), b"")?;
        self.confirm()
    }

    /// Whether a marker file exists.
    pub fn has(&self, name: &str) -> io::Result<bool> {
        self.file(name).try_exists()
    }

    /// Copies `path` of an image into the staged directory if that is empty, as for a new volume.
    pub fn fill_from(&self, rootfs: &Path, path: &Path) -> io::Result<()> {
        let (labels, options, populate_from) =
            (Labels::new(), Labels::new(), Some(path.to_owned()));
        let volume = NewVolume { name: String::new(), labels, options, populate_from };
        populate(rootfs, &volume, &self.staging, &self.files())
    }

    /// Makes the only staged file stand for the volume, for a bind mount of one file.
    pub fn narrow_to(&self, name: &Path) -> io::Result<()> {
        fs::rename(self.files().join(name), self.file("file"))?;
        fs::remove_dir(self.files())?;
        fs::rename(self.file("file"), self.files())
    }

    /// Records the lineage of a host directory.
    pub fn set_lineage(&self, labels: &Labels) {
        if let Some(lineage) = labels.get(RESTORED_FROM_LABEL).filter(|_| self.home.is_none()) {
            // Without extended attributes, a later restore asks which backup to use.
            let _ =
                setxattr(self.files(), LINEAGE_ATTRIBUTE, lineage.as_bytes(), XattrFlags::empty());
        }
    }

    /// Whether a switch has begun.
    pub fn has_begun_switch(&self) -> io::Result<bool> {
        self.has(SWITCHING)
    }

    /// Where the previous files are after a switch.
    pub fn previous(&self) -> PathBuf {
        if self.is_inside() { self.file(OLD) } else { self.files() }
    }

    /// Whether the staging directory may hold the previous files.
    pub fn may_hold_previous(&self) -> io::Result<bool> {
        Ok(self.has(SWITCHING)? && !self.has(UNDONE)?)
    }

    /// Puts the staged files in place. No container may be using the volume.
    pub fn switch(&self) -> io::Result<()> {
        if self.has(UNDONE)? {
            return Err(io::Error::other("the restore was undone"));
        }
        let (staged, target) = self.pair()?;
        if !self.has(SWITCHING)? {
            self.require_no_mounts()?;
            if self.is_inside() {
                fs::create_dir_all(self.file(OLD))?;
                copy_access(&target, &self.file(OLD))?;
            }
            self.sync()?;
            let inode = staged.symlink_metadata()?.ino();
            bramble_durable::write(&self.file(SWITCHING), inode.to_string().as_bytes())?;
        }
        if self.is_inside() {
            if !self.has(EMPTIED)? {
                move_entries(&target, &self.file(OLD))?;
                self.mark(EMPTIED)?;
            }
            return move_entries(&staged, &target).and_then(|()| copy_access(&staged, &target));
        }
        if !self.is_switched()? {
            self.rename(&staged, &target)?;
        }
        self.flush_rename()
    }

    /// Puts the previous files back. No container may be using the volume.
    pub fn undo(&self) -> io::Result<()> {
        // An undo must also work on a full disk.
        File::create(self.file(UNDONE))?;
        sync_directory(&self.staging)?;
        let (staged, target) = self.pair()?;
        if !self.has(SWITCHING)? {
            return self.confirm();
        }
        if self.is_inside() {
            if self.has(EMPTIED)? {
                move_entries(&target, &staged)?;
                delete_file(&self.file(EMPTIED), Reason::Scratch)?;
            }
            let old = self.file(OLD);
            return move_entries(&old, &target).and_then(|()| copy_access(&old, &target));
        }
        if self.is_switched()? {
            self.rename(&target, &staged)?;
        }
        self.flush_rename()
    }

    /// Deletes the staged files or, after a switch, those that they replaced.
    pub fn discard(&self) -> io::Result<()> {
        if_exists(delete_tree(&self.staging, Reason::Staged)).map(drop)
    }

    /// Whether the staging directory is inside the target, which is then a mount point.
    pub fn is_inside(&self) -> bool {
        self.staging.starts_with(&self.target)
    }

    fn has_mount(&self) -> io::Result<bool> {
        let mounts = MountTable::read()?;
        Ok(match self.mount_entries()? {
            Some(names) => names.iter().any(|name| mounts.contains_mount(&self.target.join(name))),
            None => mounts.contains_mount(&self.target),
        })
    }

    /// Deleting the previous files must not descend into another file system.
    fn require_no_mounts(&self) -> io::Result<()> {
        let reason = "it is or contains a mount point and cannot be replaced atomically: restore \
                      into a new volume and copy the files from there";
        if self.has_mount()? { Err(unsuitable(reason)) } else { Ok(()) }
    }

    /// The source and destination of a switch's rename.
    fn pair(&self) -> io::Result<(PathBuf, PathBuf)> {
        Ok(match &self.home {
            Some(home) if self.has(CREATES)? => (self.file(NEW), home.clone()),
            _ => (self.files(), self.target.clone()),
        })
    }

    /// Whether a switch by one rename, which has begun, has put the staged files in place.
    pub fn is_switched(&self) -> io::Result<bool> {
        let (inode, (staged, target)) = (fs::read_to_string(self.file(SWITCHING))?, self.pair()?);
        let holds = |path: &Path| {
            let metadata = if_exists(path.symlink_metadata())?;
            io::Result::Ok(metadata.is_some_and(|found| found.ino().to_string() == inode))
        };
        match (holds(&staged)?, holds(&target)?) {
            (false, false) => Err(io::Error::other("the volume was removed or replaced")),
            (_, is_in_place) => Ok(is_in_place),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let home = self.home.as_deref().filter(|home| home.exists());
        let _lock = home.map(lock).transpose()?;
        if let Some(home) = home.map(state_directory) {
            // A remaining bind mount would keep showing the old directory.
            if self.target != home.join(DATA) {
                device::unmount(&home.join(DATA)).map_err(io::Error::other)?;
            }
            // With this marker, the next container would clear the volume.
            delete_file(&home.join(POPULATING_MARKER), Reason::Scratch)?;
        }
        let exchanges = to.try_exists()? && !self.has(CREATES)?;
        let flags = if exchanges { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
        Ok(renameat_with(CWD, from, CWD, to, flags)?)
    }

    fn flush_rename(&self) -> io::Result<()> {
        let (staged, target) = self.pair()?;
        [staged.parent(), target.parent()].into_iter().flatten().try_for_each(sync_directory)?;
        self.confirm()
    }

    fn sync(&self) -> io::Result<()> {
        Ok(syncfs(File::open(&self.staging)?)?)
    }

    fn confirm(&self) -> io::Result<()> {
        self.home.as_deref().map_or(Ok(()), replicated::confirm_writes)
    }
}

/// The labels that a restore gave to a host directory.
pub(crate) fn labels_of(directory: &Path) -> Labels {
    let mut value = [0; 2_048];
    let length = getxattr(directory, LINEAGE_ATTRIBUTE, &mut value[..]).ok();
    let lineage = length.map(|length| String::from_utf8_lossy(&value[..length]).into_owned());
    lineage.map(|lineage| (RESTORED_FROM_LABEL.to_owned(), lineage)).into_iter().collect()
}

/// The entries of a mount point that are data.
fn entries(directory: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != "lost+found" && !Replacement::is_staging(name));
    Ok(names)
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for name in entries(from)? {
        renameat_with(CWD, from.join(&name), CWD, to.join(&name), RenameFlags::NOREPLACE)?;
    }
    sync_directory(from).and_then(|()| sync_directory(to))
}

fn copy_access(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::metadata(from)?;
    chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(to, metadata.permissions())?;
    sync_directory(to)
}

fn unsuitable(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

#[cfg(test)]
mod tests;
