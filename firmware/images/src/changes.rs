//! Archives a container's writable layer.
//!
//! In the overlayfs upper directory, a deleted file is a character device 0:0 and an opaque
//! directory has an extended attribute. In the archive, both become specially named files (OCI
//! image specification, "Whiteouts").

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::File,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, Stat, fgetxattr, openat, readlinkat, statat,
};
use tar::{EntryType, Header};

use super::{
    Limits, OverLimit,
    attributes::{self, Attribute},
    builder,
    directory::is_whiteout,
    tar_writer::header,
};

/// The attribute that marks an overlayfs directory as opaque.
pub(super) const OPAQUE: &str = "trusted.overlay.opaque";
/// Mount points and markers that the runtime creates. They are not changes while they are empty.
pub(super) const MOUNT_POINTS: [&str; 7] =
    [".dockerenv", "etc/hostname", "etc/hosts", "etc/resolv.conf", "dev", "proc", "sys"];

/// A writable layer could not be archived.
#[derive(Debug, thiserror::Error)]
pub enum ChangesError {
    /// A limit was exceeded.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// A file changed while it was read.
    #[error("`{}` changed while it was read: pause the container, or try again", path.display())]
    Changed {
        /// The path.
        path: PathBuf,
    },
    /// A file could not be read, or the archive not written.
    #[error("cannot archive `{}`", path.display())]
    Io {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Writes `upper` as a layer archive, ordered by name. Returns the number of entries.
pub(super) fn archive_changes(
    upper: &Path,
    archive: impl Write,
    limits: &Limits,
) -> Result<u64, ChangesError> {
    let failed = |source| ChangesError::Io { path: upper.to_owned(), source };
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root =
        rustix::fs::open(upper, flags, Mode::empty()).map_err(|errno| failed(errno.into()))?;
    let mut changes = Changes {
        archive: tar::Builder::new(archive),
        limits,
        entries: 0,
        path: Vec::new(),
        links: BTreeMap::new(),
    };
    changes.directory(&root, 0)?;
    let Changes { archive, entries, .. } = changes;
    archive.into_inner().and_then(|mut archive| archive.flush()).map_err(failed)?;
    Ok(entries)
}

struct Changes<'a, W: Write> {
    archive: tar::Builder<W>,
    limits: &'a Limits,
    entries: u64,
    /// The current path, relative to the layer's root.
    path: Vec<u8>,
    /// The first path of each hard-linked file, by device and inode.
    links: BTreeMap<(u64, u64), Vec<u8>>,
}

impl<W: Write> Changes<'_, W> {
    /// Archives a directory's contents.
    fn directory(&mut self, directory: &OwnedFd, depth: usize) -> Result<(), ChangesError> {
        if depth > self.limits.depth {
            let what = "directory depth in a layer";
            return Err(OverLimit { what, limit: self.limits.depth as u64 }.into());
        }
        let names = self.names(directory).map_err(|error| self.failed(error))?;
        let length = self.path.len();
        for name in names {
            if length > 0 {
                self.path.push(b'/');
            }
            self.path.extend_from_slice(&name);
            self.entry(directory, &name, depth)?;
            self.path.truncate(length);
        }
        Ok(())
    }

