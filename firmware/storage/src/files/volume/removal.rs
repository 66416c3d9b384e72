//! Renames and deletes the files of a volume.

use std::{fs, path::Path};

use bramble_api_types::{files::SavedFile, trash::TrashCause};
use bramble_containers::LockedVolume;
use bramble_durable::if_exists;
use rustix::io::Errno;

use super::VolumeFiles;
use crate::{
    deletion::{Reason, delete},
    files::{
        database::{
            companions, database_of, is_database, is_part_of_database, journal_warning, suffixed,
        },
        displaced::Displaced,
        error::{FileError, Result},
        merge::rename_new,
        open_files::OpenFiles,
        path::VolumePath,
        rename::{clear_destination, rename_database},
        restart::Restart,
        root::EntryRef,
    },
};

/// How a file loses its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// What a process writes to the open file still reaches the volume.
    Rename,
    Deletion,
}

impl VolumeFiles {
    /// Renames a file or directory. The new path must not exist.
    pub fn rename_path(&self, from: &VolumePath, to: &VolumePath) -> Result<SavedFile> {
        let lock = self.lock()?;
        let (from, to) = (self.removable(from, &lock)?, self.root.resolve_parent(to)?);
        if to.0.starts_with(&from.0) && to != from {
            return Err(FileError::Invalid("a directory cannot be moved into itself"));
        }
        let source = self.root.parent(&from)?;
        let target = if_exists(self.root.parent(&to))?;
        let target =
            target.ok_or(FileError::Invalid("the destination directory does not exist"))?;
        let old = EntryRef(&source, from.name());
        let new = EntryRef(&target, to.name());
        old.status()?.ok_or(FileError::Missing)?;
        let is_unit = is_database(old);
        if new.status()?.is_some() {
            return Err(Errno::EXIST.into());
        } else if is_unit {
            clear_destination(old, new)?;
        }
        let affected = if database_of(new).is_some() { &to } else { &from };
        self.with_databases_closed(affected, Removal::Rename, lock, || {
            if old.status()?.is_none() {
                return Err(FileError::Conflict(
                    "its application deleted it when the volume's containers were restarted"
                        .to_owned(),
                ));
            }
            let outcome = self.keep_databases(&from, &to)?;
            if is_unit {
                rename_database(&self.volume, &self.root, old, new)?;
            } else {
                rename_new(old, new)?;
            }
            target.sync_all()?;
            source.sync_all()?;
            Ok(outcome)
        })
    }

    /// Deletes a file, a symbolic link itself, or a directory. Returns the entry of the trash that has
    /// it, unless the deletion `is_permanent` or the directory was empty.
    pub fn remove_path(
        &self,
        path: &VolumePath,
        is_recursive: bool,
        is_permanent: bool,
    ) -> Result<SavedFile> {
        let lock = self.lock()?;
        let path = self.removable(path, &lock)?;
        let parent = self.root.parent(&path)?;
        let entry = EntryRef(&parent, path.name());
        if entry.path().symlink_metadata()?.is_dir() && !is_recursive {
            fs::remove_dir(entry.path())?;
            parent.sync_all()?;
            return Ok(SavedFile::default());
        }
        self.with_databases_closed(&path, Removal::Deletion, lock, || {
            let database = database_of(entry).filter(|_| entry.file().is_ok());
            let changed = VolumePath(path.0.with_file_name(database.unwrap_or(entry.1)));
            let mut displaced =
                Displaced::new(&self.volume, &self.root, TrashCause::Deletion, &changed);
            if let Some(name) = database.filter(|_| !is_permanent) {
                displaced.copy_database(EntryRef(&parent, name), &changed.0)?;
            }
            let is_unit = is_database(entry);
            if is_permanent {
                delete(&entry.path(), Reason::Requested)?;
                for suffix in companions(entry).into_iter().filter(|_| is_unit) {
                    delete(
                        &EntryRef(&parent, &suffixed(entry.1, suffix)).path(),
                        Reason::Requested,
                    )?;
                }
            } else if is_unit {
                displaced.take_database(entry, &path.0)?;
            } else if entry.status()?.is_some() {
                // An application may delete its journal when it stops.
                displaced.take(entry, &path.0)?;
            }
            // The change must be on the disk before an application starts and uses these names.
            parent.sync_all()?;
            let warnings = Vec::from_iter(database.map(|_| journal_warning(&path.0)));
            Ok(SavedFile { warnings, trash: displaced.finish()?, ..SavedFile::default() })
        })
    }

