//! This node's trash: the files that restores, rollbacks and edits have displaced. Everything here
//! blocks.
//!
//! An *item* holds files of one volume. The items that one command creates, on any nodes, form an
//! *entry*. These invariants hold:
//!
//! - An item is on the file system of its volume, so files enter it by a rename. That of a
//!   replicated volume is inside the image, and fails over with it.
//! - An item's record is flushed before it receives files, and is deleted after them.
//! - An item that is partly deleted is never listed or restored.

mod comparison;
mod item;
mod layers;
mod loan;
mod record;
mod salvage;

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use bramble_api_types::trash::TrashCause;
use bramble_containers::{Backing, Layout, Volume};
use bramble_durable::{if_exists, sync_directory};
use bramble_images::Files;
use rustix::fs::{CWD, RenameFlags, renameat_with};

pub(crate) use self::{comparison::require_archived, item::Item, loan::Loan};
pub use self::{
    record::{Place, Record},
    salvage::salvage,
};
use crate::{
    deletion::{Reason, delete},
    tree,
};

/// Begins the name under which the file routes serve an item. No volume has such a name.
pub const VOLUME_PREFIX: &str = "trash@";
/// Begins the name of an item's directory.
const PREFIX: &str = "+trash-";

#[derive(Debug, Clone)]
pub(crate) struct Trash {
    volumes: PathBuf,
}

impl Trash {
    pub(crate) fn new(layout: &Layout) -> Self {
        Self { volumes: layout.volumes() }
    }

    /// Every item, or the reason why it cannot be read.
    pub(crate) fn items(&self) -> io::Result<Vec<io::Result<Item>>> {
        let mut items = Vec::new();
        for home in self.homes()? {
            match directories_in(&home) {
                Ok(all) => items.extend(all.iter().filter_map(|path| Item::open(path).transpose())),
                Err(error) => items.push(Err(error)),
            }
        }
        Ok(items)
    }

