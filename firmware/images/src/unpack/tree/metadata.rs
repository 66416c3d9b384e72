//! Gives an unpacked entry its owner, mode, times and extended attributes.

use std::os::fd::{AsFd, OwnedFd};

use rustix::{
    fs::{
        AtFlags, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags, chownat, fchmod, fchown,
        fsetxattr, utimensat,
    },
    io::Errno,
};

use super::WriteEntryError;
use crate::{attributes, unpack::Entry};

/// The kernel's limit on an attribute name.
const ATTRIBUTE_NAME_BYTES: usize = 255;

pub(super) fn times(seconds: i64, nanoseconds: u32) -> Timestamps {
    let tv_nsec = i32::try_from(nanoseconds).unwrap_or(0).into();
    let time = Timespec { tv_sec: seconds, tv_nsec };
    Timestamps { last_access: time, last_modification: time }
}

pub(super) fn set_time(
    parent: &OwnedFd,
    name: &[u8],
    seconds: i64,
    nanoseconds: u32,
) -> Result<(), WriteEntryError> {
    Ok(utimensat(parent, name, &times(seconds, nanoseconds), AtFlags::SYMLINK_NOFOLLOW)?)
}

pub(super) fn mode_of(entry: &Entry) -> Mode {
    Mode::from_raw_mode(entry.mode & 0o7777)
}

fn owner_of(entry: &Entry) -> Result<(Option<Uid>, Option<Gid>), WriteEntryError> {
    // chown treats `u32::MAX` as "unchanged".
    let id = |number: u64| {
        u32::try_from(number)
            .ok()
            .filter(|number| *number < u32::MAX)
            .ok_or_else(|| WriteEntryError::Refused("has an owner out of range".to_owned()))
    };
    Ok((Some(Uid::from_raw(id(entry.owner)?)), Some(Gid::from_raw(id(entry.group)?))))
}

pub(super) fn set_owner(
    parent: &OwnedFd,
    name: &[u8],
    entry: &Entry,
) -> Result<(), WriteEntryError> {
    let (owner, group) = owner_of(entry)?;
    Ok(chownat(parent, name, owner, group, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Sets owner, mode and extended attributes, in that order because each can reset the later ones.
pub(super) fn set_attributes(file: impl AsFd, entry: &Entry) -> Result<(), WriteEntryError> {
    let (owner, group) = owner_of(entry)?;
    fchown(&file, owner, group)?;
    fchmod(&file, mode_of(entry))?;
    for (name, value) in &entry.attributes {
        if !attributes::is_allowed(name) {
            continue;
        }
        if name.len() > ATTRIBUTE_NAME_BYTES || name.contains(&0) {
            return Err(WriteEntryError::Refused(
                "has an extended attribute without a name".to_owned(),
            ));
        }
        match fsetxattr(&file, name.as_slice(), value, XattrFlags::empty()) {
            // Some file systems, such as tmpfs, do not support every attribute namespace.
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(Errno::INVAL | Errno::RANGE | Errno::TOOBIG | Errno::PERM) => {
                return Err(WriteEntryError::Refused("has a bad extended attribute".to_owned()));
            }
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}
