//! Finds out whether a volume holds backups.
//!
//! The files are authoritative. Labels go away with their stack, and a node's own records do not
//! follow a volume that moves.

use std::{
    collections::VecDeque,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_cluster::{BackupName, BackupTarget};
use bramble_containers::Volume;
use bramble_durable::if_exists;

use super::{
    repository::{RepositoryName, StackFile},
    state::BackupState,
};

/// Begins the name of the file that identifies a target's disk.
pub(super) const MARKER_PREFIX: &str = ".bramble-target-";

/// How much of a volume to search for backups. The directories that this node has used come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// Use only the node's records, because reading the volume could block.
    Records,
    /// Search the first entries, which is enough for a listing.
    Shallow,
    /// Search the whole volume, before deleting it.
    Complete,
}

const SHALLOW_ENTRIES: usize = 200;

impl BackupState {
    /// Whether a volume of this node holds backups. A disk or share is not mounted to find out.
    pub async fn is_stored_in(&self, volume: &Volume, search: Search) -> io::Result<bool> {
        let directory = |location: &String| match BackupTarget::parse(location)? {
            BackupTarget::Volume { name, directory: dir, .. } if name == volume.name => {
                Some(volume.path.join(dir))
            }
            _ => None,
        };
        let mut pending: VecDeque<_> =
            self.saved().repositories.iter().filter_map(directory).collect();
        if search == Search::Records || !volume.options.is_empty() {
            return Ok(!pending.is_empty());
        }
        pending.push_back(volume.path.clone());
        let limit = if search == Search::Shallow { SHALLOW_ENTRIES } else { usize::MAX };
        bramble_threads::blocking(move || contains_backup(pending, limit)).await
    }
}

fn contains_backup(mut pending: VecDeque<PathBuf>, mut limit: usize) -> io::Result<bool> {
    while let Some(directory) = pending.pop_front().filter(|_| limit > 0) {
        for entry in if_exists(fs::read_dir(directory))?.into_iter().flatten().take(limit) {
            let entry = entry?;
            limit -= 1;
            if entry.file_name().to_str().is_some_and(is_backup) {
                return Ok(true);
            } else if entry.file_type()?.is_dir() {
                pending.push_back(entry.path());
            }
        }
    }
    Ok(false)
}

/// Moves the backups in `directory` from the files that a restore has replaced to the restored ones.
pub(super) fn carry_over(old: &Path, new: &Path, directory: &Path) -> io::Result<()> {
    let (from, to) = (old.join(directory), new.join(directory));
    if !from.is_dir() {
        return Ok(());
    }
    for (root, path) in [(old, &from), (new, &to)] {
        if path.ancestors().take_while(|above| *above != root).any(Path::is_symlink) {
            return Err(io::Error::other(format!(
                "{} holds backups behind a link",
                from.display()
            )));
        }
    }
    bramble_durable::create_dir_all(&to)?;
    for entry in fs::read_dir(&from)? {
        let name = entry?.file_name();
        if is_repository_file(&name.to_string_lossy()) {
            // The restored files can include an older state of the same repository.
            if let Some(older) =
                if_exists(to.join(&name).symlink_metadata())?.filter(fs::Metadata::is_dir)
            {
                fs::rename(
                    to.join(&name),
                    to.join(format!("{}.restored-{}", name.display(), older.ino())),
                )?;
            }
            fs::rename(from.join(&name), to.join(&name))?;
        }
    }
    bramble_durable::sync_directory(&to)
}

/// Whether [`carry_over`] moves a file of this name.
pub(super) fn is_repository_file(file: &str) -> bool {
    is_backup(file) || StackFile::parse(file).is_some() || file.starts_with(MARKER_PREFIX)
}

/// A volume's archive or repository, or a stack's manifest, also while it is being written as
/// `.NAME~RANDOM`.
fn is_backup(file: &str) -> bool {
    let unfinished = file.strip_prefix('.').and_then(|rest| rest.split_once('~'));
    let name = unfinished.map_or(file, |(name, _)| name);
    BackupName::parse(name).is_some()
        || RepositoryName::parse(name).is_some()
        || (name.ends_with(".stack.json") && name.contains("Z-"))
}
