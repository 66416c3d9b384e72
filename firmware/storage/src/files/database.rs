//! Finds SQLite databases, and the files that form one unit with them.

use std::{
    ffi::{OsStr, OsString},
    fs,
    io::Read,
    os::unix::ffi::OsStrExt,
    path::Path,
};

use bramble_api_types::files::{COMPANIONS, JOURNALS, SQLITE_HEADER};

use super::{
    path::VolumePath,
    root::{EntryRef, Root, identity},
};

pub(super) fn suffixed(name: &OsStr, suffix: &str) -> OsString {
    let mut name = name.to_owned();
    name.push(suffix);
    name
}

/// SQLite's default mode has a journal only during a transaction, so the header decides.
pub(super) fn is_database(entry: EntryRef<'_>) -> bool {
    let mut header = [0; SQLITE_HEADER.len()];
    entry.file().is_ok_and(|mut file| file.read_exact(&mut header).is_ok())
        && header == *SQLITE_HEADER
}

/// The suffixes of the journals and the index that exist beside a name.
pub(super) fn companions(database: EntryRef<'_>) -> Vec<&'static str> {
    let mut found = COMPANIONS.to_vec();
    found.retain(|suffix| EntryRef(database.0, &suffixed(database.1, suffix)).file().is_ok());
    found
}

/// The suffixes of the journals that exist beside a name.
pub(super) fn journals(database: EntryRef<'_>) -> Vec<&'static str> {
    let mut found = companions(database);
    found.retain(|suffix| JOURNALS.contains(suffix));
    found
}

pub(super) fn has_journal(database: EntryRef<'_>) -> bool {
    !journals(database).is_empty()
}

/// Whether a file is a database, or the journal or index of one.
pub(super) fn is_part_of_database(entry: EntryRef<'_>) -> bool {
    let mut names =
        COMPANIONS.iter().filter_map(|suffix| entry.1.as_bytes().strip_suffix(suffix.as_bytes()));
    is_database(entry) || names.any(|name| is_database(EntryRef(entry.0, OsStr::from_bytes(name))))
}

/// Whether a process has a database open below a directory that contains no mount's source. It
/// searches the open files, because the tree may be huge.
pub(super) fn holds_open_database(root: &Root, directory: &VolumePath) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let tables = processes.filter_map(|process| fs::read_dir(process.path().join("fd")).ok());
    tables.flatten().flatten().any(|open| is_database_below(root, directory, &open.path()))
}

fn is_database_below(root: &Root, directory: &VolumePath, descriptor: &Path) -> bool {
    // This is a path in a container, so only its end matches the path in the volume.
    let Ok(target) = fs::read_link(descriptor) else { return false };
    let identify = |path: &Path| path.metadata().ok().as_ref().map(identity);
    let tops = target.ancestors().skip(1).filter(|top| top.ends_with(directory.name()));
    tops.filter_map(|top| target.strip_prefix(top).ok()).any(|rest| {
        let path = VolumePath(directory.0.join(rest));
        root.parent(&path).is_ok_and(|parent| {
            let entry = EntryRef(&parent, path.name());
            is_database(entry) && identify(&entry.path()) == identify(descriptor)
        })
    })
}
