//! Makes a copy equal to its source, from whatever state an earlier pass left it in.
//!
//! The result is exact if the source does not change during the pass.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs::File,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_durable::if_exists;
use rustix::fs::{
    AtFlags, FileType, Mode, Statx, linkat, makedev, mkdirat, mknodat, readlinkat, symlinkat,
};

pub(crate) use super::content::Pace;
use super::{
    MAX_DEPTH,
    content::{Buffers, has_same_attributes},
    copy_attributes, kind, locate, names, open, path_of, status, status_of,
};
use crate::{
    deletion::{Reason, delete},
    free_space,
};

/// Bounds memory. The next pass compares further entries by content.
const MAX_FINGERPRINTS: usize = 1 << 20;
/// The share of a file system that an inode stands for.
pub(crate) const INODE_BYTES: u64 = 16 << 10;
/// Two writes this close together may get the same ctime.
pub(crate) const CLOCK_TICK: Duration = Duration::from_millis(50);
/// The same interval on a file system that stores whole seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);

/// One pass over a tree or a single file.
pub(crate) struct Pass<'a> {
    pub(crate) source: &'a Path,
    pub(crate) copy: &'a Path,
    /// Whether a relative path is left out.
    pub(crate) skips: &'a dyn Fn(&Path) -> bool,
    /// The result of the previous pass, if nothing has written to the copy since.
    pub(crate) unchanged: &'a [u64],
    /// A Unix time after which the source was flushed. A write through a mapping changes the ctime
    /// only if the page was clean, so only entries with an earlier ctime get a new fingerprint.
    pub(crate) flushed_after: Duration,
}

/// A directory and a name in it.
type EntryRef<'a> = (&'a File, &'a OsStr);

struct Progress<'a, 'b> {
    pass: &'a Pass<'a>,
    pace: &'a mut Pace<'b>,
    buffers: Buffers,
    fingerprints: Vec<u64>,
    /// By source inode: the first name of a file, and how many others are still to come.
    links: BTreeMap<(u64, u64), (PathBuf, u32)>,
    /// The copy's inodes that have several names and already stand for a source file.
    claimed: BTreeSet<u64>,
    /// The entry that caused an error.
    failed: Option<PathBuf>,
}

/// Copies and flushes a file or tree that nothing writes to. It fails before the disk is full, unless
/// `grow` makes room.
pub(crate) fn copy(source: &Path, copy: &Path, grow: impl FnMut() -> bool) -> io::Result<()> {
    let parent = copy.parent().unwrap_or(copy);
    // Opened first, so that the flush reports every write error since.
    let disk = File::open(parent)?;
    let pass =
        Pass { source, copy, skips: &|_| false, unchanged: &[], flushed_after: Duration::ZERO };
    pass.run(&mut free_space::pace(parent.to_owned(), free_space::OlderImages::default(), grow))?;
    Ok(rustix::fs::syncfs(disk)?)
}

impl Pass<'_> {
    /// Returns the sorted fingerprints of the entries whose next change will show in their ctime.
    pub(crate) fn run(&self, pace: &mut Pace<'_>) -> io::Result<Vec<u64>> {
        let root = Path::new("");
        self.source.symlink_metadata()?;
        let paths = locate(self.source, root)?.zip(locate(self.copy, root)?);
        let (from, to) = paths.ok_or(io::ErrorKind::NotFound)?;
        let mut progress = Progress {
            pass: self,
            pace,
            buffers: Buffers::new(),
            fingerprints: Vec::new(),
            links: BTreeMap::new(),
            claimed: BTreeSet::new(),
            failed: None,
        };
        let result = progress.entry((&from.0, from.1), (&to.0, to.1), root);
        if let (Err(error), Some(path)) = (&result, progress.failed) {
            return Err(io::Error::new(error.kind(), format!("{path:?}: {error}")));
        }
        progress.fingerprints.sort_unstable();
        result.map(|()| progress.fingerprints)
    }
}

impl Progress<'_, '_> {
    fn entry(&mut self, from: EntryRef<'_>, to: EntryRef<'_>, path: &Path) -> io::Result<()> {
        (self.pace)(0)?;
        let Some(source) = status(from.0, from.1)? else { return Ok(()) };
        let mut copy = status(to.0, to.1)?.filter(|copy| kind(copy) == kind(&source));
        if !kind(&source).is_dir() {
            if let Some(first) = self.first_name(&source, path)
                && self.link(&first, to, copy.as_ref())?
            {
                return Ok(());
            }
            copy = copy.filter(|copy| copy.stx_nlink == 1 || self.claimed.insert(copy.stx_ino));
            if let Some(copy) = copy.as_ref().filter(|copy| self.is_current(path, &source, copy)) {
                self.record(path, &source, copy);
                return Ok(());
            }
        }
        let Some(from) = if_exists(open(from.0, from.1))? else { return Ok(()) };
        // The name may lead to another entry by now.
        let source = status_of(&from)?;
        let form = kind(&source);
        if !copy.is_some_and(|copy| is_reusable(&from, &source, to, &copy)) {
            (self.pace)(INODE_BYTES)?;
            create(&from, &source, to)?;
        }
        let to = open(to.0, to.1)?;
        if kind(&status_of(&to)?) != form {
            return Err(io::Error::other("another program is changing the copy"));
        } else if form.is_dir() {
            self.directory(&from, &source, &to, path)?;
        } else if form.is_file() {
            self.buffers.copy(&from, &to, self.pace)?;
        }
        let is_current = form.is_dir() && self.is_current(path, &source, &status_of(&to)?);
        if !is_current && !has_same_attributes(&from, &to)? {
            copy_attributes(&from, &to)?;
        }
        self.record(path, &source, &status_of(&to)?);
        Ok(())
    }

