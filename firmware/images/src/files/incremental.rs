//! Corrects a copy that another program made while the files were in use.
//!
//! An entry of that copy is trusted only if it had the same path, inode and ctime in a scan before
//! the copy, in the copy's own listing, and at the end. All other entries go into an archive in GNU
//! tar's incremental format, where a changed directory lists its names and so records deletions.

use std::{
    collections::{BTreeMap, btree_map},
    hash::{BuildHasher, RandomState},
    io::{self, Read, Write},
    os::unix::ffi::OsStrExt,
    path::Path,
};

use rustix::{
    fs::{
        AtFlags, Dir, FileType, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT,
        openat, statat, syncfs, utimensat,
    },
    io::Errno,
};

use super::{
    Files, FilesError, ResolvedPath, UnpackOptions, failed,
    pack::Packer,
    walk::{Level, Visit, walk},
};

/// The files of a volume whose changes are tracked. All methods block.
#[derive(Debug)]
pub struct TrackedFiles {
    files: Files,
    /// The root's name in `files` and in the archive.
    file_name: Vec<u8>,
    name: Vec<u8>,
    hasher: RandomState,
    /// Sorted.
    scanned: Vec<Scanned>,
    /// The fingerprints of the scanned entries that the copy has.
    copied: Vec<u64>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Scanned {
    /// A hash of the path and ctime, as a listing shows them.
    key: u64,
    inode: u64,
    fingerprint: u64,
}

impl Files {
    /// Applies an archive of [`TrackedFiles::pack_changes`] to the copy in `directory`, and returns
    /// warnings about metadata. Blocks.
    pub fn apply_changes(directory: &Path, archive: impl Read) -> Result<Vec<String>, FilesError> {
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        Self::incremental(directory)?.unpack_with_warnings("/", archive, options)
    }

    fn incremental(directory: &Path) -> Result<Self, FilesError> {
        let mut files = Self { is_incremental: true, ..Self::of_volume(directory)? };
        // The other program accepts any tree whose paths the kernel does.
        files.limits.depth = files.limits.path_bytes / 2;
        Ok(files)
    }
}

impl TrackedFiles {
    /// Opens a directory, or a single file that archives call `file_name`.
    pub fn open(path: &Path, file_name: &str) -> Result<Self, FilesError> {
        let (directory, own_name, name) = match path.parent().zip(path.file_name()) {
            Some((parent, own_name)) if !path.is_dir() => (parent, own_name.as_bytes(), file_name),
            _ => (path, &b"."[..], "."),
        };
        Ok(Self {
            files: Files::incremental(directory)?,
            file_name: own_name.to_vec(),
            name: name.into(),
            hasher: RandomState::new(),
            scanned: Vec::new(),
            copied: Vec::new(),
        })
    }

    /// Records the entries before the copy starts. Those with a ctime from the Unix time `recent` on
    /// count as changed, because another write could leave them with the same ctime.
    pub fn scan(&mut self, recent: i64) -> Result<(), FilesError> {
        let (mut scanned, mut file_systems) = (Vec::new(), BTreeMap::new());
        self.walk(|visit| {
            let Stat { st_dev, st_ino: inode, st_ctime, st_ctime_nsec, .. } = *visit.stat;
            if (visit.kind().is_dir() || visit.kind().is_file())
                && let btree_map::Entry::Vacant(vacant) = file_systems.entry(st_dev)
            {
                let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                match openat(visit.parent, visit.file_name, flags, Mode::empty()) {
                    Err(Errno::NOENT) => return Ok(()),
                    opened => vacant.insert(opened.map_err(|errno| visit.failed(errno))?),
                };
            }
            if st_ctime < recent {
                let ctime = i128::from(st_ctime) * 1_000_000_000 + i128::from(st_ctime_nsec);
                let key = self.key(&String::from_utf8_lossy(&visit.name[self.name.len()..]), ctime);
                scanned.push(Scanned { key, inode, fingerprint: self.fingerprint(visit) });
            }
            Ok(())
        })?;
        scanned.sort_unstable();
        (self.scanned, self.copied) = (scanned, Vec::new());
        // A write to a mapped page changes the ctime only if the page was clean.
        file_systems.values().try_for_each(syncfs).map_err(|errno| failed("/", errno.into()))
    }

    /// Records an entry of the copy. `path` is empty for the root and otherwise starts with a slash.
    pub fn confirm(&mut self, path: &str, ctime_nanoseconds: i128, inode: Option<u64>) {
        let key = self.key(path, ctime_nanoseconds);
        let start = self.scanned.partition_point(|entry| entry.key < key);
        let candidates = self.scanned[start..].iter().take_while(|entry| entry.key == key);
        let mut found = candidates.filter(|entry| inode.is_none_or(|inode| inode == entry.inode));
        if let (Some(only), None) = (found.next(), found.next()) {
            self.copied.push(only.fingerprint);
        }
    }

