//! Extracts an archive into a container.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    os::{
        fd::{AsFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
};

use bramble_durable::paced::Pacer;
use rustix::io::Errno;

use super::{Files, FilesError, failed};
use crate::{
    Limits, OverLimit, TarError,
    attributes::{self, ACL, Attribute},
    blobs::write_sparse,
    compression::{CHUNK_BYTES, Decoder},
    space::SpaceMonitor,
    tar_stream::{Entry, EntryKind, TarReader},
    unpack::{DIRECTORY_PATHS_BYTES, Location, Tree, WriteEntryError, fill, readable},
};

/// Further warnings are only counted.
const WARNINGS_MAX: usize = 10;
/// The size of the smallest hole.
const BLOCK_BYTES: usize = 4_096;

/// How an archive is unpacked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnpackOptions {
    /// Whether replacing a directory with a non-directory, or the reverse, is forbidden.
    pub keeps_file_types: bool,
    /// The UID and GID for all entries; `None` keeps the archive's.
    pub owner: Option<(u32, u32)>,
    /// Whether the archive is a whole volume. It must then be complete,
    /// and sets the owner and mode of the directory itself.
    pub is_full_volume: bool,
}

struct Unpacker<'a> {
    tree: Tree,
    directory: &'a Location,
    options: UnpackOptions,
    files: &'a Files,
    /// For a volume, the attributes of the current entry. They bypass the tree's filter for images.
    attributes: Vec<Attribute>,
    /// Whether new files may inherit an access control list that came from the archive.
    has_acls: bool,
    warnings: Vec<String>,
    warning_count: usize,
    /// Directory mtimes, applied after their entries are written.
    directory_times: Vec<(Location, i64, u32)>,
    directory_bytes: usize,
    chunk: Vec<u8>,
}

/// Unpacks an archive, compressed or not, into `directory` below `root`.
pub(super) fn unpack(
    root: OwnedFd,
    directory: &Location,
    archive: impl Read,
    options: UnpackOptions,
    files: &Files,
    after_file: &mut dyn FnMut(&Path) -> io::Result<()>,
) -> Result<Vec<String>, FilesError> {
    let limits = &files.limits;
    let display_path = readable(directory.as_bytes());
    let tree =
        Tree::of_container(root, limits.depth).map_err(|error| failed(&display_path, error))?;
    let decoded = Decoder::new(archive, limits).map_err(TarError::Read)?;
    let mut archive = TarReader::new(decoded, limits.layer_entries, limits);
    archive.is_incremental = files.is_incremental;
    let mut unpacker = Unpacker {
        tree,
        directory,
        options,
        files,
        attributes: Vec::new(),
        has_acls: false,
        warnings: Vec::new(),
        warning_count: 0,
        directory_times: Vec::new(),
        directory_bytes: 0,
        chunk: vec![0; CHUNK_BYTES],
    };
    while let Some(mut entry) = archive.next_entry()? {
        if let Some((owner, group)) = options.owner {
            (entry.owner, entry.group) = (owner.into(), group.into());
            // Attributes that grant privileges were meant for the original owner.
            entry.attributes.retain(|(name, _)| name.starts_with(b"user."));
        }
        if files.is_volume {
            unpacker.attributes = std::mem::take(&mut entry.attributes);
        }
        unpacker.apply(&entry, &mut archive)?;
        if matches!(entry.kind, EntryKind::File | EntryKind::HardLink) {
            after_file(Path::new(OsStr::from_bytes(&entry.path)))
                .map_err(|error| failed(&readable(&entry.path), error))?;
        }
    }
    if options.is_full_volume {
        archive.expect_end()?;
    }
    let Unpacker { mut tree, directory_times, mut warnings, warning_count, .. } = unpacker;
    for (location, seconds, nanoseconds) in directory_times.into_iter().rev() {
        tree.set_directory_time(&location, seconds, nanoseconds)
            .map_err(|error| failed(&readable(location.as_bytes()), error))?;
    }
    // Drain trailing data, because the sender may block until it is read.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(TarError::Read)?;
    if warning_count > WARNINGS_MAX {
        warnings.push(format!("{} more metadata errors", warning_count - WARNINGS_MAX));
    }
    Ok(warnings)
}

