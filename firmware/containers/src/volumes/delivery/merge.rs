//! Decides which files of a delivery are written.
//!
//! The files of a database are valid only as a set, so a per-file merge would corrupt one. A
//! binary file that a service has modified shows that the delivery holds a stale copy of live data.
//! Such a delivery only updates text files that were delivered before.

use std::path::{Path, PathBuf};

use super::entry::{Access, Entry, Kind};

/// The suffixes of the files in which SQLite keeps changes that its main file does not have yet.
const JOURNALS: [&str; 3] = ["-wal", "-shm", "-journal"];

/// One path in the delivery and in the volume.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) path: PathBuf,
    pub(super) new: Entry,
    pub(super) current: Option<Entry>,
    /// The mark of its last delivery, according to the record.
    pub(super) recorded: Option<String>,
    pub(super) recorded_access: Option<Access>,
    /// See [`has_journal`].
    pub(super) has_journal: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Write,
    /// The volume has received this version, although a service may have changed it since.
    UpToDate,
    /// The volume keeps its current version.
    Skip,
}

/// Whether a file is a database with pending changes.
pub(super) fn has_journal(file: &Path) -> bool {
    JOURNALS.iter().any(|suffix| {
        let mut journal = file.as_os_str().to_owned();
        journal.push(suffix);
        Path::new(&journal).symlink_metadata().is_ok()
    })
}

pub(super) fn decide(files: &[Comparison]) -> Vec<Action> {
    let modified = || files.iter().filter(|file| file.is_modified());
    let is_live = modified().any(|file| file.new.is_binary());
    let is_foreign = modified().any(|file| file.delivered().next().is_none());
    let action = |file: &Comparison| {
        let is_same = file.current.as_ref().is_some_and(|it| it.kind == file.new.kind);
        let last = file.delivered().next();
        if last.is_some_and(|marker| file.new.matches(marker))
            || (is_same && (last.is_none() || file.new.kind == Kind::Directory))
        {
            return Action::UpToDate;
        }
        let is_safe = match (&file.current, &file.new.kind) {
            _ if file.new.is_binary() && (is_live || is_foreign || file.has_journal) => false,
            (None, _) => !is_live,
            (Some(Entry { kind: Kind::Directory, .. }), _) | (_, Kind::Directory) => false,
            // `touch acme.json` in a fresh checkout is a placeholder, not a new version.
            (_, Kind::File { is_empty: true, .. }) => is_same,
            _ => !file.is_modified(),
        };
        if is_safe { Action::Write } else { Action::Skip }
    };
    files.iter().map(action).collect()
}

impl Comparison {
    /// The marks of earlier deliveries, the most reliable first.
    pub(super) fn delivered(&self) -> impl Iterator<Item = &String> {
        self.current.iter().flat_map(|current| &current.attribute).chain(&self.recorded)
    }

    /// Whether the volume has content here that no delivery brought.
    fn is_modified(&self) -> bool {
        self.current.as_ref().is_some_and(|current| {
            let is_delivered = self.delivered().any(|marker| current.matches(marker));
            current.kind != self.new.kind && (self.has_journal || !is_delivered)
        })
    }
}
