//! Lists a container's file system changes, for `docker diff`.

use std::{collections::BTreeSet, os::fd::OwnedFd, path::Path, sync::Arc};

use rustix::{
    fs::{AtFlags, Dir, Mode, OFlags, ResolveFlags, Stat, statat},
    io::Errno,
};

use super::{
    ImageStore, RootfsError,
    changes::MOUNT_POINTS,
    directory::{is_directory, is_whiteout, open_directory, open_in},
    store::Inner,
};

/// Maximum reported differences.
const MAX_DIFFERENCES: usize = 100_000;
/// Maximum directory depth.
const MAX_DEPTH: usize = 256;

/// How a path changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DifferenceKind {
    /// The path or its contents changed.
    Modified,
    /// The path is not in the image.
    Added,
    /// The path was deleted.
    Removed,
}

/// A path that differs from the image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// The absolute path.
    pub path: String,
    /// The kind of change.
    pub kind: DifferenceKind,
}

impl ImageStore {
    /// Lists a container's changes, with directories before their contents.
    pub async fn differences(&self, container: &str) -> Result<Vec<Difference>, RootfsError> {
        let inner = Arc::clone(&self.inner);
        let container = container.to_owned();
        super::blocking(move || inner.differences(&container)).await
    }
}

impl Inner {
    fn differences(&self, container: &str) -> Result<Vec<Difference>, RootfsError> {
        let upper = self.directory.join("containers").join(container).join("upper");
        let layers = self.layers_of(container).unwrap_or_default();
        let open = |path: &Path| {
            let directory =
                rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty());
            directory.map_err(|errno| RootfsError::Io {
                action: "inspect",
                path: path.to_owned(),
                source: errno.into(),
            })
        };
        let layers: Result<Vec<OwnedFd>, _> =
            self.layer_paths(&layers).iter().rev().map(|path| open(path)).collect();
        let mut comparison = Comparison::new(layers?);
        let top = open(&upper)?;
        comparison.compare(top).map_err(|errno| RootfsError::Io {
            action: "list",
            path: upper,
            source: errno.into(),
        })?;
        Ok(comparison.found.into_iter().collect())
    }
}

/// Compares a writable layer with the image's layers, topmost first.
struct Comparison {
    layers: Vec<OwnedFd>,
    found: BTreeSet<Difference>,
    /// Directories in which the runtime created a file, so their mtime is meaningless.
    mount_parents: BTreeSet<Vec<u8>>,
    /// Directories that differ only in their mtime.
    touched: BTreeSet<Vec<u8>>,
}

impl Comparison {
    const fn new(layers: Vec<OwnedFd>) -> Self {
        Self {
            layers,
            found: BTreeSet::new(),
            mount_parents: BTreeSet::new(),
            touched: BTreeSet::new(),
        }
    }

    fn compare(&mut self, top: OwnedFd) -> rustix::io::Result<()> {
        self.walk(top)?;
        for path in std::mem::take(&mut self.touched) {
            if !self.mount_parents.contains(&path) {
                self.insert(&path, DifferenceKind::Modified);
            }
        }
        Ok(())
    }

    fn walk(&mut self, top: OwnedFd) -> rustix::io::Result<()> {
        let mut levels = vec![(Dir::new(top)?, 0)];
        let mut path = Vec::new();
        loop {
            let depth = levels.len();
            let Some((entries, length)) = levels.last_mut() else { return Ok(()) };
            path.truncate(*length);
            let Some(entry) = entries.read() else {
                levels.pop();
                continue;
            };
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if matches!(name, b"." | b"..") {
                continue;
            }
            path.push(b'/');
            path.extend_from_slice(name);
            let directory = entries.fd()?;
            let stat = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                result => result?,
            };
            self.classify(&path, &stat);
            if is_directory(&stat)
                && depth < MAX_DEPTH
                && self.found.len() < MAX_DIFFERENCES
                && let Ok(child) = open_directory(directory, name)
            {
                levels.push((Dir::new(child)?, path.len()));
            }
        }
    }

    fn classify(&mut self, path: &[u8], stat: &Stat) {
        let original = self.original(path);
        let is_deleted = is_whiteout(stat);
        let parent = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        let kind = match original {
            Some(_) if is_deleted => DifferenceKind::Removed,
            None if is_deleted => return,
            None if is_runtime_mount_point(path, stat) => {
                self.mount_parents.insert(path[..parent].to_owned());
                return;
            }
            None => DifferenceKind::Added,
            // An otherwise unchanged directory was copied up for its contents.
            Some(original) if is_directory(stat) && is_same_directory(&original, stat) => {
                if (original.st_mtime, original.st_mtime_nsec)
                    != (stat.st_mtime, stat.st_mtime_nsec)
                {
                    self.touched.insert(path.to_owned());
                }
                return;
            }
            Some(_) => DifferenceKind::Modified,
        };
        self.insert(path, kind);
        if kind != DifferenceKind::Modified && parent > 0 {
            let parent = &path[..parent];
            let added = Difference { path: text(parent), kind: DifferenceKind::Added };
            if !self.found.contains(&added) {
                self.insert(parent, DifferenceKind::Modified);
            }
        }
    }

    fn insert(&mut self, path: &[u8], kind: DifferenceKind) {
        if self.found.len() < MAX_DIFFERENCES {
            self.found.insert(Difference { path: text(path), kind });
        }
    }

    /// The metadata of a path in the image.
    fn original(&self, path: &[u8]) -> Option<Stat> {
        let name = path.strip_prefix(b"/")?;
        for layer in &self.layers {
            let flags = OFlags::PATH | OFlags::NOFOLLOW;
            match open_in(layer, name, flags, ResolveFlags::NO_SYMLINKS) {
                Ok(found) => {
                    let stat = rustix::fs::fstat(&found).ok()?;
                    return (!is_whiteout(&stat)).then_some(stat);
                }
                // A parent is not a directory in this layer, which hides the lower layers.
                Err(Errno::NOTDIR) => return None,
                Err(_) => {}
            }
        }
        None
    }
}

