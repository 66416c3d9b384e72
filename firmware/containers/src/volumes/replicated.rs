//! The directory of a replicated volume.
//!
//! Its `data` is a symbolic link to a subdirectory of the mounted image. While the image is not
//! mounted the link dangles, so nothing can write to the node's own disk instead. Conversions
//! exchange the link and a plain directory in one rename, after the cluster has recorded which of
//! them has the data.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use bramble_cluster::{Labels, VolumeCopy, VolumeId};
use bramble_durable::{if_exists, sync_directory};
use rustix::fs::{CWD, RenameFlags, renameat_with, syncfs};

use super::{
    POPULATING_MARKER, REPLACEMENT, VolumeError, VolumeIdentity, VolumeMetadata,
    device::is_mounted, is_valid_name, lock, temporary_name,
};
use crate::{
    Layout,
    deletion::{Reason, delete_file, delete_tree, unlink},
};

const DATA: &str = "data";
/// The parent of the mount points, in the runtime directory.
const MOUNTS: &str = "replica-mounts";
/// Marks plain files that an image has a complete copy of.
const IMPORTED: &str = "imported";
/// Holds the complete result of an export.
const EXPORTED: &str = "exported";
/// The epoch of an export, inside its result.
const EPOCH: &str = "epoch";
/// Marks a volume that was created for a dump that is not loaded yet.
const AWAITING_DUMP: &str = "awaiting-dump";
/// The extension of a file beside a mount point, with the claim that the cluster may yet revert.
const UNCONFIRMED: &str = "unconfirmed";
/// Files that describe the data, and so stay beside it.
const STATE_FILES: [&str; 3] = [POPULATING_MARKER, AWAITING_DUMP, "delivery.json"];

/// Where a replicated volume appears on this node. All methods block.
#[derive(Debug, Clone)]
pub struct ReplicatedDirectory {
    id: VolumeId,
    volumes: PathBuf,
    mount_point: PathBuf,
}

/// Whether a volume's files are in an image, and whether they are accessible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backing {
    /// The volume is not replicated, or does not exist.
    Plain,
    /// The volume's image is mounted.
    Mounted,
    /// The volume's image is not mounted, or the cluster has yet to record that.
    Unmounted,
}

impl Backing {
    /// Inspects a volume's directory. Does no I/O on the image, which may be frozen.
    pub fn of(home: &Path) -> Self {
        match mount_point(home) {
            None => Self::Plain,
            Some(path)
                if is_mounted(&path).unwrap_or(false)
                    && !path.with_extension(UNCONFIRMED).exists() =>
            {
                Self::Mounted
            }
            Some(_) => Self::Unmounted,
        }
    }
}

impl ReplicatedDirectory {
    /// The directory of a volume, which need not exist.
    pub fn new(layout: &Layout, id: VolumeId) -> Self {
        let mount_point = layout.run_dir().join(MOUNTS).join(id.to_string());
        Self { id, volumes: layout.volumes(), mount_point }
    }

    /// Where to mount the image.
    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// The volume's files in the mounted image.
    pub fn files(&self) -> PathBuf {
        self.mount_point.join(DATA)
    }

    /// Keeps containers out of the next mount, until [`Self::confirm`] is called for this claim.
    pub fn withhold(&self, claim: u64) -> io::Result<()> {
        fs::create_dir_all(&self.mount_point)?;
        fs::write(self.mount_point.with_extension(UNCONFIRMED), claim.to_string())
    }

    /// Admits containers, unless `claim` is from an outdated record. Returns whether it did.
    pub fn confirm(&self, claim: u64) -> io::Result<bool> {
        let marker = self.mount_point.with_extension(UNCONFIRMED);
        let withheld = if_exists(fs::read_to_string(&marker))?.and_then(|text| text.parse().ok());
        if withheld > Some(claim) {
            return Ok(false);
        }
        if_exists(unlink(&marker, Reason::Scratch)).map(|_| true)
    }

    /// The directory with a plain volume's files: its own, or the one that it has adopted.
    pub fn plain_files(&self, name: &str) -> io::Result<PathBuf> {
        let home = self.home(name)?;
        let options = VolumeMetadata::options(&home)?;
        let is_bind =
            options.get("o").is_some_and(|flags| flags.split(',').any(|flag| flag == "bind"));
        match options.get("device") {
            None => Ok(home.join(DATA)),
            Some(directory) if is_bind => Ok(directory.into()),
            Some(_) => {
                Err(io::Error::other("it is a disk: copy its files into a named volume first"))
            }
        }
    }

