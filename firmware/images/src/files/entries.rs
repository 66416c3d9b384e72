//! A volume's entries as plain values, for backups that store metadata and contents separately.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Read, Write},
    os::fd::AsRawFd,
};

use rustix::{
    fs::{FileType, OFlags, llistxattr_query, major, minor, readlinkat},
    io::Errno,
};
use serde::{Deserialize, Serialize};
use tar::{EntryType, Header};

use super::{
    Files, FilesError, failed,
    pack::{check_size, open},
    walk::{Visit, walk},
};
use crate::{attributes, tar_writer::TarWriter, unpack::readable};

/// Holds the size of a file whose content is left out. Linux has no attributes in this namespace.
pub(super) const SIZE_ATTRIBUTE: &[u8] = b"bramble.size";

/// A time of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileTime {
    /// The Unix time, rounded down.
    pub seconds: i64,
    /// The remainder.
    pub nanoseconds: u32,
}

/// Everything that an archive of a volume records about an entry, and what shows its changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeEntry {
    /// Its name in the archive.
    pub name: Vec<u8>,
    /// Its type and permissions, as in `st_mode`.
    pub mode: u32,
    /// Its UID.
    pub owner: u32,
    /// Its GID.
    pub group: u32,
    /// The size of a regular file.
    pub size: u64,
    /// Its mtime.
    pub modified: FileTime,
    /// Its ctime.
    pub changed: FileTime,
    /// Its inode number.
    pub inode: u64,
    /// How many names a regular file has.
    pub links: u64,
    /// The number of a device node, or of the device that holds a file with several names.
    pub device: u64,
    /// The target of a symbolic link.
    pub target: Vec<u8>,
    /// Its extended attributes, by name.
    pub attributes: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Writes entries as the archive of a volume.
pub struct EntryWriter<W> {
    archive: TarWriter<W>,
    /// The first name of each file that has several, by device and inode.
    first_names: BTreeMap<[u64; 2], Vec<u8>>,
}

impl VolumeEntry {
    /// Its type.
    pub const fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }
}

impl Files {
    /// Visits the entries that [`Self::pack`] would write, with each directory's sorted by name.
    /// Returns the name of a directory that was missed because it vanished, if there is one.
    pub fn describe(
        mut self,
        path: &str,
        visitor: &mut dyn FnMut(VolumeEntry) -> io::Result<()>,
    ) -> Result<Option<String>, FilesError> {
        self.is_sorted = true;
        walk(&self.find(path)?, &self, &mut |visit| {
            let Some(entry) = self.entry_of(visit)? else { return Ok(()) };
            visitor(entry).map_err(|error| failed(&readable(visit.name), error))
        })?;
        Ok(self.missed.take())
    }

    /// Returns `None` if the entry has vanished.
    fn entry_of(&self, visit: &Visit<'_>) -> Result<Option<VolumeEntry>, FilesError> {
        let stat = visit.stat;
        let mut entry = VolumeEntry {
            name: visit.name.to_vec(),
            mode: stat.st_mode,
            owner: stat.st_uid,
            group: stat.st_gid,
            modified: FileTime { seconds: stat.st_mtime, nanoseconds: number(stat.st_mtime_nsec) },
            changed: FileTime { seconds: stat.st_ctime, nanoseconds: number(stat.st_ctime_nsec) },
            inode: stat.st_ino,
            device: stat.st_rdev,
            ..VolumeEntry::default()
        };
        if visit.kind().is_file() {
            entry.size = number(stat.st_size);
            entry.links = number(stat.st_nlink);
            // Device numbers can change at every boot, so only links record one.
            entry.device = if entry.links > 1 { stat.st_dev } else { 0 };
        }
        let mut path = format!("/proc/self/fd/{}/", visit.parent.as_raw_fd()).into_bytes();
        path.extend_from_slice(visit.file_name);
        let has_attributes = !matches!(llistxattr_query(path), Ok(0) | Err(Errno::OPNOTSUPP));
        if has_attributes || visit.kind().is_symlink() {
            let Some((file, _)) = open(visit, OFlags::PATH)? else { return Ok(None) };
            let found = attributes::read(&file, attributes::is_volume_data);
            let found = found.map_err(|error| failed(&readable(visit.name), error))?;
            check_size(&found, self, visit.name)?;
            entry.attributes = BTreeMap::from_iter(found);
            if visit.kind().is_symlink() {
                let target = readlinkat(&file, c"", Vec::new());
                entry.target = target.map_err(|errno| visit.failed(errno))?.into_bytes();
            }
        }
        Ok(Some(entry))
    }
}

impl<W: Write> EntryWriter<W> {
    /// Starts an archive.
    pub const fn new(archive: W) -> Self {
        Self { archive: TarWriter::new(archive), first_names: BTreeMap::new() }
    }

    /// Writes an entry. `content` is read only for the first name of a regular file.
    pub fn append(&mut self, entry: &VolumeEntry, content: impl Read) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(entry.mode & 0o7777);
        header.set_uid(entry.owner.into());
        header.set_gid(entry.group.into());
        header.set_mtime(number(entry.modified.seconds));
        header.set_size(0);
        if entry.links > 1 {
            let first = self.first_names.entry([entry.device, entry.inode]);
            let first = first.or_insert_with(|| entry.name.clone());
            if *first != entry.name {
                header.set_entry_type(EntryType::Link);
                return self.archive.entry(&mut header, &entry.name, first);
            }
        }
        let escaped =
            entry.attributes.iter().map(|(name, value)| (attributes::escape(name), value.clone()));
        let time = (entry.modified.seconds, entry.modified.nanoseconds);
        self.archive.extensions(&Vec::from_iter(escaped), Some(time))?;
        let kind = match entry.kind() {
            FileType::Directory => EntryType::Directory,
            FileType::Symlink => EntryType::Symlink,
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            _ => EntryType::Regular,
        };
        header.set_entry_type(kind);
        if matches!(kind, EntryType::Char | EntryType::Block) {
            header.set_device_major(major(entry.device))?;
            header.set_device_minor(minor(entry.device))?;
        }
        match kind {
            EntryType::Regular => {
                header.set_size(entry.size);
                self.archive.file(&mut header, &entry.name, content)
            }
            EntryType::Directory => {
                self.archive.entry(&mut header, &[&entry.name[..], b"/"].concat(), b"")
            }
            _ => self.archive.entry(&mut header, &entry.name, &entry.target),
        }
    }

    /// Writes only what a listing shows of an entry. A file is empty, but has a listed size.
    pub fn append_for_listing(&mut self, entry: VolumeEntry) -> io::Result<()> {
        let size = entry.size.to_string().into_bytes();
        let attributes = BTreeMap::from([(SIZE_ATTRIBUTE.to_vec(), size)]);
        self.append(&VolumeEntry { size: 0, links: 1, attributes, ..entry }, io::empty())
    }

    /// Ends the archive.
    pub fn finish(self) -> io::Result<()> {
        self.archive.finish()
    }
}

impl<W> fmt::Debug for EntryWriter<W> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("EntryWriter").finish_non_exhaustive()
    }
}

/// Converts a field of `stat`, whose type depends on the architecture.
fn number<T: Default>(field: impl TryInto<T>) -> T {
    field.try_into().unwrap_or_default()
}
