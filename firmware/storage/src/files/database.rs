//! Finds SQLite databases, and the files that form one unit with them.

use std::{
    ffi::{OsStr, OsString},
    io::Read,
    os::unix::ffi::OsStrExt,
    path::Path,
};

use bramble_api_types::files::{COMPANIONS, JOURNALS, SQLITE_HEADER};

use super::root::EntryRef;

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

/// The name of the existing database whose journal has this name. The journal need not exist.
pub(super) fn database_of(journal: EntryRef<'_>) -> Option<&OsStr> {
    let name = journal.1.as_bytes();
    let stem = JOURNALS.iter().find_map(|suffix| name.strip_suffix(suffix.as_bytes()))?;
    let database = OsStr::from_bytes(stem);
    is_database(EntryRef(journal.0, database)).then_some(database)
}

/// The warning about a journal that was changed without its database.
pub(super) fn journal_warning(journal: &Path) -> String {
    format!(
        "/{} is the journal of a database, which may have lost changes or be damaged now",
        journal.display()
    )
}

/// Whether a file is a database, or the journal or index of one.
pub(super) fn is_part_of_database(entry: EntryRef<'_>) -> bool {
    let mut names =
        COMPANIONS.iter().filter_map(|suffix| entry.1.as_bytes().strip_suffix(suffix.as_bytes()));
    is_database(entry) || names.any(|name| is_database(EntryRef(entry.0, OsStr::from_bytes(name))))
}
