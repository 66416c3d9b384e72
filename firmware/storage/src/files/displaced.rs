//! Collects the files that one change deletes or overwrites in an item of the trash.
//!
//! The item has the layout of its volume, and is created when it gets its first file.
//!
//! A database and its journal cannot move in one step. One of them is therefore copied first, and
//! the item counts once the other has been renamed into it.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use bramble_api_types::trash::TrashCause;
use bramble_durable::{paced::PacedWriter, sync_directory};
use rustix::fs::{AtFlags, Mode, fstatfs, linkat, mkdirat, renameat, syncfs};

use super::{
    access::if_supported,
    database::{companions, journals, suffixed},
    error::{FileError, Result},
    path::{VolumePath, text_of},
    root::{EntryRef, Root},
};
use crate::{
    backup::OpenVolume,
    deletion::{Reason, delete},
    trash::{Item, Record},
    tree::{self, copy_attributes, path_of},
};

const TMPFS_MAGIC: i128 = 0x0102_1994;

#[derive(Debug)]
pub(super) struct Displaced<'a> {
    volume: &'a OpenVolume,
    root: &'a Root,
    cause: TrashCause,
    /// The file or directory that is being changed.
    path: VolumePath,
    item: Option<LockedItem>,
    has_files: bool,
}

#[derive(Debug)]
struct LockedItem {
    item: Item,
    data: File,
    _lock: File,
}

impl<'a> Displaced<'a> {
    pub(super) fn new(
        volume: &'a OpenVolume,
        root: &'a Root,
        cause: TrashCause,
        path: &VolumePath,
    ) -> Self {
        Self { volume, root, cause, path: path.clone(), item: None, has_files: false }
    }

    /// Moves an entry out of the volume. `path` is its path there.
    pub(super) fn take(&mut self, entry: EntryRef<'_>, path: &Path) -> Result<()> {
        if self.is_in_memory(entry)? {
            return Ok(delete(&entry.path(), Reason::Requested).map(drop)?);
        }
        let parent = self.parent(entry, path).map_err(refusal)?;
        renameat(entry.0, entry.1, &parent, entry.1)?;
        self.has_files = true;
        Ok(parent.sync_all()?)
    }

    /// Keeps a file that is about to be replaced, by a hard link unless its inode `is_rewritten`.
    pub(super) fn keep(
        &mut self,
        entry: EntryRef<'_>,
        path: &Path,
        is_rewritten: bool,
    ) -> Result<()> {
        if self.is_in_memory(entry)? {
            return Ok(());
        }
        let parent = self.parent(entry, path).map_err(refusal)?;
        let kept = EntryRef(&parent, entry.1);
        let link = || linkat(entry.0, entry.1, kept.0, kept.1, AtFlags::empty());
        if kept.status()?.is_some() {
            return Ok(());
        } else if is_rewritten || link().is_err() {
            // FAT and some shares have no hard links.
            let Ok(file) = entry.file() else { return self.take(entry, path) };
            self.copy(&file, kept).map_err(refusal)?;
        }
        self.has_files = true;
        Ok(())
    }

    /// Moves a database out of the volume. An application that starts after an interruption deletes
    /// a journal without a database, so the item gets the journals first.
    pub(super) fn take_database(&mut self, database: EntryRef<'_>, path: &Path) -> Result<()> {
        self.await_file(database, path)?;
        self.copy_journals(database, path)?;
        self.take(database, path)?;
        self.take_companions(database, path)
    }

    /// Keeps a database that is about to be replaced, and moves its journals out of the volume.
    pub(super) fn keep_database(&mut self, database: EntryRef<'_>, path: &Path) -> Result<()> {
        if let Some(suffix) = journals(database).first() {
            self.await_file(database, &path.with_file_name(suffixed(database.1, suffix)))?;
        }
        // If the replacement is interrupted, the application writes to this inode again.
        self.keep(database, path, true)?;
        self.take_companions(database, path)
    }

    /// Copies a closed database with its journals, before only a journal changes. A journal fits one
    /// state of its database, so it cannot be restored alone.
    pub(super) fn copy_database(&mut self, database: EntryRef<'_>, path: &Path) -> Result<()> {
        if self.is_in_memory(database)? {
            return Ok(());
        }
        let parent = self.parent(database, path).map_err(refusal)?;
        if EntryRef(&parent, database.1).status()?.is_some() {
            return Ok(());
        }
        let had_files = self.has_files;
        let copied =
            self.copy_journals(database, path).and_then(|()| self.keep(database, path, true));
        if copied.is_err() {
            for suffix in journals(EntryRef(&parent, database.1)) {
                delete(&EntryRef(&parent, &suffixed(database.1, suffix)).path(), Reason::Scratch)?;
            }
            self.has_files = had_files;
        }
        copied?;
        Ok(syncfs(&parent)?)
    }

