//! Files on their way out of a container.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstatfs, openat, readlinkat, statat},
    io::Errno,
};
use tar::{EntryType, Header};

use super::{Files, FilesError, Found, failed};
use crate::{
    Limits,
    attributes::{self, Attribute},
    tar_writer::{TarWriter, header},
    unpack::readable,
};

/// File systems that have no files but what the kernel says: proc, sysfs, cgroups, debugging.
const TOLD_BY_THE_KERNEL: [u64; 9] = [
    0x9fa0,
    0x6265_6572,
    0x0027_e0eb,
    0x6367_7270,
    0x6462_6720,
    0x7472_6163,
    0x7363_6673,
    0x1cd1,
    0x1980_0202,
];
/// Files with several names that are remembered, to be written once; further ones are written again.
const LINKED_FILES: usize = 65_536;
/// The attribute by which a program has a right of root's.
const CAPABILITY: &[u8] = b"security.capability";

struct Packer<'a, W> {
    archive: TarWriter<W>,
    limits: &'a Limits,
    has_all_attributes: bool,
    /// The names under which files with several were written, by device and inode.
    written: BTreeMap<(u64, u64), Vec<u8>>,
}

/// A folder that is being written, and the length of its name.
struct Level {
    entries: Dir,
    device: u64,
    name_bytes: usize,
}

/// Writes what was found, and all that is in it.
pub(super) fn pack(found: &Found, files: &Files, archive: impl Write) -> Result<(), FilesError> {
    let Files { limits, has_all_attributes, .. } = files;
    let mut packer = Packer {
        archive: TarWriter::new(archive),
        limits,
        has_all_attributes: *has_all_attributes,
        written: BTreeMap::new(),
    };
    let mut name = found.name.clone();
    let mut levels = Vec::new();
    levels.extend(packer.write(found.folder.as_fd(), &found.own_name, &found.stat, &name)?);
    while let Some(level) = levels.last_mut() {
        name.truncate(level.name_bytes);
        let Some(entry) = level.entries.read() else {
            levels.pop();
            continue;
        };
        let entry = entry.map_err(|errno| failed(&readable(&name), errno.into()))?;
        let own_name = entry.file_name().to_bytes();
        if matches!(own_name, b"." | b"..") {
            continue;
        }
        if !name.is_empty() && !name.ends_with(b"/") {
            name.push(b'/');
        }
        name.extend_from_slice(own_name);
        let device = level.device;
        let folder = level.entries.fd().map_err(|errno| failed(&readable(&name), errno.into()))?;
        let stat = match statat(folder, own_name, AtFlags::SYMLINK_NOFOLLOW) {
            // It went meanwhile.
            Err(Errno::NOENT) => continue,
            result => result.map_err(|errno| failed(&readable(&name), errno.into()))?,
        };
        let below = packer.write(folder, own_name, &stat, &name)?;
        let below = below.filter(|below| below.device == device || below.has_files());
        if below.is_some() && levels.len() >= limits.depth {
            let reason = format!("is deeper than {} directories", limits.depth);
            return Err(FilesError::Entry { path: readable(&name), reason });
        }
        levels.extend(below);
    }
    packer.archive.finish().map_err(FilesError::Write)
}

impl Level {
    /// Whether its file system is one of files.
    fn has_files(&self) -> bool {
        let found = self.entries.fd().and_then(fstatfs);
        found.is_ok_and(|found| {
            !TOLD_BY_THE_KERNEL.contains(&u64::try_from(found.f_type).unwrap_or(0))
        })
    }
}

