//! Removes directory trees of any depth.
//!
//! A container can nest directories deeply enough to exhaust the stack or the descriptor table, so
//! recursive removal could crash the daemon. A tree is instead renamed into the trash, which takes
//! it out of use immediately, and flattened from the top by moving subdirectories up. This creates
//! no files, so it works on a full disk.

use std::{
    ffi::{CStr, OsStr},
    fs, io,
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use rustix::{
    fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, renameat, statat, unlinkat},
    io::Errno,
};

/// How long a start waits for the deletion of leftovers. A large image takes minutes on an SD card.
const LEFTOVER_WAIT: Duration = Duration::from_secs(3);

/// The directory that holds trees during their removal.
#[derive(Debug)]
pub(super) struct Trash {
    directory: PathBuf,
    sequence: AtomicU64,
}

impl Trash {
    /// Opens the trash and deletes a previous process's leftovers, large ones in the background.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut largest = 0;
        let mut leftovers = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.parse::<u64>().ok());
            largest = largest.max(number.map_or(0, |number| number.saturating_add(1)));
            leftovers.push(entry.path());
        }
        if !leftovers.is_empty() {
            run_for(LEFTOVER_WAIT, move || {
                for error in leftovers.iter().filter_map(|tree| remove(tree).err()) {
                    tracing::warn!(%error, "failed to remove discarded files");
                }
            })?;
        }
        Ok(Self { directory: directory.to_owned(), sequence: AtomicU64::new(largest) })
    }

    /// Moves a tree out of place immediately, then deletes it.
    pub(super) fn discard(&self, path: &Path) -> io::Result<()> {
        self.take(path)?.map_or(Ok(()), Discarded::remove)
    }

    /// Moves a tree to the trash for later deletion. Returns `None` if it does not exist.
    pub(super) fn take(&self, path: &Path) -> io::Result<Option<Discarded>> {
        let number = self.sequence.fetch_add(1, Ordering::Relaxed);
        let discarded = self.directory.join(number.to_string());
        match fs::rename(path, &discarded) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            // The trash itself may need a block that the disk does not have.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                Ok(Some(Discarded(path.to_owned())))
            }
            Err(error) => Err(error),
            Ok(()) => Ok(Some(Discarded(discarded))),
        }
    }
}

/// A tree in the trash. It is removed by [`Discarded::remove`], or when the trash is opened.
#[derive(Debug)]
#[must_use]
pub(super) struct Discarded(PathBuf);

impl Discarded {
    pub(super) fn remove(self) -> io::Result<()> {
        remove(&self.0)
    }
}

/// Starts `work` on its own thread, and waits for at most `limit`.
fn run_for(limit: Duration, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let (running, finished) = mpsc::channel::<()>();
    thread::Builder::new().name("image-trash".to_owned()).spawn(move || {
        work();
        drop(running);
    })?;
    if finished.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout) {
        tracing::info!("the deletion of old image files continues in the background");
    }
    Ok(())
}

/// Removes the entry `name` of an open directory, recursively.
pub(super) fn remove_at(directory: &OwnedFd, name: &[u8]) -> io::Result<()> {
    let directory = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    remove(&directory.join(OsStr::from_bytes(name)))
}

/// Removes a tree, in constant stack and descriptors.
fn remove(tree: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let top = match rustix::fs::open(tree, flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => return fs::remove_file(tree),
        result => result?,
    };
    let mut moved = 0u64;
    loop {
        let mut was_empty = true;
        let mut entries = Dir::read_from(&top)?;
        while let Some(entry) = entries.read() {
            let entry = entry?;
            if is_self_or_parent(entry.file_name()) {
                continue;
            }
            was_empty = false;
            if !is_directory(top.as_fd(), entry.file_name(), entry.file_type())? {
                unlinkat(&top, entry.file_name(), AtFlags::empty())?;
                continue;
            }
            let directory = openat(&top, entry.file_name(), flags, Mode::empty())?;
            flatten(&top, &directory, &mut moved)?;
            unlinkat(&top, entry.file_name(), AtFlags::REMOVEDIR)?;
        }
        if was_empty {
            return fs::remove_dir(tree);
        }
    }
}

