//! Puts the files that a revert has displaced in the trash. Everything here blocks.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_api_types::trash::{TrashCause, undo_advice};
use bramble_cluster::{Labels, operation::DISPLACED_LABEL};
use bramble_containers::Replacement;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    revert::IRREPLACEABLE,
    store::{BEGUN, REVERTED, SEALED, Store},
};
use crate::{
    deletion::{Reason, delete},
    free_space::is_short,
    trash::{Place, Record, Trash},
    tree,
};

/// Marks displaced files that an earlier release has deleted for their space.
const DROPPED: &str = "dropped";
/// Marks displaced files that have become a volume.
const KEPT: &str = "kept";
/// Marks that the trash has had an item for kept files. The owner may have deleted it since.
const LISTED: &str = "listed";

/// A `.newer-ID` volume or directory.
pub(super) struct Kept {
    path: PathBuf,
    /// How messages name it.
    name: String,
}

impl Store {
    /// Sets aside the files of a failed update. A repeated job names them again, because the leader
    /// has not recorded the first response.
    pub(super) fn dispose(&self) -> io::Result<Vec<String>> {
        let _lock = self.lock()?;
        let notes = self.set_aside(false)?;
        if !notes.is_empty() {
            return Ok(notes);
        }
        let record = Record::of_operation(&self.key, &self.name, TrashCause::Rollback);
        let item = Trash::new(&self.layout).find(&record.key)?;
        Ok(Vec::from_iter(item.map(|item| self.note(record.entry(), &item.record.place))))
    }

    /// Hands over the displaced files, and returns notes for the user. With `keeps`, they become a
    /// `.newer-ID` volume or directory, which never expires. The caller holds the lock.
    pub(super) fn set_aside(&self, keeps: bool) -> io::Result<Vec<String>> {
        let staging = &self.staging;
        let has_displaced = staging.has(SEALED)? && staging.has(REVERTED)?;
        if !has_displaced || staging.has(DROPPED)? || staging.has(LISTED)? {
            return Ok(Vec::new());
        }
        let record = Record {
            labels: self.labels.clone(),
            excluded: self.excluded.clone(),
            ..Record::of_operation(&self.key, &self.name, TrashCause::Rollback)
        };
        let notes = match keeps || staging.has(IRREPLACEABLE)? {
            true => self.keep_and_list(record),
            false => self.put_in_trash(record),
        };
        notes.map_err(|error| {
            let path = staging.previous();
            let reason = format!("cannot move the newer files out of {}: {error}", path.display());
            io::Error::new(error.kind(), reason)
        })
    }

    fn put_in_trash(&self, record: Record) -> io::Result<Vec<String>> {
        let previous = self.staging.previous();
        if !previous.try_exists()? {
            return Ok(Vec::new());
        }
        let entry = record.entry().to_owned();
        let name = &self.name;
        let mut notes = vec![self.note(&entry, &record.place)];
        if is_short(&previous)? {
            notes.push(format!(
                "warning: the disk of {name} is almost full, which can keep the stack from \
                 starting: if you do not need the new version's data, run `bramble trash rm {entry}`"
            ));
        }
        Trash::new(&self.layout).put(record, &previous, &self.staging.file(""))?;
        Ok(notes)
    }

    fn keep_and_list(&self, record: Record) -> io::Result<Vec<String>> {
        let Kept { path, name } = self.keep_displaced()?;
        let place = Place::Kept { path: path.canonicalize()?, name };
        let note = self.note(record.entry(), &place);
        Trash::new(&self.layout).refer_to(record, place)?;
        self.staging.mark(LISTED).map(|()| vec![note])
    }

    /// Says where the displaced files are, and how many of them the revert has counted.
    fn note(&self, entry: &str, place: &Place) -> String {
        let volume = &self.name;
        let changes = self.record().ok().and_then(|record| record.changes);
        let clause = |end: &str| {
            changes.map(|count| format!(", with {count} added or changed{end}")).unwrap_or_default()
        };
        match place {
            Place::Kept { name, .. } => {
                let advice = undo_advice(entry);
                format!("the newer files of {volume}{} are in {name}; {advice}", clause(","))
            }
            Place::Here | Place::Hidden(_) => format!(
                "the new version's data of {volume} is in the trash{}; to return to that version \
                 and its data, run `bramble trash restore {entry}`",
                clause(" during the trial")
            ),
        }
    }

    /// Preserves the displaced files, and returns their new location.
    pub(super) fn keep_displaced(&self) -> io::Result<Kept> {
        let (staging, suffix) = (&self.staging, format!(".newer-{:.8}", self.key));
        if !staging.file("").file_name().is_some_and(Replacement::is_staging) {
            let name = format!("{:.200}{suffix}", self.name);
            self.keep_as_volume(&name)?;
            let path = self.layout.volumes().join(&name).join("data");
            return Ok(Kept { path, name: format!("volume {name}") });
        }
        let (target, own) = (staging.target(), staging.target().file_name().unwrap_or_default());
        let name = format!("{:.60}{suffix}", own.to_string_lossy());
        // The sibling of a mount point is on another disk, or in memory.
        let (path, location) = match staging.is_inside() {
            true => (target.join(&name), format!("its subdirectory {name}")),
            false => {
                let path = target.with_file_name(name);
                let mounted = path.strip_prefix(self.layout.paths()).unwrap_or(&path);
                let location = Path::new("/").join(mounted).display().to_string();
                (path, location)
            }
        };
        if staging.previous().try_exists()? {
            renameat_with(CWD, staging.previous(), CWD, &path, RenameFlags::NOREPLACE)?;
        }
        path.parent().map_or(Ok(()), bramble_durable::sync_directory)?;
        Ok(Kept { path, name: location })
    }

    fn keep_as_volume(&self, name: &str) -> io::Result<()> {
        let new = Replacement::of_volume(&self.layout, name, Some(&format!("newer-{}", self.key)))?;
        if !self.staging.has(KEPT)? {
            if !new.has(BEGUN)? {
                if self.layout.volumes().join(name).try_exists()? {
                    return Err(io::Error::other(format!("volume {name} already exists")));
                }
                let labels = Labels::from([(DISPLACED_LABEL.to_owned(), self.name.clone())]);
                new.begin(&self.layout, labels).and_then(|()| new.mark(BEGUN))?;
            }
            if !new.has(SEALED)? {
                transfer(&self.staging.previous(), &new).and_then(|()| new.mark(SEALED))?;
            }
            new.switch().and_then(|()| self.staging.mark(KEPT))?;
        }
        new.discard()
    }
}

/// Stages `source` unless an earlier attempt has moved it.
fn transfer(source: &Path, new: &Replacement) -> io::Result<()> {
    if !source.try_exists()? {
        return Ok(());
    }
    let copy = &new.files();
    match fs::rename(source, copy) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    tree::sync::copy(source, copy, || false).inspect_err(|_| drop(delete(copy, Reason::Scratch)))
}
