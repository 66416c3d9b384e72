//! File operations that survive a power cut. All state files are written through this crate.
//!
//! A file is written as `NAME.new`, synced and renamed, and then its directory is synced. After a
//! power cut it has either its old or its new content; once the call returns, it has the new one.
//!
//! The temporary name is fixed, so that the next write removes whatever a crash left behind.
//! Callers must therefore serialize writes to the same path. All functions block.
//!
//! [`write_unsynced`] is the exception: it is atomic, but makes no promise about a power cut.

#![deny(unsafe_code)]

pub mod corruption;
#[cfg(target_os = "linux")]
pub mod paced;

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// Appended to a file's name until the file is complete.
pub const TEMPORARY_SUFFIX: &str = ".new";

const DEFAULT_MODE: u32 = 0o666;

/// A streamed file that replaces its target on [`commit`](Self::commit). Dropping it earlier
/// removes the temporary file and leaves the target unchanged. Writes are not buffered.
#[derive(Debug)]
pub struct PendingFile {
    file: File,
    temporary: PathBuf,
    target: PathBuf,
    is_renamed: bool,
}

impl PendingFile {
    /// Starts a file that will replace `path`.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::create_with_mode(path, DEFAULT_MODE)
    }

    /// Starts a file that has `mode`, less the umask, from its first byte on.
    pub fn create_with_mode(path: &Path, mode: u32) -> io::Result<Self> {
        let temporary = temporary_path(path);
        // A leftover may have a wider mode, or be a symbolic link.
        if_exists(fs::remove_file(&temporary))?;
        let file =
            File::options().read(true).write(true).create_new(true).mode(mode).open(&temporary)?;
        Ok(Self { file, temporary, target: path.to_owned(), is_renamed: false })
    }

    /// The temporary file, open for reading and writing.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Replaces the target. If only the final directory sync fails, the new content is visible but
    /// may not survive a power cut.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary, &self.target)?;
        self.is_renamed = true;
        sync_directory(parent(&self.target))
    }
}

impl Write for PendingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            // If this fails, the next write to the same path removes the file.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Creates or replaces a file.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_with_mode(path, bytes, DEFAULT_MODE)
}

/// Creates or replaces a file and gives it `mode`, less the umask.
pub fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = PendingFile::create_with_mode(path, mode)?;
    file.write_all(bytes)?;
    file.commit()
}

/// Replaces a file atomically but syncs nothing, for state that need not survive a power cut.
pub fn write_unsynced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary_path(path);
    fs::write(&temporary, bytes)?;
    fs::rename(&temporary, path)
}

/// Renames a file or directory whose content is already synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory(parent(to))?;
    if parent(from) != parent(to) {
        sync_directory(parent(from))?;
    }
    Ok(())
}

/// Removes a file. A missing file is not an error.
pub fn remove_file(path: &Path) -> io::Result<()> {
    if if_exists(fs::remove_file(path))?.is_some() {
        sync_directory(parent(path))?;
    }
    Ok(())
}

/// Creates a directory and its missing parents. Writes nothing if it exists.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    fs::create_dir_all(path)?;
    missing.into_iter().try_for_each(|created| sync_directory(parent(created)))
}

/// Syncs a directory's entries, but not the content of its files.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Turns the "not found" error of a file operation into `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.to_owned();
    temporary.as_mut_os_string().push(TEMPORARY_SUFFIX);
    temporary
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_a_missing_file_becomes_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        assert_eq!(if_exists(fs::read(&path)).unwrap(), None);
        write_unsynced(&path, b"one").unwrap();
        assert_eq!(if_exists(fs::read(&path)).unwrap(), Some(b"one".to_vec()));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(if_exists(fs::read(directory.path())).is_err());
    }

    #[test]
    fn the_target_changes_only_on_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        write(&path, b"old").unwrap();
        for (commits, expected) in [(false, b"old"), (true, b"new")] {
            let mut file = PendingFile::create(&path).unwrap();
            file.write_all(b"new").unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"old");
            if commits {
                file.commit().unwrap()
            } else {
                drop(file)
            }
            assert_eq!(fs::read(&path).unwrap(), expected);
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn a_leftover_neither_widens_the_mode_nor_redirects_the_write() {
        let directory = tempfile::tempdir().unwrap();
        let [key, leftover, other] =
            ["key.pem", "key.pem.new", "key.new"].map(|name| directory.path().join(name));
        fs::write(&other, "other").unwrap();
        symlink(&other, &leftover).unwrap();
        write_with_mode(&key, b"secret", 0o600).unwrap();
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read(&other).unwrap(), b"other");
        assert!(!leftover.exists());
    }

    #[test]
    fn a_failed_write_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let occupied = directory.path().join("occupied");
        fs::create_dir(&occupied).unwrap();
        assert!(write(&occupied, b"text").is_err());
        assert!(write(&directory.path().join("missing/file"), b"text").is_err());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn files_are_moved_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let [from, to] = ["file", "a/b/file"].map(|name| directory.path().join(name));
        write(&from, b"text").unwrap();
        create_dir_all(parent(&to)).unwrap();
        rename(&from, &to).unwrap();
        assert_eq!(fs::read(&to).unwrap(), b"text");
        remove_file(&to).unwrap();
        remove_file(&to).unwrap();
        assert!(!from.exists() && !to.exists());
        assert_eq!(parent(Path::new("relative")), Path::new("."));
    }
}
