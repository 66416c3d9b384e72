//! Renames an SQLite database, so that its journals are beside it at every step.
//!
//! The new name gets copies of the journals first, and the originals replace them last. A hard link
//! would let an application that opens the other name after an interruption change the journal.

use std::{fs::File, io};

use rustix::fs::renameat;

use super::{
    access::if_supported,
    database::{companions, journals, suffixed},
    error::{FileError, Result},
    merge::rename_new,
    root::{EntryRef, Root},
    staging::Staging,
};
use crate::{
    backup::OpenVolume,
    deletion::{Reason, delete_file},
    tree::{copy_attributes, has_same_content},
};

/// Deletes the copies that an unfinished rename left beside `new`. Fails for any other journal.
pub(super) fn clear_destination(old: EntryRef<'_>, new: EntryRef<'_>) -> Result<()> {
    for suffix in companions(new) {
        let name = suffixed(new.1, suffix);
        let found = EntryRef(new.0, &name);
        let is_copy = match EntryRef(old.0, &suffixed(old.1, suffix)).file() {
            Ok(original) => has_same_content(&original, &found.file()?)?,
            Err(_) => false,
        };
        if !is_copy {
            return Err(FileError::Conflict(
                "another database left its journal at the new path: choose another name".to_owned(),
            ));
        }
        delete_file(&found.path(), Reason::Scratch)?;
    }
    Ok(())
}

/// Renames a closed database. The caller flushes both directories afterwards.
pub(super) fn rename_database(
    volume: &OpenVolume,
    root: &Root,
    old: EntryRef<'_>,
    new: EntryRef<'_>,
) -> Result<()> {
    let suffixes = companions(old);
    if let Err(error) = copy_journals(volume, root, old, new).and_then(|()| rename_new(old, new)) {
        // A share may report an error for a rename that it has made.
        if old.status()?.is_some() {
            clear_destination(old, new)?;
        }
        return Err(error);
    }
    new.0.sync_all()?;
    old.0.sync_all()?;
    for suffix in suffixes {
        renameat(old.0, suffixed(old.1, suffix), new.0, suffixed(new.1, suffix))?;
    }
    Ok(())
}

fn copy_journals(
    volume: &OpenVolume,
    root: &Root,
    old: EntryRef<'_>,
    new: EntryRef<'_>,
) -> Result<()> {
    for suffix in journals(old) {
        let journal = EntryRef(old.0, &suffixed(old.1, suffix)).file()?;
        let staging = Staging::near(new.0, &root.directory, &volume.scratch())?;
        let mut copy = File::create_new(staging.item().path())?;
        io::copy(&mut volume.pace(&journal, new.0), &mut copy)?;
        if_supported(copy_attributes(&journal, &copy))?;
        copy.sync_all()?;
        rename_new(staging.item(), EntryRef(new.0, &suffixed(new.1, suffix)))?;
    }
    Ok(new.0.sync_all()?)
}
