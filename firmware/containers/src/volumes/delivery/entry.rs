//! The metadata of one path in a delivery.

use std::{
    ffi::CString,
    fs::{File, Permissions},
    io::{self, Read},
    os::unix::fs::{MetadataExt, PermissionsExt, fchown},
    path::Path,
};

use ring::digest::{Context, SHA256};
use rustix::{
    fs::{OFlags, XattrFlags, fgetxattr, fsetxattr, readlinkat},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use crate::volumes::subpath::open;

/// Holds [`Entry::mark`] on a delivered file, and the image's digest on the volume's root.
const ATTRIBUTE: &str = "user.bramble.delivered";
/// Holds the [`Access`] that was sent last.
const ACCESS_ATTRIBUTE: &str = "user.bramble.access";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) access: Access,
    /// The owner and mode that an earlier delivery recorded on the file.
    pub(super) last_sent: Option<Access>,
    /// The mark that an earlier delivery left on the file.
    pub(super) attribute: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    File {
        digest: String,
        is_empty: bool,
        /// Whether the file contains a NUL byte.
        is_binary: bool,
    },
    Link(CString),
    /// A special file, or a path whose parent is not a directory.
    #[default]
    Other,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Access {
    pub(super) owner: (u32, u32),
    pub(super) mode: u32,
}

impl Access {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self { owner: (metadata.uid(), metadata.gid()), mode: metadata.mode() & 0o7777 })
    }

    pub(super) fn last_sent(file: &File) -> Option<Self> {
        serde_json::from_str(&read_attribute(file, ACCESS_ATTRIBUTE)?).ok()
    }

    pub(super) fn set(self, file: &File) -> io::Result<()> {
        if Self::of(file)?.owner != self.owner {
            fchown(file, Some(self.owner.0), Some(self.owner.1))?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))
    }

    pub(super) fn record(self, file: &File) -> io::Result<()> {
        write_attribute(file, ACCESS_ATTRIBUTE, &serde_json::to_string(&self)?)
    }
}

impl Entry {
    /// Reads a path below `root`; `None` if it does not exist.
    pub(super) fn read(root: &File, path: &Path) -> io::Result<Option<Self>> {
        let handle = match open(root, path, OFlags::PATH | OFlags::NOFOLLOW) {
            Ok(handle) => handle,
            Err(error) => {
                return match Errno::from_io_error(&error) {
                    Some(Errno::NOENT) => Ok(None),
                    Some(Errno::NOTDIR | Errno::LOOP) => Ok(Some(Self::default())),
                    _ => Err(error),
                };
            }
        };
        let metadata = handle.metadata()?;
        let (kind, attribute, last_sent) = if metadata.is_file() {
            let file = open(root, path, OFlags::RDONLY | OFlags::NONBLOCK)?;
            (read_file(&file)?, read_mark(&file), Access::last_sent(&file))
        } else if metadata.is_symlink() {
            (Kind::Link(readlinkat(&handle, "", Vec::new())?), None, None)
        } else if metadata.is_dir() {
            (Kind::Directory, None, Access::last_sent(&open(root, path, OFlags::DIRECTORY)?))
        } else {
            (Kind::Other, None, None)
        };
        Ok(Some(Self { kind, access: Access::of(&handle)?, last_sent, attribute }))
    }

    /// Identifies the mode and the content.
    pub(super) fn mark(&self) -> String {
        format!("{:o} {}", self.access.mode, self.content())
    }

    /// Whether the file has the content that a mark names, in any mode.
    pub(super) fn matches(&self, marker: &str) -> bool {
        marker.split_once(' ').is_some_and(|(_, content)| content == self.content())
    }

    pub(super) const fn is_binary(&self) -> bool {
        matches!(self.kind, Kind::File { is_binary: true, .. })
    }

    fn content(&self) -> String {
        match &self.kind {
            Kind::Directory => "directory".to_owned(),
            Kind::File { digest, .. } => digest.clone(),
            Kind::Link(target) => format!("link {}", target.to_string_lossy()),
            Kind::Other => "other".to_owned(),
        }
    }
}

fn read_file(mut file: &File) -> io::Result<Kind> {
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; 64 << 10]);
    let (mut is_empty, mut is_binary) = (true, false);
    while let count @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..count]);
        is_binary = is_binary || buffer[..count].contains(&0);
        is_empty = false;
    }
    Ok(Kind::File { digest: hex::encode(hash.finish()), is_empty, is_binary })
}

pub(super) fn read_mark(file: &File) -> Option<String> {
    read_attribute(file, ATTRIBUTE)
}

pub(super) fn write_mark(file: &File, marker: &str) -> io::Result<()> {
    write_attribute(file, ATTRIBUTE, marker)
}

fn read_attribute(file: &File, name: &str) -> Option<String> {
    let mut value = [0; 128];
    let length = fgetxattr(file, name, &mut value[..]).ok()?;
    String::from_utf8(value[..length].to_vec()).ok()
}

/// Sets an extended attribute, if the file system has them.
fn write_attribute(file: &File, name: &str, value: &str) -> io::Result<()> {
    match fsetxattr(file, name, value.as_bytes(), XattrFlags::empty()) {
        Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
