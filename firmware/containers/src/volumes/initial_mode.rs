//! The mode of new directories, for images that run as an unknown user.

use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

use rustix::fs::{Dir, OFlags};

use super::subpath::{open, prepare_subpath};

/// The service label with the octal mode of its new managed directories. A deployment copies it to
/// their mounts.
pub const DIRECTORY_MODE_LABEL: &str = "bramble.directory-mode";
const DEFAULT_MODE: u32 = 0o755;

/// Parses the value of [`DIRECTORY_MODE_LABEL`].
pub fn parse_directory_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok().filter(|mode| (0o700..=0o777).contains(mode))
}

/// Creates `subpath`, and sets the mode of each directory along it that is unchanged since its
/// creation. The state decides, because replication and other operations create volumes too.
pub(super) fn apply(root: &Path, subpath: &str, mode: u32) -> io::Result<()> {
    let ends = subpath.match_indices('/').map(|(end, _)| end).chain([subpath.len()]);
    for path in [0].into_iter().chain(ends).map(|end| &subpath[..end]) {
        prepare_subpath(root, path)?;
        let directory = match open(&File::open(root)?, Path::new(path), OFlags::DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => break,
            other => other?,
        };
        let metadata = directory.metadata()?;
        let is_untouched = metadata.mode() & 0o7777 == DEFAULT_MODE
            && metadata.uid() == rustix::process::geteuid().as_raw()
            // Every directory lists `.` and `..`.
            && Dir::read_from(&directory)?.nth(2).is_none();
        if is_untouched {
            directory.set_permissions(Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}
