//! Merges the files of a stack into a volume without touching what services wrote.
//!
//! A file is replaced or removed only while it still equals an earlier delivery.
//! `delivery.json` beside the volume lists what was delivered. An extended attribute on each file
//! repeats that, because attributes survive backups and moves. Files are staged and then renamed,
//! so an interrupted delivery leaves no partial file and can be repeated.

mod access;
mod entry;
mod leftovers;
mod merge;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use rustix::fs::{Mode, OFlags, mkdirat, renameat, symlinkat, syncfs};
use serde::{Deserialize, Serialize};

use self::{
    entry::{Access, Entry, Kind, read_mark, write_mark},
    merge::{Action, Comparison},
};
use super::{metadata::load, subpath::open};
use crate::deletion::{Reason, delete_tree};

const RECORD: &str = "delivery.json";
/// The directory inside the volume that holds files until they are complete.
const STAGING: &str = ".bramble-delivery";

/// Whether a volume needs a content image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryStatus {
    /// The volume has received this image.
    Current,
    /// The volume has other files, on which a task can run if the image is lost.
    Outdated,
    /// The volume is empty, or its first delivery was interrupted.
    Required,
}

/// The deliveries that a volume has received.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The last content image.
    image: String,
    /// The mark of every path that was ever delivered.
    marks: BTreeMap<PathBuf, String>,
    /// The paths of the last image that were not written.
    pub(crate) skipped: Vec<PathBuf>,
    /// The unmodified files that only earlier images had.
    pub(crate) leftovers: Vec<PathBuf>,
    /// The latest images, oldest first, each with the files that it added.
    history: Vec<(String, Vec<PathBuf>)>,
    /// The owner and mode with which each path was last sent.
    access: BTreeMap<PathBuf, Access>,
}

impl Record {
    /// Reads the record. Without one, the attributes still show which files were delivered.
    pub(crate) fn read(home: &Path) -> Self {
        let effect = "the volume is intact, but a deployment may skip or restore some stack files";
        load(&home.join(RECORD), effect).ok().flatten().unwrap_or_default()
    }

    /// The record that describes the files in `root`, which a restore may have replaced.
    fn of(home: &Path, root: &File) -> Self {
        let record = Self::read(home);
        match read_mark(root) {
            Some(image) if image != record.image => Self { image, ..Self::default() },
            _ => record,
        }
    }

    fn compare(
        &self,
        root: &File,
        files: &Path,
        path: PathBuf,
        new: Entry,
    ) -> io::Result<Comparison> {
        let (current, recorded) = (Entry::read(root, &path)?, self.marks.get(&path).cloned());
        let has_journal = merge::has_journal(&files.join(&path));
        let recorded_access = self.access.get(&path).copied();
        Ok(Comparison { path, new, current, recorded, recorded_access, has_journal })
    }
}

pub(super) fn status(home: &Path, files: &Path, image: &str) -> io::Result<DeliveryStatus> {
    let last = Record::of(home, &File::open(files)?).image;
    let is_interrupted = files.join(STAGING).exists();
    Ok(if last == image && !is_interrupted {
        DeliveryStatus::Current
    } else if last.is_empty() && (is_interrupted || fs::read_dir(files)?.next().is_none()) {
        DeliveryStatus::Required
    } else {
        DeliveryStatus::Outdated
    })
}

