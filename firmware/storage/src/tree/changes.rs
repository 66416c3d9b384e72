//! Counts the files that were added to a tree, or changed, since it was copied.

use std::{
    fmt,
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::counted;
use rustix::fs::Statx;
use serde::{Deserialize, Serialize};

use super::{
    kind, locate, open, read,
    sync::{INODE_BYTES, is_unchanged_since},
    walk,
};

/// Bounds the downtime: an entrypoint that runs `chown -R` gives every file a new ctime.
const MAX_COMPARED_BYTES: u64 = 64 << 20;

/// A number of regular files. It is displayed as a range if some were not compared.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ChangeCount {
    changed: usize,
    unknown: usize,
}

impl fmt::Display for ChangeCount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unknown {
            0 => write!(formatter, "{}", counted(self.changed, "file")),
            unknown => write!(formatter, "{} to {} files", self.changed, self.changed + unknown),
        }
    }
}

/// Counts the files in `newer` that `copy` lacks, or has with another size, mtime or content. It
/// reads no file whose ctime is before the Unix time `copied_at`.
pub(crate) fn count(newer: &Path, copy: &Path, copied_at: Duration) -> io::Result<ChangeCount> {
    let mut count = ChangeCount::default();
    let mut budget = MAX_COMPARED_BYTES;
    walk(newer, Path::new(""), &mut |path, found| {
        if !kind(found).is_file() {
            return Ok(true);
        }
        // `join` would append a slash to a root that is a file.
        if !looks_same(found, &PathBuf::from_iter(copy.iter().chain(path))) {
            count.changed += 1;
        } else if !is_unchanged_since(found, copied_at) {
            match budget.checked_sub(found.stx_size.max(INODE_BYTES)) {
                Some(rest) => {
                    budget = rest;
                    count.changed += usize::from(!has_same_content(newer, copy, path)?);
                }
                None => count.unknown += 1,
            }
        }
        Ok(true)
    })?;
    Ok(count)
}

fn looks_same(found: &Statx, other: &Path) -> bool {
    other.symlink_metadata().is_ok_and(|other| {
        other.len() == found.stx_size
            && other.mtime() == found.stx_mtime.tv_sec
            && other.mtime_nsec() == i64::from(found.stx_mtime.tv_nsec)
    })
}

/// Compares the files at `path` in both trees, which have the same size.
fn has_same_content(newer: &Path, copy: &Path, path: &Path) -> io::Result<bool> {
    let Some(newer) = open_file(newer, path)? else { return Ok(false) };
    let Some(copy) = open_file(copy, path)? else { return Ok(false) };
    super::has_same_content(&newer, &copy)
}

/// Returns `None` unless `path` leads to a regular file without a symbolic link.
fn open_file(root: &Path, path: &Path) -> io::Result<Option<File>> {
    let Some((parent, name)) = locate(root, path)? else { return Ok(None) };
    let entry = open(&parent, name)?;
    entry.metadata()?.is_file().then(|| read(&entry)).transpose()
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_file_that_is_too_large_to_compare_makes_the_count_a_range() {
        let directory = tempfile::tempdir().unwrap();
        let create = |name: &str| {
            let path = directory.path().join(name);
            let file = File::create(&path).unwrap();
            file.set_len(MAX_COMPARED_BYTES + 1).unwrap();
            file.set_modified(UNIX_EPOCH).unwrap();
            path
        };
        let newer = create("newer");
        let copy = create("copy");
        assert_eq!(count(&newer, &copy, Duration::ZERO).unwrap().to_string(), "0 to 1 files");
        assert_eq!(count(&newer, &copy, Duration::MAX).unwrap().to_string(), "0 files");
    }
}
