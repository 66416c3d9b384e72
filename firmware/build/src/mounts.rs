//! Prepares the mounts of a `RUN` instruction and removes their mount points afterwards.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
};

use bramble_cluster::{Mount, MountKind as Mounted};
use bramble_images::digest_of;
use bramble_threads::blocking;
use rustix::{
    fs::{AtFlags, FileType, OFlags, statat, unlinkat},
    io::Errno,
};

use crate::{
    copying::Copier,
    dockerfile::{MountKind, RunMount},
    error::BuildError,
    selection::{Selection, SourceRoot, kind},
    state::BuildState,
};

/// The mounts of one command.
#[derive(Default)]
pub(crate) struct Mounts {
    /// Digests of the bound files, for the cache key.
    pub(crate) content: String,
    /// Environment variables for optional secrets, which are always empty.
    pub(crate) variables: Vec<String>,
    /// Each mount, with the files to copy first if it is a writable part of the build context.
    mounts: Vec<(Mount, Option<(SourceRoot, Selection)>)>,
}

impl Mounts {
    /// Adds a mount at the absolute path `target`. `names` receives root file systems to unmount.
    pub(crate) async fn add(
        &mut self,
        state: &BuildState,
        mount: &RunMount,
        target: String,
        names: &mut Vec<String>,
    ) -> Result<(), BuildError> {
        let (kind, original) = match mount.kind {
            MountKind::Secret if mount.is_required => return Err(BuildError::RequiredSecret),
            MountKind::Secret => {
                if !mount.variable.is_empty() {
                    self.variables.push(format!("{}=", mount.variable));
                }
                return Ok(());
            }
            MountKind::Cache => (bind(&cache(state, mount)?), None),
            MountKind::Tmpfs => {
                let RunMount { uid, gid, .. } = mount;
                let options = vec!["exec".to_owned(), format!("uid={uid}"), format!("gid={gid}")];
                let mode = mount.mode.unwrap_or(0);
                (Mounted::Tmpfs { size_bytes: mount.size, mode, options }, None)
            }
            MountKind::Bind => {
                let root = state.source(&mount.from, names).await?;
                let (source, is_context) = (mount.source.clone(), mount.from.is_empty());
                let found = blocking(move || {
                    let origin = SourceRoot::open(&root, is_context).map_err(BuildError::Copy)?;
                    let selected = origin.select(&source)?.into_iter().next();
                    let selected = selected.ok_or(BuildError::NoFiles { keyword: "RUN" })?;
                    let index = origin.host_path(&selected).map_err(BuildError::Copy)?;
                    Ok::<_, BuildError>((index, origin, selected))
                });
                let (index, origin, selected) = found.await?;
                self.content.push_str(&selected.digest);
                // A stage or image needs no copy: its overlay is discarded after the command.
                (bind(&index), (is_context && !mount.is_read_only).then_some((origin, selected)))
            }
        };
        self.mounts.push((Mount { kind, target, is_read_only: mount.is_read_only }, original));
        Ok(())
    }

    /// Makes the private copies, which a cached step does not need, and returns the mounts.
    pub(crate) async fn finish(self, state: &BuildState) -> Result<Vec<Mount>, BuildError> {
        let mut mounts = Vec::new();
        for (mut mount, original) in self.mounts {
            if let Some((origin, selected)) = original {
                let directory = state.bench.directory()?;
                let copy = blocking(move || private_copy(&origin, &selected, &directory));
                mount.kind = bind(&copy.await.map_err(BuildError::Copy)?);
            }
            mounts.push(mount);
        }
        Ok(mounts)
    }
}

/// Paths that the runtime has to create in a root file system to mount something there.
pub(crate) struct MountPoints {
    rootfs: PathBuf,
    paths: BTreeSet<String>,
}

impl MountPoints {
    /// Records the targets and parent directories that do not exist yet. Blocks.
    pub(crate) fn missing(rootfs: PathBuf, targets: &[String]) -> io::Result<Self> {
        let root = SourceRoot::open(&rootfs, false)?;
        let is_missing = |path: &&str| matches!(root.file(path, OFlags::PATH), Err(Errno::NOENT));
        let paths = targets.iter().flat_map(|target| Path::new(target).ancestors());
        let paths = paths.filter_map(Path::to_str).filter(is_missing).map(str::to_owned).collect();
        Ok(Self { rootfs, paths })
    }

    /// Removes the recorded paths that are still empty, children first. Blocks.
    pub(crate) fn remove(self) -> io::Result<()> {
        let root = SourceRoot::open(&self.rootfs, false)?;
        for (parent, name) in self.paths.iter().rev().filter_map(|path| path.rsplit_once('/')) {
            let Ok(parent) = root.file(parent, OFlags::PATH | OFlags::DIRECTORY) else { continue };
            let Ok(stat) = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
            let flags = match kind(&stat) {
                FileType::Directory => AtFlags::REMOVEDIR,
                FileType::RegularFile if stat.st_size == 0 => AtFlags::empty(),
                _ => continue,
            };
            match unlinkat(&parent, name, flags) {
                Err(Errno::NOTEMPTY) => {}
                result => result?,
            }
        }
        Ok(())
    }
}

pub(crate) fn bind(source: &Path) -> Mounted {
    Mounted::Bind { source: source.to_string_lossy().into_owned(), propagation: Default::default() }
}

/// The directory of a cache mount. Each combination of ID, owner and mode has its own.
fn cache(state: &BuildState, mount: &RunMount) -> Result<PathBuf, BuildError> {
    let id = if mount.id.is_empty() { &mount.target } else { &mount.id };
    let open = |name: &str| state.bench.cache_directory(&digest_of(name.as_bytes()).hex());
    if !mount.has_permissions() {
        return Ok(open(id)?);
    }
    let (uid, gid, mode) = (mount.uid, mount.gid, mount.mode.unwrap_or(0o755));
    let directory = open(&format!("{id}\n{uid}:{gid}:{mode:o}"))?;
    chown(&directory, Some(uid), Some(gid))
        .and_then(|()| fs::set_permissions(&directory, Permissions::from_mode(mode)))
        .map_err(BuildError::Copy)?;
    Ok(directory)
}

/// Copies files into an empty directory and returns the path of the copy. Blocks.
fn private_copy(
    origin: &SourceRoot,
    selected: &Selection,
    directory: &Path,
) -> io::Result<PathBuf> {
    let directory = directory.canonicalize()?;
    Copier::open(&directory)?.copy(origin, selected, "/copy")?;
    let copy = directory.join("copy");
    fs::set_permissions(&copy, fs::metadata(origin.host_path(selected)?)?.permissions())?;
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_and_empty_mount_points_are_removed() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let at = |path: &str| root.path().join(path);
        fs::create_dir(at("old"))?;
        let targets = ["/old", "/new/deep", "/used/cache", "/file"].map(str::to_owned);
        let points = MountPoints::missing(root.path().to_owned(), &targets)?;
        fs::create_dir_all(at("new/deep"))?;
        fs::create_dir_all(at("used/cache"))?;
        fs::write(at("file"), "")?;
        fs::write(at("used/output"), "")?;
        points.remove()?;
        let exists = ["old", "used/output", "new", "used/cache", "file"].map(|it| at(it).exists());
        assert_eq!(exists, [true, true, false, false, false]);
        Ok(())
    }
}
