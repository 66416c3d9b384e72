//! Copies a directory of an image into a new volume, without following symlinks.

use std::{
    collections::BTreeMap,
    ffi::{CStr, OsStr},
    fs::File,
    io::{self, Read},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{
        AtFlags, CWD, Dir, FileType, Mode, OFlags, ResolveFlags, SeekFrom, Stat, Timespec,
        Timestamps, XattrFlags, chmod, chown, fstat, getxattr, linkat, listxattr, mkdirat, mknodat,
        openat, openat2, readlinkat, seek, setxattr, statat, symlinkat, utimensat,
    },
    io::Errno,
    process::{Gid, Uid},
};

/// The maximum directory depth. Deeper trees are rejected.
const MAX_DEPTH: usize = 256;
/// The kernel's limit for a list of attribute names, and for one value.
const ATTRIBUTE_BYTES: usize = 64 << 10;
const OPEN: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);

struct Copier<'a> {
    root: &'a OwnedFd,
    /// The copies of hard-linked files, keyed by the source's device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
    buffer: Vec<u8>,
}

/// Copies everything but sockets, with owners, modes, times, holes, links and extended attributes.
pub(super) fn tree(source: &OwnedFd, target: &OwnedFd) -> io::Result<()> {
    let buffer = vec![0; 2 * ATTRIBUTE_BYTES];
    Copier { root: target, linked: BTreeMap::new(), buffer }.directory(
        source,
        target,
        Path::new(""),
    )
}

impl Copier<'_> {
    fn directory(&mut self, source: &OwnedFd, target: &OwnedFd, path: &Path) -> io::Result<()> {
        if path.components().count() >= MAX_DEPTH {
            return Err(io::Error::other("directories are nested too deeply"));
        }
        for entry in Dir::read_from(source)? {
            let entry = entry?;
            let name = entry.file_name();
            if name != c"." && name != c".." {
                self.entry(source, target, name, path.join(OsStr::from_bytes(name.to_bytes())))?;
            }
        }
        self.metadata(source, target)
    }

    fn entry(
        &mut self,
        source: &OwnedFd,
        target: &OwnedFd,
        name: &CStr,
        path: PathBuf,
    ) -> io::Result<()> {
        let stat = statat(source, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let private = Mode::RUSR | Mode::WUSR;
        let open = |parent: &OwnedFd, flags: OFlags| openat(parent, name, OPEN | flags, private);
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                mkdirat(target, name, Mode::RWXU)?;
                let flags = OFlags::DIRECTORY;
                return self.directory(&open(source, flags)?, &open(target, flags)?, &path);
            }
            FileType::RegularFile if self.link(&stat, target, name) => return Ok(()),
            FileType::RegularFile => {
                let original = File::from(open(source, OFlags::NONBLOCK)?);
                let copy =
                    File::from(open(target, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?);
                content(&original, &copy)?;
                if stat.st_nlink > 1 {
                    self.linked.insert((stat.st_dev, stat.st_ino), path);
                }
                return self.metadata(&original.into(), &copy.into());
            }
            FileType::Symlink => symlinkat(readlinkat(source, name, Vec::new())?, target, name)?,
            FileType::Socket | FileType::Unknown => return Ok(()),
            kind => {
                // Network shares often refuse these, which must not keep the container from starting.
                if let Err(error) = mknodat(target, name, kind, private, stat.st_rdev) {
                    tracing::warn!(?path, %error, "failed to copy a special file into a volume");
                    return Ok(());
                }
            }
        }
        self.metadata(&open(source, OFlags::PATH)?, &open(target, OFlags::PATH)?)
    }

    /// Links to an earlier copy of the file, if there is one and the file system has hard links.
    fn link(&self, stat: &Stat, target: &OwnedFd, name: &CStr) -> bool {
        let Some(first) = self.linked.get(&(stat.st_dev, stat.st_ino)) else { return false };
        openat2(self.root, first, OPEN | OFlags::PATH, Mode::empty(), ResolveFlags::NO_SYMLINKS)
            .and_then(|first| linkat(CWD, handle(&first), target, name, AtFlags::SYMLINK_FOLLOW))
            .is_ok()
    }

    fn metadata(&mut self, source: &OwnedFd, target: &OwnedFd) -> io::Result<()> {
        let (stat, source, target) = (fstat(source)?, handle(source), handle(target));
        // The owner comes first: changing it clears set-user-ID bits and capabilities.
        chown(&target, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)))?;
        let is_link = FileType::from_raw_mode(stat.st_mode) == FileType::Symlink;
        if !is_link {
            chmod(&target, Mode::from_raw_mode(stat.st_mode))?;
        }
        // The image's attributes were filtered when it was unpacked.
        let (names, value) = self.buffer.split_at_mut(ATTRIBUTE_BYTES);
        let length = match listxattr(&source, &mut *names) {
            Err(Errno::OPNOTSUPP) => 0,
            result => result?,
        };
        let names = names[..length].split(|byte| *byte == 0);
        for name in names.filter(|name| !matches!(*name, b"" | b"security.selinux")) {
            let length = getxattr(&source, name, &mut *value)?;
            if let Err(error) = setxattr(&target, name, &value[..length], XattrFlags::empty()) {
                let name = String::from_utf8_lossy(name);
                tracing::warn!(?name, %error, "failed to copy an extended attribute into a volume");
            }
        }
        let time =
            |tv_sec, nanoseconds: u64| Timespec { tv_sec, tv_nsec: nanoseconds.cast_signed() };
        let times = Timestamps {
            last_access: time(stat.st_atime, stat.st_atime_nsec),
            last_modification: time(stat.st_mtime, stat.st_mtime_nsec),
        };
        match utimensat(CWD, &target, &times, AtFlags::empty()) {
            // Not every file system supports timestamps on symlinks.
            Err(_) if is_link => Ok(()),
            result => Ok(result?),
        }
    }
}

/// Copies the data and skips the holes.
fn content(source: &File, mut target: &File) -> io::Result<()> {
    let mut end = 0;
    loop {
        let start = match seek(source, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return target.set_len(source.metadata()?.len()),
            result => result?,
        };
        end = seek(source, SeekFrom::Hole(start))?;
        seek(source, SeekFrom::Start(start))?;
        seek(target, SeekFrom::Start(start))?;
        io::copy(&mut source.take(end - start), &mut target)?;
    }
}

/// A path that names exactly the open file, even if that is a symbolic link.
fn handle(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}