/// Empties `directory`: its files are removed, its directories move up into `top` to be emptied
/// later.
fn flatten(top: &OwnedFd, directory: &OwnedFd, moved: &mut u64) -> io::Result<()> {
    let mut entries = Dir::read_from(directory)?;
    while let Some(entry) = entries.read() {
        let entry = entry?;
        let name = entry.file_name();
        if is_self_or_parent(name) {
            continue;
        }
        if !is_directory(directory.as_fd(), name, entry.file_type())? {
            unlinkat(directory, name, AtFlags::empty())?;
        } else if unlinkat(directory, name, AtFlags::REMOVEDIR).is_err() {
            loop {
                // An interrupted run may have used this name.
                let new = format!("moved-{moved}");
                *moved += 1;
                match renameat(directory, name, top, new.as_str()) {
                    Err(Errno::EXIST | Errno::NOTEMPTY) => {}
                    result => break result?,
                }
            }
        }
    }
    Ok(())
}

fn is_self_or_parent(name: &CStr) -> bool {
    matches!(name.to_bytes(), b"." | b"..")
}

fn is_directory(parent: BorrowedFd<'_>, name: &CStr, kind: FileType) -> io::Result<bool> {
    if kind != FileType::Unknown {
        return Ok(kind == FileType::Directory);
    }
    let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Mode, OFlags, Path, Trash, fs, mpsc, openat, run_for};

    #[test]
    fn a_tree_deeper_than_any_path_or_descriptor_table_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let trash = Trash::open(&directory.path().join("trash")).unwrap();
        let tree = directory.path().join("tree");
        fs::create_dir(&tree).unwrap();
        let mut current = rustix::fs::open(&tree, OFlags::DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..5_000 {
            rustix::fs::mkdirat(&current, "d", Mode::RWXU).unwrap();
            rustix::fs::symlinkat("/", &current, "l").unwrap();
            current = openat(&current, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
        }
        drop(current);
        trash.discard(&tree).unwrap();
        assert!(!tree.exists());
        assert_eq!(fs::read_dir(directory.path().join("trash")).unwrap().count(), 0);
    }

    #[test]
    fn removal_stays_inside_the_tree_and_ignores_missing_paths() {
        let directory = tempfile::tempdir().unwrap();
        let trash = Trash::open(&directory.path().join("trash")).unwrap();
        let outside = directory.path().join("outside");
        fs::create_dir_all(outside.join("kept")).unwrap();
        let tree = directory.path().join("tree");
        for name in ["a/b/c", "a/moved-0/x", "moved-1/moved-0/y"] {
            fs::create_dir_all(tree.join(name)).unwrap();
            std::os::unix::fs::symlink(&outside, tree.join(name).join("link")).unwrap();
            fs::hard_link(file(&outside), tree.join(name).join("file")).unwrap();
        }
        trash.discard(&tree).unwrap();
        trash.discard(&tree).unwrap();
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&outside, &link).unwrap();
        trash.discard(&link).unwrap();
        assert!(fs::symlink_metadata(&link).is_err());
        assert!(!tree.exists() && outside.join("kept").exists() && file(&outside).exists());
        assert_eq!(fs::read_dir(directory.path().join("trash")).unwrap().count(), 0);
    }

    #[test]
    fn leftovers_are_deleted_on_open() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("7/tree/a/b")).unwrap();
        fs::write(directory.path().join("7/tree/a/file"), "x").unwrap();
        let trash = Trash::open(directory.path()).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert_eq!(trash.sequence.into_inner(), 8);
    }

    #[test]
    fn slow_work_continues_after_the_wait() {
        let (release, released) = mpsc::channel();
        let (finish, finished) = mpsc::channel();
        let work = move || finish.send(released.recv()).unwrap();
        run_for(Duration::from_millis(10), work).unwrap();
        release.send("released").unwrap();
        assert_eq!(finished.recv().unwrap(), Ok("released"));
    }

    fn file(outside: &Path) -> std::path::PathBuf {
        let file = outside.join("file");
        if !file.exists() {
            fs::write(&file, "x").unwrap();
        }
        file
    }
}