    /// Moves the journals and the index of a database, which need not exist, out of the volume.
    pub(super) fn take_companions(&mut self, database: EntryRef<'_>, path: &Path) -> Result<()> {
        for suffix in companions(database) {
            let name = suffixed(database.1, suffix);
            self.take(EntryRef(database.0, &name), &path.with_file_name(&name))?;
        }
        Ok(database.0.sync_all()?)
    }

    /// Flushes the item, and returns the ID of its entry.
    pub(super) fn finish(&self) -> io::Result<Option<String>> {
        let Some(locked) = &self.item else { return Ok(None) };
        syncfs(&locked.data)?;
        Ok(Some(locked.item.record.entry().to_owned()))
    }

    /// Creates the item if there is none, so that it counts only once it has the file at `path`.
    pub(super) fn await_file(&mut self, neighbour: EntryRef<'_>, path: &Path) -> Result<()> {
        if self.item.is_none() && !self.is_in_memory(neighbour)? {
            self.item = Some(self.create(neighbour, path).map_err(refusal)?);
        }
        Ok(())
    }

    fn copy_journals(&mut self, database: EntryRef<'_>, path: &Path) -> Result<()> {
        for suffix in journals(database) {
            let name = suffixed(database.1, suffix);
            self.keep(EntryRef(database.0, &name), &path.with_file_name(&name), true)?;
        }
        Ok(())
    }

    fn copy(&self, file: &File, to: EntryRef<'_>) -> io::Result<()> {
        let copy = bramble_durable::PendingFile::create(&to.path())?;
        io::copy(&mut self.volume.pace(file, to.0), &mut PacedWriter::new(copy.file()))?;
        if_supported(copy_attributes(file, copy.file()))?;
        copy.commit()
    }

    /// A volume in memory has no trash, which would take its space and vanish with it.
    fn is_in_memory(&self, entry: EntryRef<'_>) -> io::Result<bool> {
        Ok(i128::from(fstatfs(entry.0)?.f_type) == TMPFS_MAGIC
            && tree::mount_of(&path_of(entry.0))? != tree::mount_of(&self.volume.scratch())?)
    }

    /// Opens the directory in the item that receives `path`.
    fn parent(&mut self, entry: EntryRef<'_>, path: &Path) -> io::Result<File> {
        let locked = match self.item.take() {
            Some(locked) => locked,
            None => self.create(entry, &path.with_file_name(entry.1))?,
        };
        let mut directory = self.item.insert(locked).data.try_clone()?;
        let mut original = VolumePath::default();
        for name in path.parent().into_iter().flatten() {
            original.0.push(name);
            let is_new = EntryRef(&directory, name).status()?.is_none();
            if is_new {
                mkdirat(&directory, name, Mode::from_raw_mode(0o755))?;
            }
            directory = EntryRef(&directory, name).directory()?;
            if is_new && let Ok(model) = self.root.directory(&original) {
                if_supported(copy_attributes(&model, &directory))?;
            }
        }
        Ok(directory)
    }

    fn create(&self, entry: EntryRef<'_>, awaited: &Path) -> io::Result<LockedItem> {
        let top = self.volume.path.canonicalize()?;
        let directory: PathBuf = path_of(entry.0).canonicalize()?;
        // Beside the volume if possible, where its containers do not see it.
        let mut fallbacks =
            Vec::from_iter(directory.ancestors().filter(|path| path.starts_with(&top)));
        fallbacks.extend(top.parent());
        fallbacks.reverse();
        let path = Some(format!("/{}", text_of(self.path.0.as_os_str())));
        let awaited_file = awaited.to_str().map(str::to_owned);
        let record =
            Record { path, awaited_file, ..Record::single(self.volume.name(), self.cause)? };
        let mut item = self.volume.trash().create(record, &directory, &fallbacks)?;
        let _lock = item.lock()?;
        let data = item.data();
        fs::create_dir(&data).inspect_err(|_| drop(item.delete()))?;
        data.parent().map_or(Ok(()), sync_directory)?;
        Ok(LockedItem { data: File::open(item.files()?)?, item, _lock })
    }
}

impl Drop for Displaced<'_> {
    fn drop(&mut self) {
        if let Some(locked) = self.item.as_ref().filter(|_| !self.has_files)
            && let Err(error) = locked.item.delete()
        {
            tracing::warn!(%error, "failed to delete an empty item in the trash");
        }
    }
}

fn refusal(error: io::Error) -> FileError {
    match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => error.into(),
        _ => FileError::Conflict(format!(
            "the trash cannot keep it ({error}): free some space, or delete it with `bramble volume \
             files rm --permanent`"
        )),
    }
}
