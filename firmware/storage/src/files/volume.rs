//! The operations on the files of one volume on this node.

mod archives;
mod removal;

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

use bramble_api_types::{
    files::{Existing, FilePage, JOURNALS, PageRequest, RestoredFiles, SavedFile},
    trash::TrashCause,
};
use bramble_containers::LockedVolume;
use bramble_durable::{if_exists, paced::PacedWriter};
use bramble_images::{FileInfo, Files};
use rustix::{fs::syncfs, io::Errno};

use super::{
    access::{Owner, create_directories, inherit},
    database::{has_journal, is_database, suffixed},
    displaced::Displaced,
    error::{FileError, NOT_A_FILE, Result},
    merge::{Merge, rename_new},
    open_files::OpenFiles,
    path::{DEPTH_MAX, VolumePath},
    root::{EntryRef, Identity, Root, identity},
    saved::{CHUNK_BYTES, Download, SavedFiles},
    staging::{ITEM, Staging},
};
use crate::{
    backup::OpenVolume,
    tree::{self, path_of},
};

/// The existing file that a save may replace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The file must not exist.
    Absent,
    /// The version that [`VolumeFiles::read`] returned.
    Version(String),
    /// Any regular file.
    Any,
}

/// The files of a volume or bind mount.
#[derive(Debug)]
pub struct VolumeFiles {
    /// Closed first, so that the volume can be unmounted.
    root: Root,
    volume: OpenVolume,
}

impl VolumeFiles {
    /// Opens a volume's top directory.
    pub fn open(volume: OpenVolume) -> Result<Self> {
        Ok(Self { root: Root::open(&volume.path)?, volume })
    }

    /// Describes a path, with a page of its entries if it is a directory.
    pub fn list(&self, path: &VolumePath, request: &PageRequest) -> Result<FilePage> {
        let is_single_file = self.root.only.is_some() || self.volume.mounted_file().is_some();
        Ok(FilePage { is_single_file, ..self.root.list(path, request)? })
    }

    /// Reads a file for editing, and returns its version too.
    pub fn read(&self, path: &VolumePath) -> Result<(Vec<u8>, String)> {
        let path = self.root.resolve(path)?;
        EntryRef(&self.root.parent(&path)?, path.name()).read()
    }

    /// Opens a file, or a directory as a tar archive.
    pub fn download(self, path: &VolumePath) -> Result<Download> {
        let real = self.root.resolve(path)?;
        let download = Download::of(EntryRef(&self.root.parent(&real)?, real.name()), path.name())?;
        Ok(self.serve(download))
    }

    /// Describes a path in the notation of `docker cp`.
    pub fn stat_path(&self, path: &str) -> Result<FileInfo> {
        let parsed = VolumePath::parse(path)?;
        if self.root.only.is_some()
            && (parsed.is_root() || !path.ends_with(&*parsed.name().to_string_lossy()))
        {
            return self.root.resolve(&parsed).and(Err(FileError::Missing));
        }
        let files = Files::of_volume(&path_of(&self.root.directory))?;
        let info = files.stat_path(path)?;
        match info.link_target.is_empty() {
            true => self.root.resolve(&parsed)?,
            false => self.root.resolve_parent(&parsed)?,
        };
        Ok(info)
    }

    /// Creates or replaces a file, completely or not at all.
    pub fn save(
        &self,
        path: &VolumePath,
        condition: &Condition,
        data: impl Read,
    ) -> Result<SavedFile> {
        let path = &self.root.resolve(path)?;
        self.check(path, condition)?;
        let staging = self.stage(path)?;
        let mut data =
            BufReader::with_capacity(CHUNK_BYTES, self.volume.pace(data, &staging.directory));
        io::copy(&mut data, &mut PacedWriter::new(&File::create_new(staging.item().path())?))?;
        let directory = self.root.nearest(path)?;
        inherit(staging.item(), Owner::of(&directory)?, &directory)?;
        let version = match staging.item().read() {
            Err(FileError::TooLarge) if !matches!(condition, Condition::Version(_)) => {
                String::new()
            }
            read => read?.1,
        };
        let merge = self.merge(TrashCause::Overwrite, path);
        let outcome = self.commit(staging.item(), path, merge, || self.check(path, condition))?;
        Ok(SavedFile { version, warnings: outcome.warnings, trash: outcome.trash })
    }

