//! Paths inside a volume. Containers write there, so no symbolic link is followed.

use std::{
    fs::File,
    io,
    path::{Component, Path, PathBuf},
};

use rustix::fs::{Mode, OFlags, ResolveFlags, mkdirat, openat2};

/// Opens a relative path below `root`. The empty path is `root` itself.
pub(super) fn open(root: &File, path: &Path, flags: OFlags) -> io::Result<File> {
    let (path, flags) = (Path::new(".").join(path), flags | OFlags::CLOEXEC);
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Ok(openat2(root, path, flags, Mode::empty(), resolve)?.into())
}

/// Returns the source for a mount of `subpath` below `root`. Missing directories are created.
///
/// # Errors
/// If the path leaves `root` or contains a symbolic link.
pub fn prepare_subpath(root: &Path, subpath: &str) -> io::Result<PathBuf> {
    let invalid = |reason: &str| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("subpath `{subpath}` {reason}"))
    };
    let mut current = File::open(root)?;
    for component in Path::new(subpath).components().filter(|it| *it != Component::CurDir) {
        let Component::Normal(name) = component else {
            return Err(invalid("must be a relative path without `..`"));
        };
        let next = || open(&current, Path::new(name), OFlags::PATH | OFlags::NOFOLLOW);
        if next().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            mkdirat(&current, name, Mode::from_raw_mode(0o755))?;
        }
        current = next()?;
        if current.metadata()?.is_symlink() {
            return Err(invalid("must not contain a symbolic link"));
        }
    }
    Ok(root.join(subpath))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn a_subpath_is_created_and_stays_inside_the_volume() {
        let base = tempfile::tempdir().unwrap();
        let root = base.path().join("volume");
        fs::create_dir(&root).unwrap();
        fs::write(root.join("file"), "").unwrap();
        symlink(base.path(), root.join("link")).unwrap();
        assert!(prepare_subpath(&root, "a/b").unwrap().is_dir());
        assert!(prepare_subpath(&root, "file").unwrap().is_file());
        for path in ["../x", "/x", "link", "link/x", "file/x"] {
            assert!(prepare_subpath(&root, path).is_err(), "{path}");
        }
        assert!(!base.path().join("x").exists());
    }
}