    fn names(&self, directory: &OwnedFd) -> io::Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        let mut entries = Dir::read_from(directory)?;
        while let Some(entry) = entries.read() {
            let name = entry?.file_name().to_bytes().to_vec();
            if !matches!(name.as_slice(), b"." | b"..") {
                names.push(name);
            }
            if self.entries + names.len() as u64 > self.limits.layer_entries {
                let (what, limit) = ("number of entries in a layer", self.limits.layer_entries);
                return Err(io::Error::other(OverLimit { what, limit }));
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn entry(&mut self, parent: &OwnedFd, name: &[u8], depth: usize) -> Result<(), ChangesError> {
        if self.path.len() > self.limits.path_bytes {
            let (what, limit) = ("length of a layer path in bytes", self.limits.path_bytes as u64);
            return Err(OverLimit { what, limit }.into());
        }
        let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW);
        let stat = stat.map_err(|errno| self.failed(errno.into()))?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if is_whiteout(&stat) {
            return self.marker(&[b".wh.", name].concat());
        }
        if self.is_mount_point(parent, name, &stat) {
            return Ok(());
        }
        let identity = (stat.st_dev, stat.st_ino);
        if kind != FileType::Directory && stat.st_nlink > 1 {
            if let Some(first) = self.links.get(&identity).cloned() {
                return self.append(&mut ustar(EntryType::Link, &stat), Some(&first), &[], None);
            }
            self.links.insert(identity, self.path.clone());
        }
        match kind {
            FileType::Directory => self.subdirectory(parent, name, &stat, depth),
            FileType::RegularFile => self.file(parent, name, &stat),
            FileType::Symlink => {
                let target = readlinkat(parent, name, Vec::new());
                let target = target.map_err(|errno| self.failed(errno.into()))?;
                let header = &mut ustar(EntryType::Symlink, &stat);
                self.append(header, Some(target.as_bytes()), &[], None)
            }
            FileType::CharacterDevice | FileType::BlockDevice => {
                let is_char = kind == FileType::CharacterDevice;
                let kind = if is_char { EntryType::Char } else { EntryType::Block };
                self.append(&mut ustar(kind, &stat), None, &[], None)
            }
            FileType::Fifo => self.append(&mut ustar(EntryType::Fifo, &stat), None, &[], None),
            // A socket is useless without its listener.
            FileType::Socket | FileType::Unknown => Ok(()),
        }
    }

    fn subdirectory(
        &mut self,
        parent: &OwnedFd,
        name: &[u8],
        stat: &Stat,
        depth: usize,
    ) -> Result<(), ChangesError> {
        let directory = self.open(parent, name, OFlags::DIRECTORY)?;
        let attributes = attributes(&directory).map_err(|error| self.failed(error))?;
        self.append(&mut ustar(EntryType::Directory, stat), None, &attributes, None)?;
        let mut value = [0; 1];
        if fgetxattr(&directory, OPAQUE, &mut value) == Ok(1) && value == *b"y" {
            let length = self.path.len();
            self.path.push(b'/');
            self.marker(b".wh..wh..opq")?;
            self.path.truncate(length);
        }
        self.directory(&directory, depth + 1)
    }

    fn file(&mut self, parent: &OwnedFd, name: &[u8], stat: &Stat) -> Result<(), ChangesError> {
        let file = self.open(parent, name, OFlags::NONBLOCK)?;
        let attributes = attributes(&file).map_err(|error| self.failed(error))?;
        let mut header = ustar(EntryType::Regular, stat);
        let size = u64::try_from(stat.st_size).unwrap_or(0);
        header.set_size(size);
        let mut content = File::from(file).take(size);
        self.append(&mut header, None, &attributes, Some(&mut content))?;
        if content.limit() == 0 {
            Ok(())
        } else {
            Err(ChangesError::Changed { path: self.display_path() })
        }
    }

    /// Writes an empty whiteout marker in place of the last path component.
    fn marker(&mut self, name: &[u8]) -> Result<(), ChangesError> {
        let start = self.path.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        let last = self.path.split_off(start);
        self.path.extend_from_slice(name);
        let mut header = builder::header(EntryType::Regular, 0, 0o600);
        let written = self.append(&mut header, None, &[], None);
        self.path.truncate(start);
        self.path.extend_from_slice(&last);
        written
    }

    /// Writes an entry for the current path, with PAX records for fields that ustar cannot hold.
    fn append(
        &mut self,
        header: &mut Header,
        link: Option<&[u8]>,
        attributes: &[(String, Vec<u8>)],
        content: Option<&mut dyn Read>,
    ) -> Result<(), ChangesError> {
        self.entries += 1;
        let mut records: Vec<(&str, &[u8])> = Vec::new();
        let is_directory = header.entry_type() == EntryType::Directory;
        let path = if is_directory { [&self.path[..], b"/"].concat() } else { self.path.clone() };
        if header.set_path(OsStr::from_bytes(&path)).is_err() {
            records.push(("path", &path));
            let shortened = &mut header.as_old_mut().name;
            let count = shortened.len().min(path.len());
            shortened[..count].copy_from_slice(&path[..count]);
        }
        if let Some(link) = link
            && header.set_link_name_literal(link).is_err()
        {
            records.push(("linkpath", link));
        }
        records.extend(attributes.iter().map(|(name, value)| (name.as_str(), value.as_slice())));
        header.set_cksum();
        let archive = &mut self.archive;
        let written = archive.append_pax_extensions(records).and_then(|()| match content {
            Some(content) => archive.append(header, content),
            None => archive.append(header, io::empty()),
        });
        written.map_err(|error| self.failed(error))
    }

    fn open(
        &self,
        parent: &OwnedFd,
        name: &[u8],
        extra_flags: OFlags,
    ) -> Result<OwnedFd, ChangesError> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC | extra_flags;
        openat(parent, name, flags, Mode::empty()).map_err(|errno| self.failed(errno.into()))
    }

    /// Whether this is an empty mount point created by the runtime.
    fn is_mount_point(&self, parent: &OwnedFd, name: &[u8], stat: &Stat) -> bool {
        if !MOUNT_POINTS.iter().any(|path| path.as_bytes() == self.path) {
            return false;
        }
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => stat.st_size == 0,
            FileType::Directory => self
                .open(parent, name, OFlags::DIRECTORY)
                .is_ok_and(|directory| self.names(&directory).is_ok_and(|names| names.is_empty())),
            _ => false,
        }
    }

    fn failed(&self, source: io::Error) -> ChangesError {
        match source.get_ref().and_then(|inner| inner.downcast_ref::<OverLimit>()) {
            Some(exceeded) => exceeded.clone().into(),
            None => ChangesError::Io { path: self.display_path(), source },
        }
    }

    fn display_path(&self) -> PathBuf {
        Path::new("/").join(OsStr::from_bytes(&self.path))
    }
}

fn ustar(kind: EntryType, stat: &Stat) -> Header {
    header(Header::new_ustar(), kind, stat)
}

/// The extended attributes to keep, as PAX records.
fn attributes(file: impl AsFd) -> io::Result<Vec<(String, Vec<u8>)>> {
    let named = |(name, value): Attribute| {
        // PAX keys must be UTF-8.
        let name = String::from_utf8(name).map_err(io::Error::other)?;
        Ok((format!("SCHILY.xattr.{name}"), value))
    };
    attributes::of(file)?.into_iter().map(named).collect()
}