/// Merges `content` into `files`. The caller holds the volume's lock.
pub(super) fn deliver(home: &Path, files: &Path, image: &str, content: &Path) -> io::Result<()> {
    if status(home, files, image)? == DeliveryStatus::Current {
        return Ok(());
    }
    let (root, source) = (File::open(files)?, File::open(content)?);
    let mut record = Record::of(home, &root);
    if files.join(STAGING).exists() {
        delete_tree(&files.join(STAGING), Reason::Scratch)?;
    }
    if record.image.is_empty() && fs::read_dir(files)?.next().is_none() {
        Access::of(&source)?.set(&root)?;
    }
    let mut comparisons = Vec::new();
    for path in [PathBuf::new()].into_iter().chain(paths(content)?) {
        let Some(new) = Entry::read(&source, &path)? else { continue };
        comparisons.push(record.compare(&root, files, path, new)?);
    }
    let mut actions = merge::decide(&comparisons);
    write(&source, &root, &comparisons, &mut actions)?;
    leftovers::settle(&root, &mut record, image, &comparisons)?;
    record.skipped.clear();
    record.access.retain(|path, _| record.marks.contains_key(path));
    for (Comparison { path, new, .. }, action) in comparisons.into_iter().zip(actions) {
        record.access.insert(path.clone(), new.access);
        match action {
            Action::Skip => record.skipped.push(path),
            Action::Write | Action::UpToDate => drop(record.marks.insert(path, new.mark())),
        }
    }
    image.clone_into(&mut record.image);
    bramble_durable::write(&home.join(RECORD), &serde_json::to_vec(&record)?)?;
    write_mark(&root, image)?;
    delete_tree(&files.join(STAGING), Reason::Scratch)?;
    root.sync_all()
}

/// The files that [`deliver`] would skip now.
pub(crate) fn preview(
    home: &Path,
    files: &Path,
    sent: BTreeMap<String, (String, u64, bool)>,
) -> io::Result<Vec<PathBuf>> {
    let root = File::open(files)?;
    let (record, mut comparisons) = (Record::of(home, &root), Vec::new());
    for (path, (digest, size, is_binary)) in sent {
        let new = Entry {
            kind: Kind::File { digest, is_empty: size == 0, is_binary },
            ..Entry::default()
        };
        comparisons.push(record.compare(&root, files, path.into(), new)?);
    }
    let decided = merge::decide(&comparisons).into_iter().zip(comparisons);
    Ok(decided.filter(|(action, _)| *action == Action::Skip).map(|(_, file)| file.path).collect())
}

/// The relative paths below a directory, parents first.
fn paths(content: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut paths, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(content.join(&directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                pending.push(path.clone());
            }
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn write(
    source: &File,
    root: &File,
    comparisons: &[Comparison],
    actions: &mut [Action],
) -> io::Result<()> {
    mkdirat(root, STAGING, Mode::RWXU)?;
    let staging = open(root, Path::new(STAGING), OFlags::DIRECTORY)?;
    let writes: Vec<usize> =
        (0..actions.len()).filter(|index| actions[*index] == Action::Write).collect();
    for &index in &writes {
        stage(source, &staging, &index.to_string(), &comparisons[index])?;
    }
    syncfs(root)?;
    for index in writes {
        let Comparison { path, current, .. } = &comparisons[index];
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
        // A running service may have written the file or removed its directory in the meantime.
        let is_unchanged = Entry::read(root, path)? == *current;
        match open(root, parent, OFlags::DIRECTORY) {
            Ok(parent) if is_unchanged => renameat(&staging, index.to_string(), parent, name)?,
            _ => actions[index] = Action::Skip,
        }
    }
    for (file, _) in comparisons.iter().zip(actions).filter(|(_, it)| **it != Action::Write) {
        access::update(root, file)?;
    }
    Ok(syncfs(root)?)
}

fn stage(source: &File, staging: &File, name: &str, file: &Comparison) -> io::Result<()> {
    if let Kind::Link(target) = &file.new.kind {
        return Ok(symlinkat(target.as_c_str(), staging, name)?);
    }
    let mut original = open(source, &file.path, OFlags::RDONLY)?;
    let metadata = original.metadata()?;
    let copy = if metadata.is_dir() {
        mkdirat(staging, name, Mode::RWXU)?;
        open(staging, Path::new(name), OFlags::DIRECTORY)?
    } else {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut copy = open(staging, Path::new(name), flags)?;
        copy.set_permissions(fs::Permissions::from_mode(0o600))?;
        io::copy(&mut original, &mut copy)?;
        copy.set_modified(metadata.modified()?)?;
        write_mark(&copy, &file.new.mark())?;
        copy
    };
    file.new.access.record(&copy)?;
    access::merged(file).set(&copy)
}

#[cfg(test)]
mod tests;
