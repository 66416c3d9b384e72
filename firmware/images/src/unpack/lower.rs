//! Looks up what a layer inherits from the layers below it.

use std::{
    cell::Cell,
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use rustix::fs::lgetxattr;

use super::{Entry, EntryKind, path::Location};
use crate::{attributes, changes::OPAQUE};

/// The layers below the one being unpacked. They are immutable, so paths in them cannot race.
#[derive(Debug, Default)]
pub(crate) struct LowerLayers {
    /// Lowest first. The last is the new layer, which can hide files but does not provide any.
    stack: Vec<PathBuf>,
    was_consulted: Cell<bool>,
}

enum Lookup {
    Found(PathBuf, fs::Metadata),
    Absent,
    Hidden,
}

impl LowerLayers {
    pub(crate) fn new(mut stack: Vec<PathBuf>, new: &Path) -> Self {
        stack.push(new.to_owned());
        Self { stack, was_consulted: Cell::new(false) }
    }

    /// Whether the unpacked layer could differ on top of other layers.
    pub(crate) fn was_consulted(&self) -> bool {
        self.was_consulted.get()
    }

    /// The regular file or directory that overlayfs would show from a lower layer.
    pub(super) fn find(&self, location: &Location) -> io::Result<Option<(Entry, File)>> {
        for (depth, layer) in self.stack.iter().rev().enumerate() {
            if depth > 0 {
                self.was_consulted.set(true);
            }
            match look_up(layer, location)? {
                Lookup::Absent => {}
                Lookup::Found(path, found) if depth > 0 && (found.is_dir() || found.is_file()) => {
                    let file = File::open(path)?;
                    return Ok(Some((describe(location, &found, &file)?, file)));
                }
                _ => break,
            }
        }
        Ok(None)
    }
}

/// Never follows a symbolic link.
fn look_up(layer: &Path, location: &Location) -> io::Result<Lookup> {
    let mut if_missing = Lookup::Absent;
    for step in location.prefixes() {
        let path = layer.join(OsStr::from_bytes(step.as_bytes()));
        let found = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(if_missing),
            // The path is too long with the store's prefix.
            Err(error) if error.kind() == io::ErrorKind::InvalidFilename => break,
            result => result?,
        };
        if step == *location {
            return Ok(Lookup::Found(path, found));
        }
        if !found.is_dir() {
            break;
        }
        if lgetxattr(&path, OPAQUE, &mut [0; 1]).is_ok() {
            if_missing = Lookup::Hidden;
        }
    }
    Ok(Lookup::Hidden)
}

fn describe(location: &Location, found: &fs::Metadata, file: &File) -> io::Result<Entry> {
    Ok(Entry {
        kind: if found.is_dir() { EntryKind::Directory } else { EntryKind::File },
        path: location.as_bytes().to_vec(),
        link: Vec::new(),
        size: found.len(),
        mode: found.mode(),
        owner: found.uid().into(),
        group: found.gid().into(),
        seconds: found.mtime(),
        nanoseconds: found.mtime_nsec().try_into().unwrap_or(0),
        device: (0, 0),
        attributes: attributes::of(file)?,
    })
}
