//! Resolves bind mount sources that a node has at a different path or not at all.

use std::{
    io,
    path::{Path, PathBuf},
};

use bramble_cluster::{MappedIngress, normalize_path};

use crate::{DiskPath, Layout, shared_folders};

/// The default socket paths of Docker clients.
const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// A resolved bind mount source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HostPath {
    Existing(PathBuf),
    /// Missing; a directory on the data partition is to be created in its place.
    ToCreate(PathBuf),
    /// The path is on a share. The server is not queried to check that it exists.
    Remote(PathBuf),
    /// The path is on a disk or share that is not mounted, or leads through a symbolic link in a
    /// shared folder. Holds the error message.
    Unavailable(String),
    Missing,
}

/// Resolves a path. Docker's socket always maps to this node's API, even if another engine listens
/// there.
///
/// An appliance's root file system is in memory, so missing paths are redirected to the data
/// partition. This happens only if the data directory has a `paths` directory. Elsewhere the host's
/// administrator decides which paths exist, except for shared folders.
pub(crate) fn find(layout: &Layout, source: &Path) -> HostPath {
    if shared_folders::root_of(source).is_none() {
        return resolve(layout, source);
    }
    let source = normalize_path(&source.to_string_lossy());
    let found = match resolve(layout, Path::new(&source)) {
        HostPath::Missing => HostPath::ToCreate(source.into()),
        found => found,
    };
    if let HostPath::Existing(path) | HostPath::ToCreate(path) = &found
        && let Err(error) = shared_folders::require_no_link(path)
    {
        return HostPath::Unavailable(error.to_string());
    }
    found
}

fn resolve(layout: &Layout, source: &Path) -> HostPath {
    if DOCKER_SOCKETS.iter().any(|socket| Path::new(socket) == source) {
        return HostPath::Existing(layout.api_socket());
    }
    if source == Path::new(MappedIngress::DASHBOARD_DIR) {
        return HostPath::Existing(layout.dashboard());
    }
    if let Some(DiskPath { path, is_share, outage, .. }) = DiskPath::of(layout, source) {
        return match outage {
            Some(outage) => HostPath::Unavailable(outage),
            None if is_share => HostPath::Remote(path),
            None if path.exists() => HostPath::Existing(path),
            None => HostPath::ToCreate(path),
        };
    }
    if source.exists() {
        return HostPath::Existing(source.to_owned());
    }
    let redirected = layout.paths().join(source.strip_prefix("/").unwrap_or(source));
    match (redirected.exists(), layout.paths().is_dir()) {
        (true, _) => HostPath::Existing(redirected),
        (false, true) => HostPath::ToCreate(redirected),
        (false, false) => HostPath::Missing,
    }
}

/// The host path of a bind mount source, if it exists.
pub fn host_path(layout: &Layout, source: &Path) -> Option<PathBuf> {
    match find(layout, source) {
        HostPath::Existing(path) | HostPath::Remote(path) => Some(path),
        HostPath::ToCreate(_) | HostPath::Unavailable(_) | HostPath::Missing => None,
    }
}

/// Creates the missing source of a bind mount on the data partition. Blocks.
///
/// # Errors
/// With Docker's message on a Linux host, where Bramble creates no such directories.
pub fn create_host_path(layout: &Layout, source: &Path) -> io::Result<()> {
    match find(layout, source) {
        HostPath::ToCreate(ref path) | HostPath::Remote(ref path)
            if let Some(root) = shared_folders::root_of(path) =>
        {
            shared_folders::create(root, path)
        }
        // A directory on a share is created when the container starts.
        HostPath::Existing(_) | HostPath::Remote(_) => Ok(()),
        HostPath::Unavailable(outage) => Err(io::Error::new(io::ErrorKind::NotConnected, outage)),
        HostPath::ToCreate(path) => bramble_durable::create_dir_all(&path),
        HostPath::Missing => Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {}",
                source.display()
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn missing_paths_are_redirected_if_the_paths_directory_exists() {
        let directory = tempfile::tempdir().expect("create the directory");
        let layout = Layout::new("/run/b", directory.path(), "/bramble");
        let source = &directory.path().join("missing/data");
        assert_eq!(find(&layout, source), HostPath::Missing);
        fs::create_dir(layout.paths()).expect("create the directory");
        let redirected = directory
            .path()
            .join("paths")
            .join(source.strip_prefix("/").expect("the path is absolute"));
        assert_eq!(find(&layout, source), HostPath::ToCreate(redirected.clone()));
        fs::create_dir_all(&redirected).expect("create the directory");
        assert_eq!(find(&layout, source), HostPath::Existing(redirected));
        assert_eq!(find(&layout, directory.path()), HostPath::Existing(directory.path().into()));
    }

    #[test]
    fn the_docker_socket_maps_to_the_nodes_api() {
        let layout = Layout::new("/run/b", "/data/b", "/bramble");
        for socket in DOCKER_SOCKETS {
            let found = find(&layout, Path::new(socket));
            assert_eq!(found, HostPath::Existing("/run/b/bramble.sock".into()));
        }
    }
}
