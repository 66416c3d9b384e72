//! Writes the files of a container or a volume as an archive.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write,
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    fs::{FileType, Mode, OFlags, Stat, fstat, openat, readlinkat},
    io::Errno,
};
use tar::{EntryType, Header};

use super::{
    Files, FilesError, ResolvedPath, failed, modified,
    walk::{Level, Visit, walk},
};
use crate::{
    attributes::{self, Attribute},
    tar_stream::LISTED_DIRECTORY,
    tar_writer::{TarWriter, header},
    unpack::readable,
};

/// The maximum number of hard-linked files tracked at once. Further ones are written once per name.
const LINKED_FILES: usize = 65_536;
/// The only attribute in Docker's archives.
const CAPABILITY: &[u8] = b"security.capability";

pub(super) struct Packer<'a, W> {
    archive: TarWriter<W>,
    files: &'a Files,
    /// The archived files that have further hard links, keyed by device and inode.
    pub(super) linked: BTreeMap<(u64, u64), HardLink>,
}

pub(super) struct HardLink {
    first_name: Vec<u8>,
    written_names: u128,
}

/// Archives a resolved path recursively.
pub(super) fn pack(
    found: &ResolvedPath,
    files: &Files,
    archive: impl Write,
) -> Result<(), FilesError> {
    let mut packer = Packer::new(files, archive);
    walk(found, files, &mut |visit| packer.write(visit))?;
    packer.finish()
}

impl<'a, W: Write> Packer<'a, W> {
    pub(super) const fn new(files: &'a Files, archive: W) -> Self {
        Self { archive: TarWriter::new(archive), files, linked: BTreeMap::new() }
    }

    pub(super) fn finish(self) -> Result<(), FilesError> {
        self.archive.finish().map_err(FilesError::Write)
    }

    /// Writes one entry, unless it has vanished.
    pub(super) fn write(&mut self, visit: &Visit<'_>) -> Result<(), FilesError> {
        if let Some(directory) = visit.directory {
            return self.directory(directory, visit.name, &[]);
        }
        let kind = match visit.kind() {
            FileType::Symlink => EntryType::Symlink,
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            _ => return self.file(visit),
        };
        let Some((node, stat)) = open(visit, OFlags::PATH)? else { return Ok(()) };
        let target = kind.is_symlink().then(|| readlinkat(&node, c"", Vec::new()));
        let target = match target.transpose() {
            Err(Errno::NOENT) => return Ok(()),
            result => result.map_err(|errno| visit.failed(errno))?.unwrap_or_default(),
        };
        if self.files.is_volume {
            self.extensions(&node, &stat, visit.name)?;
        }
        self.entry(kind, &stat, visit.name, target.as_bytes())
    }

    /// Writes a directory's own entry, with the `listing` of an incremental archive if there is one.
    pub(super) fn directory(
        &mut self,
        level: &Level,
        name: &[u8],
        listing: &[u8],
    ) -> Result<(), FilesError> {
        if level.is_written.replace(true) || name.is_empty() {
            return Ok(());
        }
        let opened = level.entries.fd().map_err(|errno| failed(&readable(name), errno.into()))?;
        self.extensions(opened, &level.stat, name)?;
        let name = [name.strip_suffix(b"/").unwrap_or(name), b"/"].concat();
        let kind = match listing {
            [] => EntryType::Directory,
            _ => EntryType::new(LISTED_DIRECTORY),
        };
        let mut header = header(Header::new_gnu(), kind, &level.stat);
        header.set_size(listing.len() as u64);
        self.archive.file(&mut header, &name, listing).map_err(FilesError::Write)
    }

    fn file(&mut self, visit: &Visit<'_>) -> Result<(), FilesError> {
        // A FIFO may have taken its place, and must not block.
        let Some((file, stat)) = open(visit, OFlags::NONBLOCK)? else { return Ok(()) };
        if stat.st_nlink > 1 {
            let identity = (stat.st_dev, stat.st_ino);
            if let Some(mut linked) = self.linked.remove(&identity) {
                self.entry(EntryType::Link, &stat, visit.name, &linked.first_name)?;
                linked.written_names += 1;
                if linked.written_names < u128::from(stat.st_nlink) {
                    self.linked.insert(identity, linked);
                }
                return Ok(());
            }
            if self.linked.len() < LINKED_FILES {
                let first_name = visit.name.to_vec();
                self.linked.insert(identity, HardLink { first_name, written_names: 1 });
            }
        }
        self.extensions(&file, &stat, visit.name)?;
        let mut header = header(Header::new_gnu(), EntryType::Regular, &stat);
        header.set_size(u64::try_from(stat.st_size).unwrap_or(0));
        self.archive.file(&mut header, visit.name, File::from(file)).map_err(FilesError::Write)
    }

    /// Writes the metadata that the next entry's header cannot hold.
    fn extensions(&mut self, file: impl AsFd, stat: &Stat, name: &[u8]) -> Result<(), FilesError> {
        let is_volume = self.files.is_volume;
        let found = match is_volume {
            true => attributes::read(file, attributes::is_volume_data),
            false => attributes::read(file, |name| name == CAPABILITY),
        };
        let mut found = found.map_err(|error| failed(&readable(name), error))?;
        found.iter_mut().for_each(|(name, _)| *name = attributes::escape(name));
        check_size(&found, self.files, name)?;
        let time = is_volume.then(|| modified(stat));
        self.archive.extensions(&found, time).map_err(FilesError::Write)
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

/// Refuses attributes that could not be unpacked again.
pub(super) fn check_size(
    found: &[Attribute],
    files: &Files,
    name: &[u8],
) -> Result<(), FilesError> {
    let bytes: usize = found.iter().map(|(name, value)| name.len() + value.len()).sum();
    let limit = files.limits.extras_bytes / 2;
    if bytes as u64 > limit {
        let reason = format!("has more than {limit} bytes of extended attributes");
        return Err(FilesError::Entry { path: readable(name), reason });
    }
    Ok(())
}

/// Opens an entry, unless it has vanished or changed its type.
pub(super) fn open(
    visit: &Visit<'_>,
    flags: OFlags,
) -> Result<Option<(OwnedFd, Stat)>, FilesError> {
    let flags = flags | OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = match openat(visit.parent, visit.file_name, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::LOOP | Errno::NXIO) => return Ok(None),
        result => result.map_err(|errno| visit.failed(errno))?,
    };
    let stat = fstat(&file).map_err(|errno| visit.failed(errno))?;
    Ok((FileType::from_raw_mode(stat.st_mode) == visit.kind()).then_some((file, stat)))
}
