//! Copies files out of and into a volume as tar archives.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Read},
};

use bramble_api_types::{
    files::{COMPANIONS, JOURNALS, SavedFile},
    trash::TrashCause,
};
use bramble_cluster::chain;
use bramble_images::{Files, UnpackOptions, decompressed};
use rustix::fs::syncfs;

use super::VolumeFiles;
use crate::{
    backup::BackupError,
    deletion::{Reason, delete},
    files::{
        access::Owners,
        database::{companions, has_journal, is_database, journals, suffixed},
        error::Result,
        merge::Merge,
        path::VolumePath,
        root::EntryRef,
        saved::Download,
        staging::ITEM,
    },
    tree::path_of,
};

impl VolumeFiles {
    /// Archives a path in the notation of `docker cp`, optionally under a new name.
    pub fn archive(self, path: String, name: Option<String>) -> Result<Download> {
        self.stat_path(&path)?;
        let files = Files::of_volume(&path_of(&self.root.directory))?;
        Ok(self.serve(Download::new(None, move |output| match name {
            Some(name) => Ok(files.pack_as(&path, &name, output)?),
            None => Ok(files.pack(&path, output)?),
        })))
    }

    /// [`Self::archive`], but a database comes with its journals. If it has any, the volume's
    /// containers are paused while the files are read, so that all are from one moment.
    pub fn archive_with_journals(self, path: String, name: Option<String>) -> Result<Download> {
        let info = self.stat_path(&path)?;
        let real = self.root.resolve_parent(&VolumePath::parse(&path)?)?;
        let parent = self.root.parent(&real)?;
        let entry = EntryRef(&parent, real.name());
        if self.root.only.is_some() || !is_database(entry) {
            return self.archive(path, name);
        } else if !has_journal(entry) {
            let mut download = self.archive(path, name)?;
            download.journals = Some(Vec::new());
            return Ok(download);
        }
        let lock = match self.volume.pause() {
            // A backup can hold the lock for hours. The client warns of the missing journal.
            Err(BackupError::Conflict(_)) => return self.archive(path, name),
            paused => paused?,
        };
        let files = Files::of_volume(&path_of(&self.root.directory))?;
        let name = name.unwrap_or(info.name);
        let suffixes = journals(entry);
        let announced = suffixes.clone();
        let mut archive = self.volume.spool(lock, move |output| {
            files.pack_with_suffixes(&path, &name, &suffixes, output).map_err(|error| chain(&error))
        })?;
        let mut download = self.serve(Download::new(None, move |output| {
            io::copy(&mut archive, output)?;
            Ok(())
        }));
        download.journals = Some(announced);
        Ok(download)
    }

    /// Merges a complete tar archive into a directory.
    pub fn extract(
        &self,
        path: &VolumePath,
        archive: impl Read,
        owners: Owners,
    ) -> Result<SavedFile> {
        let path = &self.root.resolve(path)?;
        let staging = self.stage(path)?;
        fs::create_dir(staging.item().path())?;
        let archive = self.volume.pace(decompressed(archive)?, &staging.directory);
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        let mut warnings =
            Files::of_volume(&staging.path())?.unpack_with_warnings(ITEM, archive, options)?;
        syncfs(&staging.directory)?;
        let top = staging.item().directory()?;
        let only = only_name(&top)?;
        if let Some(name) = &only
            && (self.root.only.is_some()
                || self
                    .volume
                    .mounted_file()
                    .is_some_and(|file| path.0.join(name).as_os_str() == file.as_str()))
        {
            warnings.extend(leave_out_journals(EntryRef(&top, name))?);
        }
        let is_link = |name| {
            self.root.directory(path).is_ok_and(|it| EntryRef(&it, name).path().is_symlink())
        };
        let (item, path) = match (&self.root.only, &only) {
            (Some(_), Some(only)) => (EntryRef(&top, only), path.clone()),
            // Among several files, two could be written to the same target.
            (None, Some(only))
                if EntryRef(&top, only).file().is_ok() && is_link(only.as_os_str()) =>
            {
                (EntryRef(&top, only), self.root.resolve(&VolumePath(path.0.join(only)))?)
            }
            _ => (staging.item(), path.clone()),
        };
        let is_open_to_all = owners != Owners::Archive && self.volume.is_shared_folder();
        let merge = Merge { owners, is_open_to_all, ..self.merge(TrashCause::Overwrite, &path) };
        let outcome = self.commit(item, &path, merge, || Ok(()))?;
        warnings.extend(outcome.warnings);
        // The owners of new files were set after the first flush.
        syncfs(&staging.directory)?;
        Ok(SavedFile { warnings, trash: outcome.trash, ..SavedFile::default() })
    }
}

/// The name of a directory's only entry. The journals and the index of a database do not count.
fn only_name(directory: &File) -> io::Result<Option<OsString>> {
    let entries = fs::read_dir(path_of(directory))?.take(COMPANIONS.len() + 2).flatten();
    let names = Vec::from_iter(entries.map(|entry| entry.file_name()));
    let Some(first) = names.iter().min() else { return Ok(None) };
    let entry = EntryRef(directory, first);
    let others = if is_database(entry) { companions(entry).len() } else { 0 };
    Ok((names.len() == others + 1).then(|| first.clone()))
}

/// Deletes the journals of a staged database, and returns warnings about those with contents.
fn leave_out_journals(database: EntryRef<'_>) -> io::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for suffix in companions(database) {
        let name = suffixed(database.1, suffix);
        let path = EntryRef(database.0, &name).path();
        if JOURNALS.contains(&suffix) && path.metadata()?.len() > 0 {
            warnings.push(format!(
                "the copy lacks the changes in {}, because the destination is a single file: stop \
                 the source's application and copy again, or mount a directory",
                name.display()
            ));
        }
        delete(&path, Reason::Scratch)?;
    }
    Ok(warnings)
}