    /// Renews the ctime, but not the mtime, of the files that have changed since a Unix time.
    pub fn touch_changed(&self, since: i64) -> Result<(), FilesError> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
            last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        };
        self.walk(|visit| {
            if !visit.kind().is_file() || visit.stat.st_ctime < since {
                return Ok(());
            }
            match utimensat(visit.parent, visit.file_name, &times, AtFlags::SYMLINK_NOFOLLOW) {
                // A read-only or append-only file has no writable mapping.
                Ok(()) | Err(Errno::ROFS | Errno::PERM | Errno::NOENT) => Ok(()),
                Err(errno) => Err(visit.failed(errno)),
            }
        })
    }

    /// Writes the archive that turns the copy into the present files, which must not change
    /// meanwhile. Writes nothing if the copy is exact.
    pub fn pack_changes(mut self, archive: impl Write) -> Result<(), FilesError> {
        self.copied.sort_unstable();
        let is_copied =
            |visit: &Visit<'_>| self.copied.binary_search(&self.fingerprint(visit)).is_ok();
        let (mut packer, mut has_changes) = (Packer::new(&self.files, archive), false);
        self.walk(|visit| {
            if is_copied(visit) {
                return Ok(());
            }
            has_changes = true;
            write(&mut packer, visit)
        })?;
        // A file in a renamed directory may have unchanged names elsewhere.
        if !packer.linked.is_empty() {
            self.walk(|visit| {
                let is_linked = packer.linked.contains_key(&(visit.stat.st_dev, visit.stat.st_ino));
                if is_linked && is_copied(visit) { write(&mut packer, visit) } else { Ok(()) }
            })?;
        }
        if has_changes { packer.finish() } else { Ok(()) }
    }

    fn walk(
        &self,
        mut visitor: impl FnMut(&Visit<'_>) -> Result<(), FilesError>,
    ) -> Result<(), FilesError> {
        walk(&self.root().map_err(|error| failed("/", error))?, &self.files, &mut visitor)
    }

    fn root(&self) -> io::Result<ResolvedPath> {
        let directory = self.files.root.try_clone()?;
        let stat = statat(&directory, &self.file_name[..], AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(ResolvedPath {
            directory,
            file_name: self.file_name.clone(),
            name: self.name.clone(),
            stat,
        })
    }

    /// Programs differ in how many replacement characters they print for invalid UTF-8.
    fn key(&self, path: &str, ctime: i128) -> u64 {
        self.hasher.hash_one((path.replace(char::REPLACEMENT_CHARACTER, ""), ctime))
    }

    fn fingerprint(&self, Visit { name, stat, .. }: &Visit<'_>) -> u64 {
        let signed = [stat.st_ctime, stat.st_mtime, stat.st_size];
        let unsigned = [stat.st_ctime_nsec, stat.st_mtime_nsec, stat.st_dev, stat.st_ino];
        self.hasher.hash_one((name, signed, unsigned))
    }
}

/// Writes an entry after its ancestors, whose times its extraction would otherwise change.
fn write(packer: &mut Packer<'_, impl Write>, visit: &Visit<'_>) -> Result<(), FilesError> {
    for ancestor in visit.ancestors {
        packer.directory(ancestor, &visit.name[..ancestor.name_bytes], &[])?;
    }
    let Some(directory) = visit.directory else { return packer.write(visit) };
    let listing = listing(directory).map_err(|errno| visit.failed(errno))?;
    packer.directory(directory, visit.name, &listing)
}

/// GNU tar's "dumpdir": each name between a type letter and a NUL byte, and a final NUL byte.
/// GNU tar needs the names sorted, or it deletes files that are listed.
fn listing(directory: &Level) -> rustix::io::Result<Vec<u8>> {
    let (directory, mut names) = (directory.entries.fd()?, BTreeMap::new());
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let (name, mut kind) = (entry.file_name(), entry.file_type());
        if kind == FileType::Unknown {
            let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
            kind = FileType::from_raw_mode(stat.st_mode);
        }
        if kind != FileType::Socket && !matches!(name.to_bytes(), b"." | b"..") {
            names.insert(name.to_owned(), if kind.is_dir() { b'D' } else { b'Y' });
        }
    }
    let mut listing = Vec::new();
    for (name, letter) in names {
        listing.push(letter);
        listing.extend_from_slice(name.as_bytes_with_nul());
    }
    listing.push(0);
    Ok(listing)
}