    pub(crate) fn find(&self, key: &str) -> io::Result<Option<Item>> {
        if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Ok(None);
        }
        for home in self.homes()? {
            let found = Item::open(&home.join(format!("{PREFIX}{key}")))?;
            if let Some(item) = found.filter(|item| !item.is_deleted()) {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// Creates an empty item to which the entries of `directory` can be renamed. If none of the
    /// node's own directories allows that, the files are hidden in the first suitable `fallbacks`.
    pub(crate) fn create(
        &self,
        record: Record,
        directory: &Path,
        fallbacks: &[&Path],
    ) -> io::Result<Item> {
        let mount = tree::mount_of(directory)?;
        let is_near = |path: &Path| tree::mount_of(path).is_ok_and(|other| other == mount);
        let mut homes = [self.volumes.clone()].into_iter().chain(self.image_of(&record.volume));
        if let Some(home) = homes.find(|home| is_near(home)) {
            return Item::create(home.join(format!("{PREFIX}{}", record.key)), record);
        }
        let mut failure = io::Error::other("its disk has no place for the trash");
        for parent in fallbacks.iter().filter(|parent| is_near(parent)) {
            // Backups, moves and checkpoints leave out this prefix.
            let name = format!("{}trash-{}", Files::CHECKPOINT_PREFIX, record.key);
            let holder = parent.canonicalize()?.join(name);
            match DirBuilder::new().recursive(true).mode(0o700).create(&holder) {
                Ok(()) => {
                    sync_directory(parent)?;
                    let created = self.refer_to(record, Place::Hidden(holder.clone()));
                    return created.inspect_err(|_| drop(fs::remove_dir(holder)));
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Creates an item whose files are outside its own directory.
    pub(crate) fn refer_to(&self, record: Record, place: Place) -> io::Result<Item> {
        let directory = self.volumes.join(format!("{PREFIX}{}", record.key));
        Item::create(directory, Record { place, ..record })
    }

    /// Moves `files` out of the directory `staging` into a new item. If they are gone, it returns the
    /// item of an earlier attempt.
    pub(crate) fn put(
        &self,
        record: Record,
        files: &Path,
        staging: &Path,
    ) -> io::Result<Option<Item>> {
        if if_exists(files.symlink_metadata())?.is_none() {
            return self.find(&record.key);
        }
        let item = self.create(record, staging, staging.parent().as_slice())?;
        item.receive(files).map(|()| Some(item))
    }

    /// Copies the items out of a replicated volume's image, which is about to be deleted.
    pub(crate) fn export(&self, image: &Path) -> io::Result<()> {
        for directory in directories_in(image)? {
            let name = directory.file_name().unwrap_or_default();
            if self.volumes.join(name).try_exists()? {
                continue;
            }
            // The daemon deletes hidden directories at startup.
            let copy = self.volumes.join(format!(".{}", name.display()));
            if let Err(error) = tree::sync::copy(&directory, &copy, || false) {
                delete(&copy, Reason::Scratch)?;
                let reason = format!("cannot copy its trash (see `bramble trash`): {error}");
                return Err(io::Error::new(error.kind(), reason));
            }
            bramble_durable::rename(&copy, &self.volumes.join(name))?;
        }
        Ok(())
    }

    /// Whether an item's files are reachable only while its volume is mounted.
    pub(crate) fn needs_mount(&self, item: &Item) -> bool {
        let volume = &item.record.volume;
        let volumes = self.volumes.canonicalize().unwrap_or_else(|_| self.volumes.clone());
        !volume.starts_with('/') && item.data().starts_with(volumes.join(volume))
    }

    /// The directories that can hold items.
    pub(crate) fn homes(&self) -> io::Result<Vec<PathBuf>> {
        let mut homes = vec![self.volumes.clone()];
        for entry in if_exists(fs::read_dir(&self.volumes))?.into_iter().flatten() {
            homes.extend(self.image_of(&entry?.file_name().to_string_lossy()));
        }
        Ok(homes)
    }

    /// The mount point of a replicated volume of which this node is the primary.
    fn image_of(&self, volume: &str) -> Option<PathBuf> {
        let home = self.volumes.join(volume);
        if volume.starts_with('/') || Backing::of(&home) != Backing::Mounted {
            return None;
        }
        Some(fs::read_link(home.join("data")).ok()?.parent()?.to_owned())
    }
}

/// Moves the files of an unused plain volume into a new entry, and leaves the volume empty. A volume
/// with driver options is left alone, because its removal deletes no files. Returns the entry's ID.
pub fn take_volume(layout: &Layout, volume: &Volume) -> io::Result<Option<String>> {
    let home = layout.volumes().join(&volume.name);
    if !volume.options.is_empty() || Backing::of(&home) != Backing::Plain {
        return Ok(None);
    }
    let files = home.join("data");
    if fs::read_dir(&files)?.next().is_none() {
        return Ok(None);
    }
    let labels = volume.labels.clone();
    let record = Record { labels, ..Record::single(&volume.name, TrashCause::Overwrite)? };
    let mut item = Trash::new(layout).create(record, &home, &[])?;
    let _lock = item.lock()?;
    let data = item.data();
    // With an exchange, the volume has a directory at every moment.
    fs::create_dir(&data)?;
    renameat_with(CWD, &files, CWD, &data, RenameFlags::EXCHANGE)?;
    data.parent().map_or(Ok(()), sync_directory)?;
    sync_directory(&home)?;
    Ok(Some(item.record.entry().to_owned()))
}

fn directories_in(home: &Path) -> io::Result<Vec<PathBuf>> {
    let mut directories = Vec::new();
    for entry in if_exists(fs::read_dir(home))?.into_iter().flatten() {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
            directories.push(entry.path());
        }
    }
    Ok(directories)
}

#[cfg(test)]
mod tests;
