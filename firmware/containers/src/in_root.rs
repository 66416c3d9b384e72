//! Opens paths inside an image or a container as if its root were `/`: no symlink can escape.

use std::{
    fs::{File, Permissions},
    io::{self, Read},
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::Path,
};

use pathrs::{Root, error::ErrorKind, flags::OpenFlags};
use rustix::fs::{Mode, OFlags, open};

/// The mode of new directories and files.
const MODE: u32 = 0o755;

/// Opens `path`, which may be absolute, below `root`.
pub(crate) fn open_at(root: &Path, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let flags = OpenFlags::from_bits_retain(flags.bits().into());
    Ok(open_root(root)?.open_subpath(path, flags).map_err(os_error)?.into())
}

/// Reads the first `limit` bytes of a regular file.
pub(crate) fn read(root: &Path, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = File::from(open_at(root, path, OFlags::RDONLY | OFlags::NONBLOCK)?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
    }
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Creates a directory and any missing parents below `root`.
pub(crate) fn create_directories(root: &Path, path: &Path) -> io::Result<()> {
    let (root, path) = (open_root(root)?, Path::new("/").join(path));
    if root.open_subpath(&path, OpenFlags::O_PATH | OpenFlags::O_DIRECTORY).is_ok() {
        return Ok(());
    }
    // One level at a time, because `mkdir_all` rejects `..` after a missing directory.
    for level in path.ancestors().collect::<Vec<_>>().into_iter().rev().skip(1) {
        root.mkdir_all(level, &Permissions::from_mode(MODE)).map_err(os_error)?;
    }
    Ok(())
}

/// Creates an empty file directly in `root`, unless the name exists.
pub(crate) fn create_file(root: &Path, name: &str) -> io::Result<()> {
    let flags = OpenFlags::O_EXCL | OpenFlags::O_WRONLY;
    let created = open_root(root)?.create_file(name, flags, &Permissions::from_mode(MODE));
    match created.map_err(os_error) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Opens a directory by an ordinary path.
pub(crate) fn directory(path: &Path) -> io::Result<OwnedFd> {
    Ok(open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Unlike `Root::open`, this follows a link: `root` itself is trusted.
fn open_root(root: &Path) -> io::Result<Root> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(Root::from_fd(open(root, flags, Mode::empty())?))
}

fn os_error(error: pathrs::error::Error) -> io::Error {
    match error.kind() {
        ErrorKind::OsError(Some(code)) => io::Error::from_raw_os_error(code),
        _ => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn symlinks_cannot_escape_the_root() {
        let base = tempfile::tempdir().unwrap();
        let root = base.path().join("root");
        std::fs::create_dir_all(root.join("etc")).unwrap();
        std::fs::write(base.path().join("secret"), "outside").unwrap();
        std::fs::write(root.join("secret"), "inside").unwrap();
        symlink("/secret", root.join("etc/absolute")).unwrap();
        symlink("../../../../secret", root.join("etc/relative")).unwrap();
        for name in ["/etc/absolute", "/etc/relative", "/../secret"] {
            assert_eq!(read(&root, Path::new(name), 100).unwrap(), b"inside", "{name}");
        }
        assert!(read(&root, Path::new("/etc"), 100).is_err());
        symlink("/var", root.join("link")).unwrap();
        std::fs::create_dir(root.join("var")).unwrap();
        for _ in 0..2 {
            create_directories(&root, Path::new("/link/new/er")).unwrap();
            assert!(root.join("var/new/er").is_dir());
        }
        create_directories(&root, Path::new("/missing/../../../made")).unwrap();
        assert!(root.join("made").is_dir() && !base.path().join("made").exists());
        let missing = read(&root, Path::new("/nothing"), 1).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
        assert_eq!(read(&root, Path::new("/secret"), 2).unwrap(), b"in");
        create_file(&root, "secret").unwrap();
        create_file(&root, "new").unwrap();
        let written = ["secret", "new"].map(|name| std::fs::read(root.join(name)).unwrap());
        assert_eq!(written, [b"inside".to_vec(), Vec::new()]);
    }
}