impl Unpacker<'_> {
    fn apply<R: Read>(
        &mut self,
        entry: &Entry,
        archive: &mut TarReader<R>,
    ) -> Result<(), FilesError> {
        let refused = |reason: String| WriteEntryError::Refused(reason);
        let parse_path = |path: &[u8], limits: &Limits| {
            Location::parse(path, limits.depth).map_err(|error| refused(error.to_string()))
        };
        let result = match parse_path(&entry.path, &self.files.limits) {
            // The target directory already exists.
            Ok(location) if location.name().is_none() => match entry.kind {
                EntryKind::Directory if self.options.is_full_volume => {
                    self.write(entry, location.below(self.directory), archive)
                }
                EntryKind::Directory => Ok(()),
                _ => Err(refused("must be a directory".to_owned())),
            },
            Ok(location) => self.write(entry, location.below(self.directory), archive),
            Err(error) => Err(error),
        };
        result.map_err(|error| {
            let path = readable(&entry.path);
            match error {
                WriteEntryError::Refused(reason) => FilesError::Entry { path, reason },
                WriteEntryError::Io(source) => failed(&path, source),
            }
        })
    }

    fn write<R: Read>(
        &mut self,
        entry: &Entry,
        location: Location,
        archive: &mut TarReader<R>,
    ) -> Result<(), WriteEntryError> {
        let is_directory = entry.kind == EntryKind::Directory;
        if self.options.keeps_file_types
            && let Some(was_directory) = self.tree.has_directory(&location)?
            && was_directory != is_directory
        {
            let reason = match is_directory {
                true => "cannot overwrite non-directory with directory",
                false => "cannot overwrite directory with non-directory",
            };
            return Err(WriteEntryError::Refused(reason.to_owned()));
        }
        let mut opened = None;
        let written = match entry.kind {
            EntryKind::File => {
                let file = opened.insert(self.tree.file(&location)?);
                self.copy(file, archive)?;
                self.tree.finish_file(file, entry)
            }
            EntryKind::Directory => self.tree.directory(&location, entry),
            EntryKind::HardLink => {
                let target =
                    Location::parse(&entry.link, self.files.limits.depth).map_err(|error| {
                        WriteEntryError::Refused(format!("has a link target that {error}"))
                    })?;
                return self.tree.hard_link(&location, &target.below(self.directory));
            }
            EntryKind::Symlink => self.tree.symlink(&location, entry),
            EntryKind::Fifo => self.tree.node(&location, entry),
            EntryKind::CharDevice | EntryKind::BlockDevice => {
                if !self.files.is_volume {
                    let reason = "is a device: a container gets its devices when it is created";
                    return Err(WriteEntryError::Refused(reason.to_owned()));
                }
                // A new owner would gain access to the device.
                if self.options.owner.is_some() {
                    self.warn(entry, "skipped a device node");
                    return Ok(());
                }
                self.tree.node(&location, entry)
            }
        };
        match written {
            // The copy that the changes belong to was extracted with the same tolerance.
            Err(WriteEntryError::Io(error))
                if self.files.is_incremental
                    && matches!(
                        Errno::from_io_error(&error),
                        Some(Errno::PERM | Errno::OPNOTSUPP)
                    )
                    && self.tree.handle(&location).is_ok() =>
            {
                self.warn(entry, &format!("failed to set the owner, mode or time: {error}"));
            }
            written => written?,
        }
        if self.files.is_volume {
            let file =
                opened.map_or_else(|| self.tree.handle(&location), |file| Ok(file.into()))?;
            self.set_attributes(&file, entry)?;
        }
        if is_directory && entry.size > 0 {
            let mut listing = Vec::new();
            archive.read_to_end(&mut listing)?;
            self.tree.purge(&location, &listing)?;
        }
        if is_directory { self.remember(location, entry) } else { Ok(()) }
    }

    fn set_attributes(&mut self, file: &OwnedFd, entry: &Entry) -> io::Result<()> {
        self.has_acls |= self.attributes.iter().any(|(name, _)| name.starts_with(ACL));
        let replaces_acls = self.has_acls || self.options.is_full_volume;
        let is_stale =
            |name: &[u8]| self.files.is_incremental || (replaces_acls && name.starts_with(ACL));
        let refused = attributes::replace(file.as_fd(), is_stale, &self.attributes)?;
        for (name, errno) in refused {
            self.warn(entry, &format!("failed to set the attribute {}: {errno}", readable(&name)));
        }
        Ok(())
    }

    fn warn(&mut self, entry: &Entry, message: &str) {
        self.warning_count += 1;
        if self.warning_count <= WARNINGS_MAX {
            self.warnings.push(format!("{}: {message}", readable(&entry.path)));
        }
    }

    fn copy<R: Read>(
        &mut self,
        file: &mut File,
        archive: &mut TarReader<R>,
    ) -> Result<(), WriteEntryError> {
        let mut space = SpaceMonitor::new(Path::new(""), 0);
        let mut pacer = Pacer::default();
        loop {
            let count = fill(archive, &mut self.chunk)?;
            if count == 0 {
                return Ok(pacer.finish(file)?);
            }
            let mut rest = &self.chunk[..count];
            while let Some(run) = rest.split_off(..run_length(rest)).filter(|run| !run.is_empty()) {
                write_sparse(file, run, &mut space, Some(&mut pacer))?;
            }
        }
    }

    /// Sets the times of all directories but the ancestors of `current`, and forgets them. Archives
    /// are depth-first, so this lets a volume have any number of directories.
    fn finish_other_directories(&mut self, current: &Location) -> io::Result<()> {
        for (location, seconds, nanoseconds) in std::mem::take(&mut self.directory_times) {
            if current.as_bytes().starts_with(location.as_bytes()) {
                self.directory_times.push((location, seconds, nanoseconds));
            } else {
                self.directory_bytes -= location.bytes();
                self.tree.set_directory_time(&location, seconds, nanoseconds)?;
            }
        }
        Ok(())
    }

    fn remember(&mut self, location: Location, entry: &Entry) -> Result<(), WriteEntryError> {
        if self.options.is_full_volume
            && self.directory_bytes + location.bytes() > DIRECTORY_PATHS_BYTES
        {
            self.finish_other_directories(&location)?;
        }
        self.directory_bytes += location.bytes();
        if self.directory_bytes > DIRECTORY_PATHS_BYTES {
            let what = "total length of directory paths in bytes";
            let exceeded = OverLimit { what, limit: DIRECTORY_PATHS_BYTES as u64 };
            return Err(WriteEntryError::Refused(format!("cannot be extracted: {exceeded}")));
        }
        self.directory_times.push((location, entry.seconds, entry.nanoseconds));
        Ok(())
    }
}

/// The length of the leading blocks that all have data, or all have only zeros.
fn run_length(bytes: &[u8]) -> usize {
    let is_zero = |block: &[u8]| block.iter().all(|byte| *byte == 0);
    let starts_with_zeros = bytes.chunks(BLOCK_BYTES).next().is_some_and(is_zero);
    let run = bytes.chunks(BLOCK_BYTES).take_while(|block| is_zero(block) == starts_with_zeros);
    run.map(<[u8]>::len).sum()
}
