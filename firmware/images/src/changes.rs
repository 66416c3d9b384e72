//! What a container wrote, as the archive of a layer.
//!
//! The kernel keeps it in the upper folder of the container's root. What is gone is there as a
//! character device 0:0, and a folder that hides the ones below it has an attribute; in an archive
//! both are files with names of their own (OCI image specification, "Whiteouts").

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

/// The attribute by which overlayfs hides what is below a folder.
pub(super) const OPAQUE: &str = "trusted.overlay.opaque";
/// What the runtime makes in a root file system: to mount something there, and to say that it is one of
/// a container. Empty, it is nobody's.
pub(super) const MOUNT_POINTS: [&str; 7] =
    [".dockerenv", "etc/hostname", "etc/hosts", "etc/resolv.conf", "dev", "proc", "sys"];

/// What a container wrote could not be made a layer.
#[derive(Debug, thiserror::Error)]
pub enum ChangesError {
    /// There is too much of something.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// Somebody wrote to a file meanwhile.
    #[error("`{}` changed while it was read: pause the container, or try again", path.display())]
    Changed {
        /// Which.
        path: PathBuf,
    },
    /// A file could not be read, or the archive not written.
    #[error("cannot archive `{}`", path.display())]
    Io {
        /// What was being archived.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
}

/// Writes what is in the folder `upper` as a layer's archive, in an order that depends on names
/// alone. Returns how many entries that are.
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
    changes.folder(&root, 0)?;
    let Changes { archive, entries, .. } = changes;
    archive.into_inner().and_then(|mut archive| archive.flush()).map_err(failed)?;
    Ok(entries)
}

struct Changes<'a, W: Write> {
    archive: tar::Builder<W>,
    limits: &'a Limits,
    entries: u64,
    /// Where we are, from the layer's folder.
    path: Vec<u8>,
    /// Files with several names, by device and number, and the first of their names.
    links: BTreeMap<(u64, u64), Vec<u8>>,
}

impl<W: Write> Changes<'_, W> {
    /// Archives all that is in a folder.
    fn folder(&mut self, folder: &OwnedFd, depth: usize) -> Result<(), ChangesError> {
        if depth > self.limits.depth {
            let what = "directory depth in a layer";
            return Err(OverLimit { what, limit: self.limits.depth as u64 }.into());
        }
        let names = self.names(folder).map_err(|error| self.failed(error))?;
        let length = self.path.len();
        for name in names {
            if length > 0 {
                self.path.push(b'/');
            }
            self.path.extend_from_slice(&name);
            self.entry(folder, &name, depth)?;
            self.path.truncate(length);
        }
        Ok(())
    }

    fn names(&self, folder: &OwnedFd) -> io::Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        let mut entries = Dir::read_from(folder)?;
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
            FileType::Directory => self.subfolder(parent, name, &stat, depth),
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
            // A socket means nothing without who listens.
            FileType::Socket | FileType::Unknown => Ok(()),
        }
    }

    fn subfolder(
        &mut self,
        parent: &OwnedFd,
        name: &[u8],
        stat: &Stat,
        depth: usize,
    ) -> Result<(), ChangesError> {
        let folder = self.open(parent, name, OFlags::DIRECTORY)?;
        let attributes = attributes(&folder).map_err(|error| self.failed(error))?;
        self.append(&mut ustar(EntryType::Directory, stat), None, &attributes, None)?;
        let mut value = [0; 1];
        if fgetxattr(&folder, OPAQUE, &mut value) == Ok(1) && value == *b"y" {
            let length = self.path.len();
            self.path.push(b'/');
            self.marker(b".wh..wh..opq")?;
            self.path.truncate(length);
        }
        self.folder(&folder, depth + 1)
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
            Err(ChangesError::Changed { path: self.shown() })
        }
    }

    /// Writes an empty file that says something of its folder, in place of the last name.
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

    /// Writes an entry for the current path. What the old header has no room for goes before it.
    fn append(
        &mut self,
        header: &mut Header,
        link: Option<&[u8]>,
        attributes: &[(String, Vec<u8>)],
        content: Option<&mut dyn Read>,
    ) -> Result<(), ChangesError> {
        self.entries += 1;
        let mut records: Vec<(&str, &[u8])> = Vec::new();
        let is_folder = header.entry_type() == EntryType::Directory;
        let path = if is_folder { [&self.path[..], b"/"].concat() } else { self.path.clone() };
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

    fn open(&self, parent: &OwnedFd, name: &[u8], more: OFlags) -> Result<OwnedFd, ChangesError> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC | more;
        openat(parent, name, flags, Mode::empty()).map_err(|errno| self.failed(errno.into()))
    }

    /// Whether this was only made for something to be mounted there.
    fn is_mount_point(&self, parent: &OwnedFd, name: &[u8], stat: &Stat) -> bool {
        if !MOUNT_POINTS.iter().any(|path| path.as_bytes() == self.path) {
            return false;
        }
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => stat.st_size == 0,
            FileType::Directory => self
                .open(parent, name, OFlags::DIRECTORY)
                .is_ok_and(|folder| self.names(&folder).is_ok_and(|names| names.is_empty())),
            _ => false,
        }
    }

    fn failed(&self, source: io::Error) -> ChangesError {
        match source.get_ref().and_then(|inner| inner.downcast_ref::<OverLimit>()) {
            Some(over) => over.clone().into(),
            None => ChangesError::Io { path: self.shown(), source },
        }
    }

    fn shown(&self) -> PathBuf {
        Path::new("/").join(OsStr::from_bytes(&self.path))
    }
}

fn ustar(kind: EntryType, stat: &Stat) -> Header {
    header(Header::new_ustar(), kind, stat)
}

/// The extended attributes that a layer keeps, by their names in an archive.
fn attributes(file: impl AsFd) -> io::Result<Vec<(String, Vec<u8>)>> {
    let named = |(name, value): Attribute| {
        // A name that is no text cannot stand in an archive.
        let name = String::from_utf8(name).map_err(io::Error::other)?;
        Ok((format!("SCHILY.xattr.{name}"), value))
    };
    attributes::of(file)?.into_iter().map(named).collect()
}
