//! The paths of the board that people's files mount, where a board has them elsewhere or not at all.

use std::{
    io,
    path::{Path, PathBuf},
};

use bramble_cluster::MappedIngress;

use crate::Layout;

/// Where Docker's clients look for the engine.
const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// A path of the board, as a container asks for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BoardPath {
    /// It is there.
    There(PathBuf),
    /// It is not, and a folder on the board's disk takes its place.
    ToMake(PathBuf),
    /// It is not.
    Missing,
}

/// Finds a path. The engine's socket is this board's own API, whoever else listens there.
///
/// The root file system of a card is memory. So what is missing there is kept on the data partition, as
/// it is wherever the data folder has a folder for it; a machine that has none has a say in what there
/// is.
pub(crate) fn find(layout: &Layout, source: &Path) -> BoardPath {
    if DOCKER_SOCKETS.iter().any(|socket| Path::new(socket) == source) {
        return BoardPath::There(layout.api_socket());
    }
    if source == Path::new(MappedIngress::DASHBOARD_DIR) {
        return BoardPath::There(layout.dashboard());
    }
    if source.exists() {
        return BoardPath::There(source.to_owned());
    }
    let kept = layout.paths().join(source.strip_prefix("/").unwrap_or(source));
    match (kept.exists(), layout.paths().is_dir()) {
        (true, _) => BoardPath::There(kept),
        (false, true) => BoardPath::ToMake(kept),
        (false, false) => BoardPath::Missing,
    }
}

/// Where the source of a bind mount is on this node, if it exists.
pub fn host_path(layout: &Layout, source: &Path) -> Option<PathBuf> {
    match find(layout, source) {
        BoardPath::There(path) => Some(path),
        BoardPath::ToMake(_) | BoardPath::Missing => None,
    }
}

/// Creates the missing source of a bind mount on the data partition. Blocks.
///
/// # Errors
/// With Docker's message on a Linux host, where Bramble creates no such directories.
pub fn create_host_path(layout: &Layout, source: &Path) -> io::Result<()> {
    match find(layout, source) {
        BoardPath::There(_) => Ok(()),
        BoardPath::ToMake(path) => bramble_durable::create_dir_all(&path),
        BoardPath::Missing => Err(io::Error::new(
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
    fn what_is_missing_is_kept_in_the_data_folder_if_that_has_room_for_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let layout = Layout::new("/run/b", folder.path(), "/bramble");
        let source = &folder.path().join("missing/data");
        assert_eq!(find(&layout, source), BoardPath::Missing);
        fs::create_dir(layout.paths()).expect("made");
        let kept = folder.path().join("paths").join(source.strip_prefix("/").expect("absolute"));
        assert_eq!(find(&layout, source), BoardPath::ToMake(kept.clone()));
        fs::create_dir_all(&kept).expect("made");
        assert_eq!(find(&layout, source), BoardPath::There(kept));
        assert_eq!(find(&layout, folder.path()), BoardPath::There(folder.path().into()));
    }

    #[test]
    fn the_engines_socket_is_the_boards_own() {
        let layout = Layout::new("/run/b", "/data/b", "/bramble");
        for socket in DOCKER_SOCKETS {
            let found = find(&layout, Path::new(socket));
            assert_eq!(found, BoardPath::There("/run/b/bramble.sock".into()));
        }
    }
}