    /// Copies a file or directory of a backup to the path `to`.
    pub fn restore(
        &self,
        backup: &SavedFiles,
        from: &VolumePath,
        to: &VolumePath,
        existing: Existing,
    ) -> Result<RestoredFiles> {
        let to = &self.root.resolve_parent(to)?;
        let staging = self.stage(to)?;
        let mut warnings = backup.extract(from, &staging, &self.volume)?;
        if self.root.only.is_none() && is_database(staging.item()) {
            for suffix in JOURNALS {
                let journal = VolumePath(suffixed(from.0.as_os_str(), suffix).into());
                match backup.list(&journal, &PageRequest::default()) {
                    Err(FileError::Missing | FileError::Invalid(_)) => continue,
                    listed => listed?,
                };
                let scratch = self.stage(to)?;
                warnings.extend(backup.extract(&journal, &scratch, &self.volume)?);
                let name = suffixed(ITEM.as_ref(), suffix);
                rename_new(scratch.item(), EntryRef(&staging.directory, &name))?;
            }
        }
        syncfs(&staging.directory)?;
        let outcome = RestoredFiles { warnings, ..RestoredFiles::default() };
        let merge =
            Merge { is_restore: true, existing, outcome, ..self.merge(TrashCause::Restore, to) };
        self.commit(staging.item(), to, merge, || Ok(()))
    }

    /// Moves the files of an item of the trash back. `path` is the one in its record.
    pub fn restore_from_trash(&self, key: &str, path: &VolumePath) -> Result<RestoredFiles> {
        let mut item = self.volume.trash().find(key)?.ok_or(FileError::Missing)?;
        let _lock = item.lock()?;
        if item.lacks_awaited_file() {
            return Err(FileError::Invalid(
                "the entry is incomplete, because its command was interrupted: check the volume's files",
            ));
        }
        let saved = Root::open(&item.files()?)?;
        // The journals of a database are beside it.
        let is_whole = self.root.only.is_some() || saved.directory(path).is_ok();
        let mut from = path.parent().filter(|_| !is_whole).unwrap_or_else(|| path.clone());
        // Missing directories return from the item too, with their owners and modes.
        while let Some(above) = from.parent()
            && self.check(&above, &Condition::Absent).is_ok()
        {
            from = above;
        }
        let parent = saved.parent(&from)?;
        let mut files = EntryRef(&parent, from.name());
        let to = self.root.resolve_parent(&from)?;
        let staging = self.stage(&to)?;
        let changed = self.root.resolve_parent(path)?;
        // A merge of several steps works on a copy, so that an interruption leaves the item whole.
        let is_one_rename = item.record.cause == TrashCause::Deletion
            && !saved.parent(path).is_ok_and(|above| has_journal(EntryRef(&above, path.name())))
            && self.check(&changed, &Condition::Absent).is_ok()
            && tree::mount_of(&path_of(&parent))? == tree::mount_of(&staging.path())?;
        if !is_one_rename {
            let source = item.data().join(&from.0);
            tree::sync::copy(&source, &staging.item().path(), || false)?;
            files = staging.item();
        }
        let merge = Merge { is_restore: true, ..self.merge(TrashCause::Undo, &changed) };
        let outcome = self.commit(files, &to, merge, || Ok(()))?;
        item.delete()?;
        Ok(outcome)
    }

    /// Creates a directory and its missing parents.
    pub fn create_directory(&self, path: &VolumePath) -> Result<()> {
        let _lock = self.lock()?;
        let path = self.root.resolve(path)?;
        self.check(&path, &Condition::Absent)?;
        create_directories(&self.root, &path).map(drop)
    }