    /// Copies the plain files into the mounted, empty image, and flushes it. `copy` copies the
    /// subdirectory `data` of its first argument into that of its second.
    pub fn import(
        &self,
        volume: &VolumeCopy,
        copy: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let home = self.home(&volume.name)?;
        if VolumeIdentity::of(&home)? != identity(volume) || mount_point(&home).is_some() {
            return Err(io::Error::other("the volume was removed or replaced"));
        }
        transfer(&home, &self.mount_point, copy)?;
        bramble_durable::write(&home.join(IMPORTED), b"")
    }

    /// Makes the volume's name resolve to the image, and deletes the plain files that it replaces.
    /// Call it only once the cluster has recorded the import.
    pub fn link(&self, volume: &VolumeCopy) -> io::Result<()> {
        let home = self.home(&volume.name)?;
        let found = if_exists(VolumeIdentity::of(&home))?;
        if let Some(found) = found {
            let current = mount_point(&home);
            if found == identity(volume) && current.as_ref() == Some(&self.mount_point) {
                return Ok(());
            }
            let is_replaceable =
                current.is_some() || home.join(IMPORTED).exists() || found.epoch < volume.epoch;
            if found.id != self.id || !is_replaceable {
                return Err(io::Error::other(format!(
                    "the node has another volume named {}: remove it if it is not needed",
                    volume.name
                )));
            }
        }
        self.staged(&volume.name, |staging| {
            symlink(self.mount_point.join(DATA), staging.join(DATA))?;
            if found.is_none() {
                VolumeMetadata::new(volume.labels.clone(), Labels::new()).write(staging)?;
                identity(volume).write(staging)?;
                return bramble_durable::rename(staging, &home);
            }
            // A long link has a block of its own.
            syncfs(File::open(staging)?)?;
            let _lock = lock(&home)?;
            // Done first, because an adopted directory could otherwise be mounted over the image's
            // files.
            let mut metadata =
                VolumeMetadata { options: Labels::new(), ..VolumeMetadata::read(&home) };
            // An import adds a label.
            metadata.labels.extend(volume.labels.clone());
            metadata.write(&home)?;
            exchange(&staging.join(DATA), &home.join(DATA))?;
            identity(volume).write(&home)
        })
    }

    /// Frees the space that an interrupted restore took in the image. Call it after mounting.
    pub fn clean(&self) -> io::Result<()> {
        remove_staged(&self.mount_point.join(REPLACEMENT))
    }

    /// Copies the files out of the mounted image, and flushes them. See [`Self::import`].
    pub fn export(
        &self,
        name: &str,
        epoch: u64,
        copy: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let exported = self.home(name)?.join(EXPORTED);
        self.staged(name, |staging| {
            transfer(&self.mount_point, staging, copy)?;
            bramble_durable::write(&staging.join(EPOCH), epoch.to_string().as_bytes())?;
            // The cluster may have recorded an earlier export, so one must exist at all times.
            fs::create_dir_all(&exported)?;
            exchange(staging, &exported)
        })
    }

    /// Deletes an export from before `epoch`, in which the volume is in use again. Returns whether
    /// none is left.
    pub fn cancel_export(&self, name: &str, epoch: u64) -> io::Result<bool> {
        let home = self.home(name)?;
        let exported = home.join(EXPORTED);
        if mount_point(&home).as_ref() != Some(&self.mount_point) || !exported.try_exists()? {
            return Ok(true);
        }
        let created = if_exists(fs::read_to_string(exported.join(EPOCH)))?;
        if created.and_then(|text| text.parse().ok()) >= Some(epoch) {
            return Ok(false);
        }
        self.staged(name, |staging| bramble_durable::rename(&exported, staging)).map(|()| true)
    }

