//! Paths in a volume, and their form in the API.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use super::error::{FileError, Result};

/// The deepest path that a backup can hold.
pub(super) const DEPTH_MAX: usize = 255;
const NAME_BYTES: usize = 255;
const PATH_BYTES: usize = 4_000;
/// A byte that is not UTF-8 is written as this private-use code point plus its value.
const RAW_BYTES: u32 = 0x10_FE00;
/// The staging directories, checkpoints and node data that can lie inside a volume.
const RESERVED: [&str; 3] =
    [".bramble-restore-", ".bramble-delivery", bramble_containers::DATA_DISK_PREFIX];

/// A relative path without `.` or `..`; empty for the volume's root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumePath(pub(super) PathBuf);

impl VolumePath {
    /// Parses a path, with or without a leading slash.
    pub fn parse(text: &str) -> Result<Self> {
        let mut bytes = Vec::new();
        for character in text.chars() {
            match raw_byte(character) {
                Some(byte) => bytes.push(byte),
                None => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        let mut path = PathBuf::new();
        for name in bytes.split(|byte| *byte == b'/') {
            match name {
                b"" | b"." => {}
                b".." if path.pop() => {}
                b".." => return Err(FileError::Invalid("the path leads out of the volume")),
                _ if name.contains(&0) => {
                    return Err(FileError::Invalid("a name contains a NUL byte"));
                }
                _ if name.len() > NAME_BYTES => {
                    return Err(FileError::Invalid("a name is longer than 255 bytes"));
                }
                _ => path.push(OsStr::from_bytes(name)),
            }
        }
        if bytes.len() > PATH_BYTES || path.iter().count() > DEPTH_MAX {
            return Err(FileError::Invalid("the path exceeds 4,000 bytes or 255 levels"));
        }
        check_unreserved(&path)?;
        Ok(Self(path))
    }

    /// The last component; `.` for the root.
    pub(super) fn name(&self) -> &OsStr {
        self.0.file_name().unwrap_or_else(|| OsStr::new("."))
    }

    pub(super) fn parent(&self) -> Option<Self> {
        self.0.parent().map(|parent| Self(parent.to_owned()))
    }

    pub(super) fn is_root(&self) -> bool {
        self.0.as_os_str().is_empty()
    }
}

/// A name as text that [`VolumePath::parse`] turns back into the same bytes.
pub(super) fn text_of(name: &OsStr) -> String {
    let raw = |byte: u8| char::from_u32(RAW_BYTES + u32::from(byte));
    let mut text = String::with_capacity(name.len());
    for chunk in name.as_bytes().utf8_chunks() {
        for character in chunk.valid().chars() {
            match raw_byte(character) {
                Some(_) => text.extend(character.to_string().bytes().filter_map(raw)),
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(raw));
    }
    text
}

pub(super) fn is_reserved(name: &OsStr) -> bool {
    RESERVED.iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()))
}

pub(super) fn check_unreserved(path: &Path) -> Result<()> {
    match path.iter().any(is_reserved) {
        true => Err(FileError::Invalid("the name is reserved for Bramble's own files")),
        false => Ok(()),
    }
}

fn raw_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(RAW_BYTES)?).ok().filter(|it| !it.is_ascii())
}
