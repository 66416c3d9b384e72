//! Finds the files that a container has written, and keeps its writable layer beyond its removal.
//! Every synchronous function here blocks.

use std::{
    collections::VecDeque,
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use rustix::{
    fs::{AtFlags, Dir, FileType, OFlags, ResolveFlags, Stat, fstat, statat},
    io::Errno,
};

use super::{
    ImageStore,
    directory::{is_directory, open_in},
};

/// The most directory entries that one scan reads.
const MAX_ENTRIES: usize = 10_000;
/// Begins the name of a removed container's directory.
const RETIRED_PREFIX: &str = "retired-";
const NOTE: &str = "note";

/// A container's directory, with its writable layer and a note from its creator.
#[derive(Debug, Clone)]
pub struct WritableLayer {
    /// The directory.
    pub directory: PathBuf,
}

impl WritableLayer {
    /// The root of the layer's files.
    pub fn files(&self) -> PathBuf {
        self.directory.join("upper")
    }

    /// Reads the note.
    pub fn note(&self) -> io::Result<Vec<u8>> {
        let flags = OFlags::RDONLY | OFlags::NOATIME;
        let directory = File::open(&self.directory)?;
        let note = open_in(&directory, NOTE.as_bytes(), flags, ResolveFlags::NO_SYMLINKS)?;
        io::read_to_string(File::from(note)).map(String::into_bytes)
    }

    /// Replaces the note. Like the layer, it is not flushed.
    pub fn set_note(&self, note: &[u8]) -> io::Result<()> {
        bramble_durable::write_unsynced(&self.directory.join(NOTE), note)
    }
}

impl ImageStore {
    /// A container's writable layer, which need not exist.
    pub fn writable_layer(&self, container: &str) -> WritableLayer {
        WritableLayer { directory: self.inner.directory.join("containers").join(container) }
    }

    /// Passes the path and size of each file with new content to `visit`. `ignores` receives a path,
    /// and whether it is a directory. The scan follows no links, reads no content and writes nothing.
    ///
    /// # Errors
    /// With the directory at which an error or the limit on entries has ended the scan.
    pub fn scan_written(
        &self,
        container: &str,
        ignores: &dyn Fn(&Path, bool) -> bool,
        visit: &mut dyn FnMut(&Path, u64),
    ) -> Result<(), PathBuf> {
        let root = PathBuf::from("/");
        let upper = match File::open(self.writable_layer(container).files()) {
            Ok(upper) => upper,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(_) => return Err(root),
        };
        let layers = self.inner.layers_of(container).unwrap_or_default();
        let paths = self.inner.layer_paths(&layers);
        let lower = Vec::from_iter(paths.iter().rev().filter_map(|path| File::open(path).ok()));
        let mut pending = VecDeque::from([root]);
        let mut budget = MAX_ENTRIES;
        while let Some(directory) = pending.pop_front() {
            let listed = list(&upper, &directory, &mut budget, |path, stat| {
                if ignores(&path, is_directory(stat)) {
                    return;
                }
                if is_directory(stat) {
                    pending.push_back(path);
                } else if has_new_content(&lower, &path, stat) {
                    visit(&path, stat.st_size.unsigned_abs());
                }
            });
            // A running container may have removed or replaced the directory.
            let is_gone = matches!(listed, Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP));
            if listed.is_err() && !is_gone {
                return Err(directory);
            }
        }
        Ok(())
    }

    /// Unmounts a container's root file system, and moves its writable layer out of the reach of
    /// [`Self::unmount`]. This creates no file, so it works on a full disk.
    pub fn retire_layer(&self, container: &str) -> io::Result<()> {
        self.inner.detach(container).map_err(io::Error::other)?;
        let directory = self.writable_layer(container).directory;
        // A cold start uses a container's name again.
        let inode = rustix::fs::stat(&directory)?.st_ino;
        fs::rename(directory, self.inner.directory.join(format!("{RETIRED_PREFIX}{inode}")))?;
        self.inner.layer_retired.notify_one();
        Ok(())
    }

    /// Waits until a layer has been retired since the previous wait. Only one task may wait.
    pub async fn await_retired_layer(&self) {
        self.inner.layer_retired.notified().await;
    }

    /// The retired layers. The caller takes them over, and the store never deletes them.
    pub fn retired_layers(&self) -> io::Result<Vec<WritableLayer>> {
        let store = File::open(&self.inner.directory)?;
        let mut layers = Vec::new();
        let mut budget = usize::MAX;
        list(&store, Path::new("/"), &mut budget, |path, _| {
            let name = path.file_name().unwrap_or_default();
            if name.as_bytes().starts_with(RETIRED_PREFIX.as_bytes()) {
                layers.push(WritableLayer { directory: self.inner.directory.join(name) });
            }
        })?;
        Ok(layers)
    }
}

/// Visits the entries of a directory below `root`, and fails when `budget` is used up.
fn list(
    root: &File,
    directory: &Path,
    budget: &mut usize,
    mut visit: impl FnMut(PathBuf, &Stat),
) -> rustix::io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOATIME;
    let opened = open_in(root, directory.as_os_str().as_bytes(), flags, ResolveFlags::NO_SYMLINKS)?;
    let mut entries = Dir::new(opened)?;
    while let Some(entry) = entries.read() {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if matches!(name, b"." | b"..") {
            continue;
        }
        *budget = budget.checked_sub(1).ok_or(Errno::OVERFLOW)?;
        match statat(entries.fd()?, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => {}
            stat => visit(directory.join(OsStr::from_bytes(name)), &stat?),
        }
    }
    Ok(())
}

/// Mount points are empty, and a `chown` copies an image's file with its size and time.
fn has_new_content(lower: &[File], path: &Path, stat: &Stat) -> bool {
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile || stat.st_size == 0 {
        return false;
    }
    let name = path.as_os_str().as_bytes();
    let original = lower.iter().find_map(|layer| {
        fstat(open_in(layer, name, OFlags::PATH, ResolveFlags::NO_SYMLINKS).ok()?).ok()
    });
    original.is_none_or(|old| old.st_size != stat.st_size || old.st_mtime != stat.st_mtime)
}
