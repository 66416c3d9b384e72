//! Delivers changed owners and modes. Each is changed only while it equals the one sent last,
//! because many images take ownership of their files when they start.

use std::{fs::File, io};

use rustix::fs::OFlags;

use super::{
    entry::{Access, Entry, Kind},
    merge::Comparison,
};
use crate::volumes::subpath::open;

const SET_ID_BITS: u32 = 0o6000;

/// The owner and mode of a path after the delivery.
pub(super) fn merged(file: &Comparison) -> Access {
    let new = file.new.access;
    let Some(Entry { kind, access: current, last_sent, .. }) = &file.current else {
        return new;
    };
    let last = last_sent.or(file.recorded_access);
    // Earlier releases recorded only the mode.
    let marked = || u32::from_str_radix(file.delivered().next()?.split_once(' ')?.0, 8).ok();
    let has_sent_mode = last.map(|it| it.mode).or_else(marked) == Some(current.mode);
    // `touch acme.json` in a fresh checkout must not expose the keys in the real file.
    let is_placeholder =
        matches!(file.new.kind, Kind::File { is_empty: true, .. }) && *kind != file.new.kind;
    let mut merged = *current;
    if last.is_some_and(|it| it.owner == current.owner) && current.owner != new.owner {
        merged.owner = new.owner;
        if *kind != Kind::Directory {
            merged.mode &= !SET_ID_BITS;
        }
    }
    if has_sent_mode && !is_placeholder {
        merged.mode = new.mode;
    }
    merged
}

/// Updates a file or directory that the delivery does not replace.
pub(super) fn update(root: &File, file: &Comparison) -> io::Result<()> {
    let Some(current) = &file.current else { return Ok(()) };
    let is_same_type = matches!(
        (&current.kind, &file.new.kind),
        (Kind::Directory, Kind::Directory) | (Kind::File { .. }, Kind::File { .. })
    );
    if !is_same_type || current.last_sent == Some(file.new.access) {
        return Ok(());
    }
    // A running service may have removed or changed it in the meantime.
    let handle = match open(root, &file.path, OFlags::RDONLY | OFlags::NONBLOCK) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    let merged = merged(file);
    if merged != current.access && Access::of(&handle)? == current.access {
        merged.set(&handle)?;
    }
    match file.new.access.record(&handle) {
        // An immutable file or a share may refuse attributes. The volume's record holds the same
        // values.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}