impl<W: Write> Packer<'_, W> {
    /// Writes one thing, and opens it if it is a folder.
    fn write(
        &mut self,
        folder: BorrowedFd<'_>,
        own_name: &[u8],
        stat: &Stat,
        name: &[u8],
    ) -> Result<Option<Level>, FilesError> {
        let fail = |errno: Errno| failed(&readable(name), errno.into());
        if name.len() > self.limits.path_bytes {
            let reason = format!("has a path of more than {} bytes", self.limits.path_bytes);
            return Err(FilesError::Entry { path: readable(name), reason });
        }
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                let opened = match open(folder, own_name, OFlags::DIRECTORY) {
                    Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
                    result => result.map_err(fail)?,
                };
                if !name.is_empty() {
                    self.attributes(&opened, name)?;
                }
                if name.ends_with(b"/") {
                    self.entry(EntryType::Directory, stat, name, b"")?;
                } else if !name.is_empty() {
                    self.entry(EntryType::Directory, stat, &[name, b"/"].concat(), b"")?;
                }
                let entries = Dir::new(opened).map_err(fail)?;
                let (device, name_bytes) = (stat.st_dev, name.len());
                return Ok(Some(Level { entries, device, name_bytes }));
            }
            FileType::RegularFile => return self.file(folder, own_name, name).map(|()| None),
            FileType::Symlink => {
                let target = match readlinkat(folder, own_name, Vec::new()) {
                    Err(Errno::NOENT | Errno::INVAL) => return Ok(None),
                    result => result.map_err(fail)?,
                };
                return self
                    .entry(EntryType::Symlink, stat, name, target.as_bytes())
                    .map(|()| None);
            }
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            // A socket is nothing without the program that listens.
            FileType::Socket | FileType::Unknown => return Ok(None),
        };
        self.entry(kind, stat, name, b"").map(|()| None)
    }

    fn file(
        &mut self,
        folder: BorrowedFd<'_>,
        own_name: &[u8],
        name: &[u8],
    ) -> Result<(), FilesError> {
        let fail = |errno: Errno| failed(&readable(name), errno.into());
        // Something else may have taken its place: a pipe must not be waited for.
        let file = match open(folder, own_name, OFlags::NONBLOCK) {
            Err(Errno::NOENT | Errno::LOOP | Errno::NXIO) => return Ok(()),
            result => result.map_err(fail)?,
        };
        let stat = rustix::fs::fstat(&file).map_err(fail)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Ok(());
        }
        if stat.st_nlink > 1 {
            let identity = (stat.st_dev, stat.st_ino);
            if let Some(first) = self.written.get(&identity).cloned() {
                return self.entry(EntryType::Link, &stat, name, &first);
            }
            if self.written.len() < LINKED_FILES {
                self.written.insert(identity, name.to_vec());
            }
        }
        self.attributes(&file, name)?;
        let mut header = header(Header::new_gnu(), EntryType::Regular, &stat);
        header.set_size(u64::try_from(stat.st_size).unwrap_or(0));
        self.archive.file(&mut header, name, File::from(file)).map_err(FilesError::Write)
    }

    /// Writes what an archive says of a file or folder before its entry.
    fn attributes(&mut self, file: &OwnedFd, name: &[u8]) -> Result<(), FilesError> {
        let found = attributes::of(file).map_err(|error| failed(&readable(name), error))?;
        let is_wanted = |(name, _): &Attribute| self.has_all_attributes || name == CAPABILITY;
        let found: Vec<_> = found.into_iter().filter(is_wanted).collect();
        let bytes: usize = found.iter().map(|(name, value)| name.len() + value.len()).sum();
        let limit = self.limits.extras_bytes / 2;
        if bytes as u64 > limit {
            let reason = format!("has more than {limit} bytes of extended attributes");
            return Err(FilesError::Entry { path: readable(name), reason });
        }
        self.archive.attributes(&found).map_err(FilesError::Write)
    }

    fn entry(
        &mut self,
        kind: EntryType,
        stat: &Stat,
        name: &[u8],
        link: &[u8],
    ) -> Result<(), FilesError> {
        self.archive
            .entry(&mut header(Header::new_gnu(), kind, stat), name, link)
            .map_err(FilesError::Write)
    }
}

fn open(folder: BorrowedFd<'_>, name: &[u8], kind: OFlags) -> rustix::io::Result<OwnedFd> {
    let flags = kind | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(folder, name, flags, Mode::empty())
}
