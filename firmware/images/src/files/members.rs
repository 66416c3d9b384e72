//! Reads parts of a volume's archive without extracting the rest. Everything here blocks.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::{self, Read, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use rustix::fs::FileType;
use tar::{EntryType, Header};

use super::{FilesError, entries::SIZE_ATTRIBUTE};
use crate::{
    Limits, TarError, decompressed,
    tar_stream::{Entry, EntryKind, TarReader},
    tar_writer::TarWriter,
    unpack::{Location, readable},
};

/// An entry of an archive.
#[derive(Debug, Clone)]
pub struct Member {
    /// The member's relative path; empty for the root.
    pub path: PathBuf,
    /// For a hard link, the earlier member that has the data.
    pub original: Option<PathBuf>,
    entry: Entry,
}

/// One file or directory of an archive. Finding it and copying it take one pass each, because the
/// data of a hard link precedes it under another name.
#[derive(Debug)]
pub struct Selection {
    top: Member,
    /// The members outside it that have the data of hard links, each with the first such link.
    borrowed: BTreeMap<PathBuf, PathBuf>,
}

impl Member {
    /// Visits each member and its data. Fails unless the archive is complete.
    pub fn scan(
        archive: impl Read,
        mut visit: impl FnMut(Self, &mut dyn Read) -> io::Result<()>,
    ) -> Result<(), FilesError> {
        let archive = decompressed(archive).map_err(TarError::Read)?;
        let mut archive = TarReader::new(archive, u64::MAX, &Limits::default());
        archive.is_incremental = true;
        while let Some(entry) = archive.next_entry()? {
            let path = relative(&entry.path)?;
            let original = (entry.kind == EntryKind::HardLink).then(|| relative(&entry.link));
            let member = Self { path, original: original.transpose()?, entry };
            visit(member, &mut archive).map_err(TarError::Read)?;
        }
        Ok(archive.expect_end()?)
    }

    /// The member's type.
    pub const fn kind(&self) -> FileType {
        match self.entry.kind {
            EntryKind::File | EntryKind::HardLink => FileType::RegularFile,
            EntryKind::Directory => FileType::Directory,
            EntryKind::Symlink => FileType::Symlink,
            EntryKind::CharDevice => FileType::CharacterDevice,
            EntryKind::BlockDevice => FileType::BlockDevice,
            EntryKind::Fifo => FileType::Fifo,
        }
    }

    /// The size of the member's data; 0 for a hard link.
    pub const fn size(&self) -> u64 {
        self.entry.size
    }

    /// [`Self::size`], or the size of the data that was left out for a listing.
    pub fn listed_size(&self) -> u64 {
        let noted = self.entry.attributes.iter().find(|(name, _)| name == SIZE_ATTRIBUTE);
        let noted = noted.and_then(|(_, size)| str::from_utf8(size).ok()?.parse().ok());
        noted.unwrap_or(self.entry.size)
    }

    /// The member's UID, GID and permission bits.
    pub const fn access(&self) -> (u64, u64, u32) {
        (self.entry.owner, self.entry.group, self.entry.mode & 0o7777)
    }

    /// The member's modification time, in Unix seconds.
    pub const fn modified(&self) -> i64 {
        self.entry.seconds
    }

    /// The target of a symbolic link; empty for other members.
    pub fn target(&self) -> &OsStr {
        OsStr::from_bytes(if self.kind().is_symlink() { &self.entry.link } else { b"" })
    }

    fn header(&self) -> io::Result<Header> {
        let (entry, mut header) = (&self.entry, Header::new_gnu());
        header.set_entry_type(match entry.kind {
            EntryKind::File => EntryType::Regular,
            EntryKind::HardLink => EntryType::Link,
            EntryKind::Directory => EntryType::Directory,
            EntryKind::Symlink => EntryType::Symlink,
            EntryKind::CharDevice => EntryType::Char,
            EntryKind::BlockDevice => EntryType::Block,
            EntryKind::Fifo => EntryType::Fifo,
        });
        header.set_mode(entry.mode);
        header.set_uid(entry.owner);
        header.set_gid(entry.group);
        header.set_mtime(u64::try_from(entry.seconds).unwrap_or(0));
        header.set_size(if entry.kind == EntryKind::File { entry.size } else { 0 });
        header.set_device_major(entry.device.0)?;
        header.set_device_minor(entry.device.1)?;
        Ok(header)
    }
}

impl Selection {
    /// Verifies an archive, and looks for a relative path in it.
    pub fn find(archive: impl Read, path: &Path) -> Result<Option<Self>, FilesError> {
        let (mut top, mut borrowed) = (None, BTreeMap::new());
        Member::scan(archive, |member, _| {
            if !member.path.starts_with(path) {
                return Ok(());
            }
            if let Some(original) = member.original.as_ref().filter(|it| !it.starts_with(path)) {
                borrowed.entry(original.clone()).or_insert_with(|| member.path.clone());
            }
            // The backup of a single file has no root, so the file stands for it.
            top.get_or_insert(member);
            Ok(())
        })?;
        Ok(top.map(|top| Self { top, borrowed }))
    }

    /// The type of the selected member.
    pub const fn kind(&self) -> FileType {
        self.top.kind()
    }

    /// Writes the contents of the selected file.
    pub fn copy(&self, archive: impl Read, mut output: impl Write) -> Result<(), FilesError> {
        let holder = self.top.original.as_ref().unwrap_or(&self.top.path);
        Member::scan(archive, |member, data| match member.path == *holder {
            true => io::copy(data, &mut output).map(drop),
            false => Ok(()),
        })
    }

    /// Writes an archive in which the selected member is called `name`.
    pub fn pack(
        &self,
        archive: impl Read,
        name: &OsStr,
        output: impl Write,
    ) -> Result<(), FilesError> {
        let mut output = TarWriter::new(output);
        let rename = |path: &PathBuf| {
            let below =
                self.borrowed.get(path).unwrap_or(path).strip_prefix(&self.top.path).ok()?;
            let path: PathBuf = [name].into_iter().chain(below).collect();
            Some(path.into_os_string().into_encoded_bytes())
        };
        Member::scan(archive, |member, data| {
            let link = member.original.as_ref().and_then(rename);
            let Some(name) = rename(&member.path).filter(|it| Some(it) != link.as_ref()) else {
                return Ok(());
            };
            let (entry, mut header) = (&member.entry, member.header()?);
            output.extensions(&entry.attributes, Some((entry.seconds, entry.nanoseconds)))?;
            match entry.kind {
                EntryKind::File => output.file(&mut header, &name, data),
                _ => output.entry(&mut header, &name, link.as_ref().unwrap_or(&entry.link)),
            }
        })?;
        output.finish().map_err(FilesError::Write)
    }
}

fn relative(path: &[u8]) -> Result<PathBuf, FilesError> {
    match Location::parse(path, usize::MAX) {
        Ok(root) if root.name().is_none() => Ok(PathBuf::new()),
        Ok(location) => Ok(OsStr::from_bytes(location.as_bytes()).into()),
        Err(error) => Err(FilesError::Entry { path: readable(path), reason: error.to_string() }),
    }
}