    /// Sets the owner of a path. Symbolic links below it are changed, not followed.
    pub fn set_owner(&self, path: &VolumePath, owner: Owner, is_recursive: bool) -> Result<()> {
        let _lock = self.lock()?;
        let path = self.root.resolve_parent(path)?;
        let parent = self.root.parent(&path)?;
        let top = EntryRef(&parent, path.name());
        owner.set(top).map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::PERM | Errno::OPNOTSUPP) => FileError::Conflict(
                "its disk or share does not allow that: set the owner in the mount options or on the server".to_owned(),
            ),
            _ => error.into(),
        })?;
        if is_recursive {
            top.walk(DEPTH_MAX, &mut |entry, _| Ok(if_exists(owner.set(entry)).map(drop)?))?;
        }
        Ok(syncfs(parent)?)
    }

    /// Keeps the volume mounted during a download.
    fn serve(self, download: Download) -> Download {
        Download::new(download.length, move |output| download.write(&mut self.volume.watch(output)))
    }

    fn check(&self, path: &VolumePath, condition: &Condition) -> Result<()> {
        let parent = if_exists(self.root.parent(path))?;
        let entry = parent.as_ref().map(|parent| EntryRef(parent, path.name()));
        let status = entry.map(EntryRef::status).transpose()?.flatten();
        let changed = |how| Err(FileError::Changed(format!("it was {how} after you opened it")));
        match (condition, entry.zip(status)) {
            (Condition::Version(_), None) => changed("deleted"),
            (Condition::Absent, Some(_)) => Err(Errno::EXIST.into()),
            (_, Some((_, status))) if !status.is_file() => Err(NOT_A_FILE),
            (Condition::Version(expected), Some((entry, _))) => match entry.read() {
                Ok((_, version)) if version == *expected => Ok(()),
                Ok(_) | Err(FileError::TooLarge) => changed("changed"),
                Err(error) => Err(error),
            },
            _ => Ok(()),
        }
    }

    fn merge(&self, cause: TrashCause, path: &VolumePath) -> Merge<'_> {
        Merge::new(&self.root, Displaced::new(&self.volume, &self.root, cause, path))
    }

    fn stage(&self, path: &VolumePath) -> Result<Staging> {
        self.volume.check_writable()?;
        Ok(Staging::near(&self.root.nearest(path)?, &self.root.directory, &self.volume.scratch())?)
    }

    fn commit(
        &self,
        item: EntryRef<'_>,
        path: &VolumePath,
        mut merge: Merge<'_>,
        check: impl FnOnce() -> Result<()>,
    ) -> Result<RestoredFiles> {
        if self.root.only.is_some() && item.file().is_err() {
            return Err(FileError::Invalid(
                "only one regular file can replace a single-file volume",
            ));
        }
        let mut lock = self.lock()?;
        let parent = match if_exists(self.root.parent(path))? {
            Some(parent) => parent,
            None => create_directories(&self.root, &path.parent().unwrap_or_default())?,
        };
        let entry = EntryRef(&parent, path.name());
        let is_in_use = self.volume.is_in_use(&lock);
        if is_in_use && merge.existing == Existing::Replace && entry.status()?.is_some() {
            merge.open_files = OpenFiles::scan();
        }
        merge.check(item, entry, &path.0)?;
        // A program that has a database open would keep writing to the replaced file.
        let restart = merge.restart_warning().filter(|_| is_in_use);
        if merge.existing == Existing::Replace && restart.is_none() {
            merge.mounted = self.mounts_at(entry, &lock, Path::is_file)?;
        }
        if !merge.mounted.is_empty() {
            // Containers must not read a file while its inode is rewritten.
            self.volume.pause_users(&mut lock)?;
        }
        // A bind mount's inode also identifies its series of backups.
        merge
            .mounted
            .extend(entry.status()?.filter(|_| self.root.only.is_some()).as_ref().map(identity));
        check()?;
        if let Some(warning) = restart {
            self.volume.while_stopped(lock, || merge.apply(item, entry, &path.0))??;
            merge.outcome.warnings.push(warning);
        } else {
            merge.apply(item, entry, &path.0)?;
        }
        Ok(merge.outcome)
    }

    fn lock(&self) -> Result<LockedVolume> {
        let lock = self.volume.lock()?;
        let top = |root: &Root| root.directory.metadata().map(|status| identity(&status)).ok();
        match Root::open(&self.volume.path).is_ok_and(|now| top(&now) == top(&self.root)) {
            true => Ok(lock),
            false => Err(FileError::Conflict(
                "the volume was moved, restored or removed meanwhile: try again".to_owned(),
            )),
        }
    }

    /// The wanted sources of running containers' mounts, at or below a place.
    fn mounts_at(
        &self,
        entry: EntryRef<'_>,
        lock: &LockedVolume,
        is_wanted: fn(&Path) -> bool,
    ) -> Result<BTreeSet<Identity>> {
        let Some(top) = entry.status()?.as_ref().map(identity) else { return Ok(BTreeSet::new()) };
        let of = |path: &Path| path.metadata().ok().as_ref().map(identity);
        let mut sources = self.volume.mount_sources(lock);
        sources.retain(|it| is_wanted(it) && it.ancestors().any(|above| of(above) == Some(top)));
        Ok(sources.iter().filter_map(|source| of(source)).collect())
    }
}
