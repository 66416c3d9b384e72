//! Handles the delivered files that a content image no longer has.
//!
//! A stack can seed a volume with data and then drop its own copy, so a missing file is not a
//! request to delete it. Only a return to an earlier image, as in a rollback, removes files: the
//! text files that were added since, unless a service has modified any of the additions. The others
//! are listed.

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use bramble_cluster::limits;
use rustix::fs::OFlags;

use super::{
    Record,
    entry::{Entry, Kind},
    merge::Comparison,
};
use crate::{
    deletion::{Reason, unlink_at},
    volumes::subpath::open,
};

/// Removes or lists the files that `image` lacks, and adds it to the record's history.
pub(super) fn settle(
    root: &File,
    record: &mut Record,
    image: &str,
    delivered: &[Comparison],
) -> io::Result<()> {
    let undone = advance_history(record, image, delivered);
    let current: BTreeSet<&PathBuf> = delivered.iter().map(|file| &file.path).collect();
    let (mut unmodified, mut is_live) = (Vec::new(), false);
    for (path, marker) in record.marks.iter().filter(|(path, _)| !current.contains(path)) {
        match Entry::read(root, path)? {
            None | Some(Entry { kind: Kind::Directory, .. }) => {}
            Some(entry) if entry.matches(marker) => unmodified.push((path.clone(), entry)),
            Some(_) => is_live |= undone.contains(path),
        }
    }
    // Text files beside binary ones may belong to a database.
    is_live |= unmodified.iter().any(|(path, entry)| entry.is_binary() && undone.contains(path));
    record.leftovers.clear();
    for (path, _) in unmodified {
        if undone.contains(&path) && !is_live {
            remove(root, &path)?;
        } else {
            record.leftovers.push(path);
        }
    }
    // A mark without a file would count as a deletion by the service, and prevent the next delivery.
    record.marks.retain(|path, _| {
        current.contains(path) || open(root, path, OFlags::PATH | OFlags::NOFOLLOW).is_ok()
    });
    Ok(())
}

/// Returns the files that were added since `image` was last delivered.
fn advance_history(
    record: &mut Record,
    image: &str,
    delivered: &[Comparison],
) -> BTreeSet<PathBuf> {
    let history = &mut record.history;
    if history.is_empty() && !record.image.is_empty() {
        history.push((record.image.clone(), Vec::new()));
    }
    if let Some(index) = history.iter().position(|(earlier, _)| earlier == image) {
        return history.drain(index + 1..).flat_map(|(_, added)| added).collect();
    }
    let added = delivered.iter().filter(|file| file.current.is_none() && !history.is_empty());
    let added = added.map(|file| file.path.clone()).collect();
    history.push((image.to_owned(), added));
    history.drain(..history.len().saturating_sub(limits::STACK_REVISIONS));
    BTreeSet::new()
}

fn remove(root: &File, path: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let parent = open(root, parent, OFlags::DIRECTORY)?;
    unlink_at(&parent, name, Reason::Withdrawn)?;
    parent.sync_all()
}