    /// Undoes [`Self::link`] before the image is deleted. If the volume continues as a plain one on
    /// this node, the exported files take the link's place. Plain files are never deleted.
    pub fn unlink(&self, name: &str, continues_here: bool) -> io::Result<()> {
        let home = self.home(name)?;
        if if_exists(VolumeIdentity::of(&home))?.is_none_or(|found| found.id != self.id) {
            return Ok(());
        }
        let (_lock, exported) = (lock(&home)?, home.join(EXPORTED));
        delete_file(&home.join(IMPORTED), Reason::Scratch)?;
        if mount_point(&home).is_some() {
            if !continues_here {
                return self.staged(name, |staging| bramble_durable::rename(&home, staging));
            }
            copy_state(&exported, &home)?;
            exchange(&exported.join(DATA), &home.join(DATA))?;
        }
        remove_staged(&exported)
    }

    fn home(&self, name: &str) -> io::Result<PathBuf> {
        let home = is_valid_name(name).then(|| self.volumes.join(name));
        home.ok_or_else(|| io::Error::other("invalid volume name"))
    }

    /// Provides a temporary directory. After a crash, the next daemon removes it.
    fn staged(&self, name: &str, work: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let staging = self.volumes.join(temporary_name(name));
        fs::create_dir_all(&staging)?;
        let (done, removed) = (work(&staging), remove_staged(&staging));
        done.and(removed)
    }
}

/// The path of the file that marks a volume as waiting for its dump; `None` while its image is not
/// mounted. The file follows the data through conversions and failovers.
pub fn dump_marker(home: &Path) -> Option<PathBuf> {
    let directory = state_directory(home);
    (Backing::of(home) != Backing::Unmounted).then(|| directory.join(AWAITING_DUMP))
}

/// Fails if the files are inaccessible, or if a finished copy is about to replace them.
pub(crate) fn check_usable(home: &Path, name: &str) -> Result<(), VolumeError> {
    let name = name.to_owned();
    let marker = home.join(match Backing::of(home) {
        Backing::Unmounted => return Err(VolumeError::Unmounted { name }),
        Backing::Plain => IMPORTED,
        Backing::Mounted => EXPORTED,
    });
    if marker.exists() { Err(VolumeError::Converting { name, marker }) } else { Ok(()) }
}

/// Fails if earlier flushes may have missed the other copy. On a fenced primary, DRBD reports the
/// writes that were frozen as successful, and only later ones fail.
pub(crate) fn confirm_writes(home: &Path) -> io::Result<()> {
    match Backing::of(home) {
        Backing::Plain => Ok(()),
        Backing::Mounted => bramble_durable::write(&state_directory(home).join("confirmed"), b""),
        Backing::Unmounted => Err(io::Error::other("the volume is no longer mounted on this node")),
    }
}

/// The mount point that a volume's link points into. An administrator's own link does not count.
pub(crate) fn mount_point(home: &Path) -> Option<PathBuf> {
    let target = fs::read_link(home.join(DATA)).ok()?;
    let point = target.parent()?;
    point.parent()?.ends_with(MOUNTS).then(|| point.to_owned())
}

/// The directory with a volume's `data` and the files that describe it.
pub(crate) fn state_directory(home: &Path) -> PathBuf {
    mount_point(home).unwrap_or_else(|| home.to_owned())
}

fn identity(volume: &VolumeCopy) -> VolumeIdentity {
    VolumeIdentity { id: volume.id, epoch: volume.epoch }
}

fn transfer(
    from: &Path,
    to: &Path,
    copy: impl FnOnce(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    // Opened first, so that the flush reports every write error since.
    let target = File::open(to)?;
    fs::create_dir(to.join(DATA))?;
    copy(from, to)?;
    copy_state(from, to)?;
    Ok(syncfs(target)?)
}

fn copy_state(from: &Path, to: &Path) -> io::Result<()> {
    STATE_FILES.iter().try_for_each(|name| match if_exists(fs::read(from.join(name)))? {
        Some(bytes) => bramble_durable::write(&to.join(name), &bytes),
        None => delete_file(&to.join(name), Reason::Scratch),
    })
}

fn exchange(new: &Path, current: &Path) -> io::Result<()> {
    renameat_with(CWD, new, CWD, current, RenameFlags::EXCHANGE)?;
    current.parent().map_or(Ok(()), sync_directory)
}

fn remove_staged(path: &Path) -> io::Result<()> {
    if_exists(delete_tree(path, Reason::Staged)).map(drop)
}

#[cfg(test)]
mod tests;