    /// Copies the databases that lose or gain a journal by a rename to the trash.
    fn keep_databases(&self, from: &VolumePath, to: &VolumePath) -> Result<SavedFile> {
        let source = self.root.parent(from)?;
        let target = self.root.parent(to)?;
        let old = EntryRef(&source, from.name());
        let losing = database_of(old);
        let gaining = database_of(EntryRef(&target, to.name()));
        let mut outcome = SavedFile::default();
        if losing.or(gaining).is_none() || old.file().is_err() {
            return Ok(outcome);
        }
        // Any other source is kept too, because SQLite deletes a file with the name of a journal.
        let first = VolumePath(from.0.with_file_name(losing.unwrap_or(old.1)));
        let last = gaining.map_or_else(|| first.0.clone(), |name| to.0.with_file_name(name));
        let common = first.0.ancestors().find(|above| last.starts_with(above));
        let common = VolumePath(common.map(Path::to_owned).unwrap_or_default());
        let mut displaced =
            Displaced::new(&self.volume, &self.root, TrashCause::Overwrite, &common);
        displaced.await_file(old, &last)?;
        displaced.copy_database(EntryRef(&source, first.name()), &first.0)?;
        outcome.warnings.extend(losing.map(|_| journal_warning(&from.0)));
        if let Some(name) = gaining {
            displaced.copy_database(EntryRef(&target, name), &last)?;
            outcome.warnings.push(journal_warning(&to.0));
        }
        outcome.trash = displaced.finish()?;
        Ok(outcome)
    }

    /// Moves or deletes a path. If that affects a database, the volume's containers stop meanwhile.
    fn with_databases_closed(
        &self,
        path: &VolumePath,
        removal: Removal,
        lock: LockedVolume,
        change: impl FnOnce() -> Result<SavedFile>,
    ) -> Result<SavedFile> {
        let parent = self.root.parent(path)?;
        let entry = EntryRef(&parent, path.name());
        if !self.volume.is_in_use(&lock) {
            return change();
        }
        let open = OpenFiles::scan();
        let loses_writes = |file: EntryRef<'_>| {
            removal == Removal::Deletion
                && matches!(file.status(), Ok(Some(status)) if open.is_updated_in_place(&status))
        };
        let restart = if entry.directory().is_ok() {
            open.has_below(&self.root, path, |file| is_database(file) || loses_writes(file))
                .then_some(Restart::BusyDirectory)
        } else if is_database(entry) {
            Some(Restart::Database)
        } else if is_part_of_database(entry) {
            Some(Restart::PartOfDatabase)
        } else {
            loses_writes(entry).then_some(Restart::BusyFile)
        };
        let Some(restart) = restart else { return change() };
        let mut outcome = self.volume.while_stopped(lock, change)??;
        outcome.warnings.push(restart.warning(&path.0));
        Ok(outcome)
    }

    /// Resolves a path that no mount depends on.
    fn removable(&self, path: &VolumePath, lock: &LockedVolume) -> Result<VolumePath> {
        let path = self.root.resolve_parent(path)?;
        let is_mounted_file =
            self.volume.mounted_file().is_some_and(|name| path.0 == Path::new(name));
        if path.is_root() || self.root.only.is_some() || is_mounted_file {
            return Err(FileError::Invalid("it is the volume itself"));
        }
        match self
            .mounts_at(EntryRef(&self.root.parent(&path)?, path.name()), lock, |_| true)?
            .is_empty()
        {
            true => Ok(path),
            false => Err(FileError::Conflict(
                "a running container mounts it: stop the container first".to_owned(),
            )),
        }
    }
}