    fn directory(&mut self, from: &File, source: &Statx, to: &File, path: &Path) -> io::Result<()> {
        if path.iter().count() >= MAX_DEPTH {
            return Err(io::Error::other("the directories are nested too deeply"));
        }
        if !self.is_current(path, source, &status_of(to)?) {
            for name in names(to)? {
                let name = name?;
                if status(from, &name)?.is_none() {
                    delete(&path_of(to).join(name), Reason::Scratch)?;
                }
            }
        }
        for name in names(from)? {
            let name = name?;
            let path = path.join(&name);
            if (self.pass.skips)(&path) {
                delete(&path_of(to).join(name), Reason::Scratch)?;
            } else if let Err(error) = self.entry((from, &name), (to, &name), &path) {
                self.failed.get_or_insert(path);
                return Err(error);
            }
        }
        Ok(())
    }

    /// The name under which this pass has already seen a file.
    fn first_name(&mut self, source: &Statx, path: &Path) -> Option<PathBuf> {
        if source.stx_nlink < 2 {
            return None;
        }
        let inode = (makedev(source.stx_dev_major, source.stx_dev_minor), source.stx_ino);
        let Some((first, missing)) = self.links.remove(&inode) else {
            self.links.insert(inode, (path.to_owned(), source.stx_nlink - 1));
            return None;
        };
        if missing > 1 {
            self.links.insert(inode, (first.clone(), missing - 1));
        }
        Some(first)
    }

    /// Returns `false` if the first name vanished before it was copied.
    fn link(&self, first: &Path, to: EntryRef<'_>, copy: Option<&Statx>) -> io::Result<bool> {
        let Some((parent, name)) = locate(self.pass.copy, first)? else { return Ok(false) };
        let Some(first) = status(&parent, name)?.filter(|first| !kind(first).is_dir()) else {
            return Ok(false);
        };
        if copy.is_none_or(|copy| copy.stx_ino != first.stx_ino) {
            delete(&path_of(to.0).join(to.1), Reason::Scratch)?;
            linkat(&parent, name, to.0, to.1, AtFlags::empty())?;
        }
        Ok(true)
    }

    fn is_current(&self, path: &Path, source: &Statx, copy: &Statx) -> bool {
        self.pass.unchanged.binary_search(&fingerprint(path, source, copy)).is_ok()
    }

    fn record(&mut self, path: &Path, source: &Statx, copy: &Statx) {
        if (is_unchanged_since(source, self.pass.flushed_after)
            || self.is_current(path, source, copy))
            && self.fingerprints.len() < MAX_FINGERPRINTS
        {
            self.fingerprints.push(fingerprint(path, source, copy));
        }
    }
}

/// Whether an entry's ctime is before a Unix time by more than the clock's resolution.
pub(super) fn is_unchanged_since(entry: &Statx, since: Duration) -> bool {
    let time = entry.stx_ctime;
    let tick = if time.tv_nsec == 0 { COARSE_TICK } else { CLOCK_TICK };
    let changed = Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec);
    changed.saturating_add(tick) < since
}

/// Whether an existing entry of the copy can be made equal to the source without replacing it.
fn is_reusable(from: &File, source: &Statx, (parent, name): EntryRef<'_>, copy: &Statx) -> bool {
    let device = |entry: &Statx| makedev(entry.stx_rdev_major, entry.stx_rdev_minor);
    match kind(source) {
        form if form != kind(copy) => false,
        FileType::Directory | FileType::RegularFile => true,
        FileType::Symlink => readlinkat(from, c"", Vec::new())
            .is_ok_and(|target| readlinkat(parent, name, Vec::new()) == Ok(target)),
        _ => device(source) == device(copy),
    }
}

fn create(from: &File, source: &Statx, (parent, name): EntryRef<'_>) -> io::Result<()> {
    delete(&path_of(parent).join(name), Reason::Scratch)?;
    let device = makedev(source.stx_rdev_major, source.stx_rdev_minor);
    Ok(match kind(source) {
        FileType::Directory => mkdirat(parent, name, Mode::RWXU),
        FileType::Symlink => symlinkat(readlinkat(from, c"", Vec::new())?, parent, name),
        other => mknodat(parent, name, other, Mode::RUSR | Mode::WUSR, device),
    }?)
}

/// Leaves out the copy's ctime, which changes when it gets another name.
fn fingerprint(path: &Path, source: &Statx, copy: &Statx) -> u64 {
    let mut hasher = DefaultHasher::new();
    path.as_os_str().hash(&mut hasher);
    for (entry, time) in [(source, source.stx_ctime), (copy, copy.stx_mtime)] {
        let owner = u64::from(entry.stx_uid) << 32 | u64::from(entry.stx_gid);
        let rest = u64::from(entry.stx_mode) << 32 | u64::from(time.tv_nsec);
        [entry.stx_ino, entry.stx_size, time.tv_sec.cast_unsigned(), owner, rest].hash(&mut hasher);
    }
    hasher.finish()
}
