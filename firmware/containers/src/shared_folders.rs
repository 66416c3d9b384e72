//! The directories of shared folders on this node. Everything here blocks.
//!
//! Any application can write there, so no symbolic link is followed: one application could otherwise
//! point another's mount, a backup or the file browser at the node's own files.

use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::{PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use bramble_cluster::shared_folder::SHARED_DIRECTORY;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, XattrFlags, fsetxattr, mkdirat, openat, statat};

/// The user and group that store entries and the SMB server run as.
const OWNER: u32 = 1000;
const DEFAULT_ACL: &str = "system.posix_acl_default";
/// `u::rwx,g::rwx,o::rwx` in the kernel's format. A default ACL overrides the umask, so that one
/// application can move, link and delete the files of another, whichever users they run as.
const OPEN_ACL: &[u8] = b"\x02\0\0\0\
    \x01\0\x07\0\xff\xff\xff\xff\
    \x04\0\x07\0\xff\xff\xff\xff\
    \x20\0\x07\0\xff\xff\xff\xff";

/// The directory that contains the shared folders, if a path is at or below one.
pub(crate) fn root_of(path: &Path) -> Option<&Path> {
    path.ancestors().filter(|ancestor| ancestor.ends_with(SHARED_DIRECTORY)).last()
}

/// Fails if a path leads through a symbolic link inside a shared folder.
pub(crate) fn require_no_link(path: &Path) -> io::Result<()> {
    let Some(root) = root_of(path) else { return Ok(()) };
    let mut inside = path.ancestors().take_while(|ancestor| *ancestor != root);
    match inside.find(|ancestor| ancestor.is_symlink()) {
        Some(link) => Err(link_error(link.strip_prefix(root).unwrap_or(link))),
        None => Ok(()),
    }
}

/// Creates the missing directories of a path below `root`, writable by every application.
pub(crate) fn create(root: &Path, path: &Path) -> io::Result<()> {
    bramble_durable::create_dir_all(root)?;
    let mut current = File::open(root)?;
    let mut walked = PathBuf::new();
    for name in path.strip_prefix(root).map_err(io::Error::other)? {
        walked.push(name);
        let is_new = match mkdirat(&current, name, Mode::from_raw_mode(0o777)) {
            Ok(()) => true,
            // A read-only file system reports that first, also for a directory that exists.
            Err(error) => match statat(&current, name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(found) => match FileType::from_raw_mode(found.st_mode) {
                    FileType::Directory => false,
                    FileType::Symlink => return Err(link_error(&walked)),
                    // A service may mount a single file.
                    _ => return Ok(()),
                },
                Err(_) => return Err(error.into()),
            },
        };
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let next = File::from(openat(&current, name, flags, Mode::empty())?);
        if is_new {
            open_to_all(&next);
            drop(fchown(&next, Some(OWNER), Some(OWNER)));
            next.sync_all()?;
            current.sync_all()?;
        }
        current = next;
    }
    Ok(())
}

/// Lets every user write to a directory, and to what is created in it. Failures are ignored: FAT has
/// no modes, and a file server may refuse to change them.
pub fn open_to_all(directory: &File) {
    drop(directory.set_permissions(Permissions::from_mode(0o777)));
    let _ = fsetxattr(directory, DEFAULT_ACL, OPEN_ACL, XattrFlags::empty());
}

fn link_error(link: &Path) -> io::Error {
    let link = link.display();
    let reason =
        format!("{link} is a symbolic link in a shared folder: replace it with a directory");
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn directories_are_open_to_all_and_no_link_is_followed() {
        let base = tempfile::tempdir().unwrap();
        let root = base.path().join(SHARED_DIRECTORY);
        let shows = root.join("Media/TV Shows");
        assert_eq!(root_of(&shows), Some(root.as_path()));
        create(&root, &shows).unwrap();
        fs::write(shows.join("pilot"), "").unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!([mode(&shows), mode(&shows.join("pilot"))], [0o777, 0o666]);
        create(&root, &shows.join("pilot")).unwrap();
        require_no_link(&shows).unwrap();

        symlink(base.path(), root.join("Media/Films")).unwrap();
        for path in ["Media/Films", "Media/Films/new"].map(|path| root.join(path)) {
            assert!(create(&root, &path).is_err() && require_no_link(&path).is_err(), "{path:?}");
        }
        assert!(!base.path().join("new").exists());
    }
}