/// Whether an added path is an empty mount point created by the runtime.
fn is_runtime_mount_point(path: &[u8], stat: &Stat) -> bool {
    let is_empty = is_directory(stat) || stat.st_size == 0;
    is_empty && MOUNT_POINTS.iter().any(|known| path.strip_prefix(b"/") == Some(known.as_bytes()))
}

/// Whether a copied-up directory still has its mode and owner.
fn is_same_directory(original: &Stat, stat: &Stat) -> bool {
    is_directory(original)
        && original.st_mode == stat.st_mode
        && (original.st_uid, original.st_gid) == (stat.st_uid, stat.st_gid)
}

fn text(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::fs::{CWD, FileType};

    use super::*;

    #[test]
    fn changes_are_reported_as_in_docker() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().join(path);
        for path in ["lower/etc/deep", "lower/same", "upper/etc/deep", "upper/same", "upper/new/in"]
        {
            fs::create_dir_all(at(path)).unwrap();
        }
        for path in ["lower/etc/hosts", "upper/etc/hosts", "upper/etc/deep/added", "lower/gone"] {
            fs::write(at(path), path).unwrap();
        }
        let device = |path| {
            let kind = FileType::CharacterDevice;
            rustix::fs::mknodat(CWD, at(path), kind, Mode::empty(), 0).unwrap();
        };
        device("upper/gone");
        device("upper/never");
        fs::write(at("upper/.dockerenv"), "").unwrap();
        // Directories that were copied up for their contents keep their mtime.
        for name in ["same", "etc"] {
            let time = fs::metadata(at("lower").join(name)).unwrap().modified().unwrap();
            fs::File::open(at("upper").join(name)).unwrap().set_modified(time).unwrap();
        }
        let open = |path| rustix::fs::open(at(path), OFlags::DIRECTORY, Mode::empty()).unwrap();
        let mut comparison = Comparison::new(vec![open("lower")]);
        comparison.compare(open("upper")).unwrap();
        let changes: Vec<_> =
            comparison.found.iter().map(|change| (change.path.as_str(), change.kind)).collect();
        let expected = [
            ("/etc/deep", DifferenceKind::Modified),
            ("/etc/deep/added", DifferenceKind::Added),
            ("/etc/hosts", DifferenceKind::Modified),
            ("/gone", DifferenceKind::Removed),
            ("/new", DifferenceKind::Added),
            ("/new/in", DifferenceKind::Added),
        ];
        assert_eq!(changes, expected);
    }

    #[test]
    fn runtime_mount_points_are_not_changes() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().join(path);
        for path in ["lower/etc", "lower/srv", "upper/etc", "upper/srv"] {
            fs::create_dir_all(at(path)).unwrap();
            let time = std::time::SystemTime::now();
            fs::File::open(at(path)).unwrap().set_modified(time).unwrap();
        }
        fs::write(at("upper/etc/hosts"), "").unwrap();
        let open = |path| rustix::fs::open(at(path), OFlags::DIRECTORY, Mode::empty()).unwrap();
        let mut comparison = Comparison::new(vec![open("lower")]);
        comparison.compare(open("upper")).unwrap();
        let changes: Vec<_> = comparison.found.iter().map(|change| change.path.as_str()).collect();
        assert_eq!(changes, ["/srv"], "the container modified this directory");
    }
}
