//! Directory trees that an application may be changing. Everything here blocks.
//!
//! Entries are reached through the descriptor of their parent, so no symbolic link is followed.

pub(crate) mod changes;
mod content;
pub(crate) mod listing;
pub(crate) mod sync;

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::ffi::OsStrExt},
    path::{Component, Path, PathBuf},
};

use bramble_durable::{if_exists, sync_directory};
use bramble_images::Files;
use rustix::{
    fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Statx, StatxFlags, openat, statx},
    io::Errno,
};

pub(crate) use self::content::{copy_attributes, has_same_content};

/// Bounds the stack and the open descriptors.
pub(crate) const MAX_DEPTH: usize = 256;

/// Gets an entry's relative path, and returns whether to enter it.
type Visitor<'a> = dyn FnMut(&Path, &Statx) -> io::Result<bool> + 'a;

/// Visits `start` in `root` and the entries below it, down to [`MAX_DEPTH`].
pub(crate) fn walk(root: &Path, start: &Path, visitor: &mut Visitor<'_>) -> io::Result<()> {
    let Some((parent, name)) = locate(root, start)? else { return Ok(()) };
    visit(&parent, name, start, visitor)
}

/// The relative paths of the checkpoints in a tree, which need not exist.
pub(crate) fn checkpoints(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if root.is_dir()
        && let Some((parent, name)) = locate(root, Path::new(""))?
    {
        find_checkpoints(&parent, name, Path::new(""), &mut found)?;
    }
    Ok(found)
}

/// Moves an entry, if it exists, to the same path in another tree. Returns `false` if something is
/// in its way.
pub(crate) fn carry(from: &Path, to: &Path, path: &Path) -> io::Result<bool> {
    let Some((parent, name)) = locate(from, path)? else { return Ok(true) };
    if status(&parent, name)?.is_none() {
        return Ok(true);
    }
    let (mut old, mut new) = (File::open(from)?, File::open(to)?);
    for step in path.parent().into_iter().flatten() {
        old = open(&old, step)?;
        if status(&new, step)?.is_none() {
            fs::create_dir(path_of(&new).join(step))?;
            copy_attributes(&old, &open(&new, step)?)?;
        }
        let Some(next) = open_directory(&new, step)? else { return Ok(false) };
        new = next;
    }
    match rustix::fs::renameat(&parent, name, &new, name) {
        Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOTDIR | Errno::ISDIR) => return Ok(false),
        renamed => renamed?,
    }
    sync_directory(&path_of(&new)).map(|()| true)
}

/// Identifies the mount and the file system of a path. A rename works only within one.
pub(crate) fn mount_of(path: &Path) -> io::Result<[u64; 3]> {
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID)?;
    Ok([found.stx_mnt_id, found.stx_dev_major.into(), found.stx_dev_minor.into()])
}

pub(crate) fn kind(status: &Statx) -> FileType {
    FileType::from_raw_mode(status.stx_mode.into())
}

fn visit(parent: &File, name: &OsStr, path: &Path, visitor: &mut Visitor<'_>) -> io::Result<()> {
    let Some(found) = status(parent, name)? else { return Ok(()) };
    if visitor(path, &found)?
        && kind(&found).is_dir()
        && path.iter().count() < MAX_DEPTH
        && let Some(directory) = open_directory(parent, name)?
    {
        for name in names(&directory)? {
            let name = name?;
            visit(&directory, &name, &path.join(&name), visitor)?;
        }
    }
    Ok(())
}

/// Reads only directories, because a system call for each file would delay every restore.
fn find_checkpoints(
    parent: &File,
    name: &OsStr,
    path: &Path,
    found: &mut Vec<PathBuf>,
) -> io::Result<()> {
    let Some(directory) = open_directory(parent, name)? else { return Ok(()) };
    let may_descend = path.iter().count() + 1 < MAX_DEPTH;
    for entry in Dir::new(read(&directory)?)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        let may_be_directory = matches!(entry.file_type(), FileType::Directory | FileType::Unknown);
        if name.as_bytes().starts_with(Files::CHECKPOINT_PREFIX.as_bytes()) {
            found.push(path.join(name));
        } else if may_descend && may_be_directory && name != "." && name != ".." {
            find_checkpoints(&directory, name, &path.join(name), found)?;
        }
    }
    Ok(())
}

/// The parent and the name of `path` in `root`. The empty path is `root`, which may be a file.
fn locate<'a>(root: &'a Path, path: &'a Path) -> io::Result<Option<(File, &'a OsStr)>> {
    let mut parent = File::open(root.parent().unwrap_or(root))?;
    let mut name = root.file_name().unwrap_or_else(|| ".".as_ref());
    for step in path.components() {
        let (Component::Normal(step), Some(next)) = (step, open_directory(&parent, name)?) else {
            return Ok(None);
        };
        (parent, name) = (next, step);
    }
    Ok(Some((parent, name)))
}

/// Pins an entry of any type, without the effects of opening a device or a FIFO.
fn open(parent: &File, name: &OsStr) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(parent, name, flags, Mode::empty())?.into())
}

fn open_directory(parent: &File, name: &OsStr) -> io::Result<Option<File>> {
    let Some(entry) = if_exists(open(parent, name))? else { return Ok(None) };
    Ok(entry.metadata()?.is_dir().then_some(entry))
}

/// Opens a pinned file or directory for reading, if possible without changing its access time.
fn read(entry: &File) -> io::Result<File> {
    let open = |flags| rustix::fs::open(path_of(entry), flags | OFlags::CLOEXEC, Mode::empty());
    Ok(open(OFlags::NOATIME).or_else(|_| open(OFlags::empty()))?.into())
}

fn names(directory: &File) -> io::Result<impl Iterator<Item = io::Result<OsString>> + use<>> {
    let names = Dir::new(read(directory)?)?
        .map(|entry| io::Result::Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()));
    Ok(names.filter(|name| !name.as_ref().is_ok_and(|name| name == "." || name == "..")))
}

fn status(parent: &File, name: &OsStr) -> io::Result<Option<Statx>> {
    let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    if_exists(statx(parent, name, flags, StatxFlags::BASIC_STATS).map_err(io::Error::from))
}

fn status_of(entry: &File) -> io::Result<Statx> {
    Ok(statx(entry, c"", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS)?)
}

/// Leads to the entry itself, even if that is a symbolic link.
pub(crate) fn path_of(entry: &File) -> PathBuf {
    format!("/proc/self/fd/{}", entry.as_raw_fd()).into()
}
