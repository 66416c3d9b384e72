//! This process's mounts. Queries go by name, so an unreachable file server cannot block them.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::is_network_file_system;

/// The kernel's escapes in a mount point. The backslash comes last, so nothing is decoded twice.
const ESCAPES: [(&str, &str); 4] =
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];

/// Mount points, their file system types and their sources, in mount order.
#[derive(Debug, Default)]
pub(crate) struct MountTable(Vec<(PathBuf, String, String)>);

impl MountTable {
    pub(crate) fn read() -> io::Result<Self> {
        Ok(Self::parse(&String::from_utf8_lossy(&fs::read("/proc/self/mounts")?)))
    }

    fn parse(text: &str) -> Self {
        let entries = text.lines().filter_map(|line| {
            let mut fields = line.split(' ');
            let source = fields.next()?.to_owned();
            let point = fields.next()?.to_owned();
            let point = ESCAPES.iter().fold(point, |point, (from, to)| point.replace(from, to));
            Some((point.into(), fields.next()?.to_owned(), source))
        });
        Self(entries.collect())
    }

    /// The type of the innermost mount at or above a path.
    pub(crate) fn file_system(&self, path: &Path) -> Option<&str> {
        self.innermost(path).map(|(kind, _)| kind)
    }

    /// The type and the source of that mount.
    pub(crate) fn innermost(&self, path: &Path) -> Option<(&str, &str)> {
        let above = self.0.iter().filter(|(point, ..)| path.starts_with(point));
        let (_, kind, source) = above.max_by_key(|(point, ..)| point.as_os_str().len())?;
        Some((kind, source))
    }

    /// The mount points of the given file system types, in mount order.
    pub(crate) fn mount_points(self, kinds: &[&str]) -> impl Iterator<Item = PathBuf> {
        self.0
            .into_iter()
            .filter(|(_, kind, _)| kinds.contains(&kind.as_str()))
            .map(|(point, ..)| point)
    }

    /// The mount points that a recursive bind of `path` copies: the innermost one at or above it,
    /// then those below it.
    pub(crate) fn bound_with(&self, path: &Path) -> Vec<&Path> {
        let points = || self.0.iter().map(|(point, ..)| point.as_path());
        let above = points().filter(|point| path.starts_with(point));
        let below = points().filter(|point| point.starts_with(path) && *point != path);
        above.max_by_key(|point| point.as_os_str().len()).into_iter().chain(below).collect()
    }

    pub(crate) fn is_on_network(&self, path: &Path) -> bool {
        self.file_system(path).is_some_and(is_network_file_system)
    }

    /// Whether a directory is or contains a mount point.
    pub(crate) fn contains_mount(&self, directory: &Path) -> bool {
        self.0.iter().any(|(point, ..)| point.starts_with(directory))
    }

    /// A path without symbolic links. One that is missing or on the network stays as it is.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        let resolved = (!self.is_on_network(path)).then(|| path.canonicalize().ok());
        resolved.flatten().unwrap_or_else(|| path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides() {
        let table = MountTable::parse(
            "/dev/a / ext4 rw\nx /my\\040nas autofs rw\nnas:/ /my\\040nas nfs4 rw\n\
             /dev/b /my\\040nas/usb ext4 rw\n/dev/c /srv/a\\134040 exfat rw\n",
        );
        assert!(table.is_on_network(Path::new("/my nas/films")));
        assert!(!table.is_on_network(Path::new("/my nas/usb/films")));
        assert!(!table.is_on_network(Path::new("/my nasty")));
        assert_eq!(table.file_system(Path::new("/srv/a\\040/b")), Some("exfat"));
        assert!(table.contains_mount(Path::new("/srv")));
        assert!(!table.contains_mount(Path::new("/my nas/films")));
    }
}
