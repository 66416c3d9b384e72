//! Copies the contents of a target to another node, one repository or file at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, BufReader, Read, Write},
    path::{Path, PathBuf},
};

use bramble_containers::directory_size;
use bramble_images::{Files, UnpackOptions};
use rustix::fs::{CWD, RenameFlags, renameat_with, syncfs};
use serde::{Deserialize, Serialize};

use super::{Repository, RepositoryName};
use crate::{
    backup::holdings::is_repository_file,
    deletion::{Reason, delete},
};

/// Holds the entry that is arriving.
const STAGING: &str = ".bramble-arriving";

/// The repositories, archives, manifests and images in a target, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    /// The entries.
    pub entries: BTreeMap<String, Entry>,
    /// The names of the directories that are not repositories.
    pub directories: BTreeSet<String>,
    /// Whether the directory also has files that are not backups.
    pub has_other_files: bool,
}

/// A repository or a file in a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// Its size.
    pub bytes: u64,
    /// The IDs of a repository's snapshots. Their names can also occur in another repository.
    pub snapshots: BTreeSet<String>,
}

impl Entry {
    /// An image's name is its digest, and a repository's size changes when it is pruned.
    fn is_part_of(&self, other: &Self, name: &str) -> bool {
        match RepositoryName::parse(name) {
            Some(_) => self.snapshots.is_subset(&other.snapshots),
            None => self.bytes == other.bytes || name.starts_with("image-"),
        }
    }
}

impl Contents {
    /// The entries that `other` lacks, with manifests last so that they name only what has arrived.
    /// `None` if it has a repository of the same name without some of the snapshots, or another
    /// backup of the same name.
    pub fn missing_from(&self, other: &Self) -> Option<Vec<(&String, &Entry)>> {
        let mut missing = Vec::new();
        for (name, entry) in &self.entries {
            match other.entries.get(name) {
                None => missing.push((name, entry)),
                Some(present) if entry.is_part_of(present, name) => {}
                Some(_) => return None,
            }
        }
        missing.sort_by_key(|(name, _)| name.ends_with(".stack.json"));
        Some(missing)
    }
}

impl Repository {
    pub(in crate::backup) fn contents(&self) -> io::Result<Contents> {
        let mut contents = Contents::default();
        for found in fs::read_dir(self.path(""))? {
            let found = found?;
            let name = found.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') {
                continue;
            }
            if !is_repository_file(&name) {
                if found.file_type()?.is_dir() {
                    contents.directories.insert(name);
                } else {
                    contents.has_other_files = true;
                }
                continue;
            }
            let entry = match RepositoryName::parse(&name) {
                Some(repository) => {
                    let snapshots = self.scan_series(repository.series)?.snapshots.into_values();
                    Entry {
                        bytes: directory_size(&found.path()),
                        snapshots: snapshots.map(|found| found.record.snapshot).collect(),
                    }
                }
                None => Entry { bytes: found.metadata()?.len(), ..Entry::default() },
            };
            contents.entries.insert(name, entry);
        }
        Ok(contents)
    }

    /// Writes an entry as an archive. A repository's files are never rewritten, so the archive is
    /// consistent if their names were the same before and after.
    pub(in crate::backup) fn send(&self, name: &str, mut stream: impl Write) -> io::Result<()> {
        check_name(name)?;
        let before = paths_below(&self.path(name))?;
        let files = Files::of_volume(&self.path("")).map_err(io::Error::other)?;
        files.pack(&format!("/{name}"), &mut stream).map_err(io::Error::other)?;
        if paths_below(&self.path(name))? != before {
            return Err(io::Error::other(format!("{name} changed while it was copied")));
        }
        stream.flush()
    }

    /// Stores what [`Self::send`] has written, completely or not at all. It replaces nothing.
    pub(in crate::backup) fn receive(
        &self,
        name: &str,
        bytes: u64,
        stream: impl Read,
    ) -> io::Result<()> {
        check_name(name)?;
        let staging = self.path(STAGING);
        delete(&staging, Reason::Scratch)?;
        let room = self.room()?;
        if room.free.saturating_sub(room.reserve) < bytes {
            let text = format!("{name} needs {} MiB, which do not fit", bytes.div_ceil(1 << 20));
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        fs::create_dir(&staging)?;
        let stored = self.unpack(name, BufReader::new(stream));
        let cleaned = delete(&staging, Reason::Scratch);
        stored.and(cleaned).and_then(|_| bramble_durable::sync_directory(&self.path("")))
    }

    fn unpack(&self, name: &str, mut stream: impl Read) -> io::Result<()> {
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        let files = Files::of_volume(&self.path("")).map_err(io::Error::other)?;
        files.unpack(STAGING, &mut stream, options).map_err(io::Error::other)?;
        // The sender reports a change after the end of the archive.
        io::copy(&mut stream, &mut io::sink())?;
        syncfs(File::open(self.path(STAGING))?)?;
        let arrived = self.path(STAGING).join(name);
        Ok(renameat_with(CWD, arrived, CWD, self.path(name), RenameFlags::NOREPLACE)?)
    }
}

fn check_name(name: &str) -> io::Result<()> {
    if name.contains('/') || !is_repository_file(name) {
        let text = format!("`{name}` is not the name of a backup or repository");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    Ok(())
}

fn paths_below(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut found = BTreeSet::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        if path.symlink_metadata()?.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
        found.insert(path);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(name: &str, bytes: u64, snapshots: &[&str]) -> Contents {
        let snapshots = snapshots.iter().map(ToString::to_string).collect();
        let entries = [(name.to_owned(), Entry { bytes, snapshots })].into();
        Contents { entries, ..Contents::default() }
    }

    #[test]
    fn an_entry_of_the_same_name_is_a_copy_only_if_it_has_the_same_backups() {
        let repository = "rows-387q2vhfy95h9s3pyolm88g9r.restic";
        let source = target(repository, 9, &["a"]);
        assert_eq!(source.missing_from(&target(repository, 5, &["a", "b"])), Some(Vec::new()));
        assert_eq!(source.missing_from(&target(repository, 9, &["b"])), None);

        let manifest = "shop-20270103T030048Z-1.stack.json";
        let source = target(manifest, 9, &[]);
        assert_eq!(source.missing_from(&source), Some(Vec::new()));
        assert_eq!(source.missing_from(&target(manifest, 5, &[])), None);
    }
}
