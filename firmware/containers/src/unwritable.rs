//! Finds the writable mounts whose permissions exclude a container's user.
//!
//! The result is stored in the bundle, because a volume may be unmounted once the container exits.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_cluster::ContainerId;
use oci_spec::runtime::{Capability, User};
use serde::{Deserialize, Serialize};

use crate::{ContainerRequest, Layout, runtime_spec::RuntimeSpec};

const FILE: &str = "unwritable.json";
/// How many entries at the top of a mount are examined.
const ENTRIES: usize = 64;

/// A path that a container's user could not write when the container was created.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Unwritable {
    /// The mount's target.
    pub target: PathBuf,
    /// The target or an entry in it.
    pub path: String,
    /// The container's user and group.
    pub user: (u32, u32),
    /// The path's user and group.
    pub owner: (u32, u32),
    /// The path's mode.
    pub mode: u32,
}

impl Unwritable {
    /// At most one path for each mount of a container.
    pub fn of(layout: &Layout, id: ContainerId) -> Vec<Self> {
        let bytes = fs::read(layout.bundle(id).join(FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }
}

pub(crate) fn record(
    layout: &Layout,
    request: &ContainerRequest,
    spec: &RuntimeSpec,
) -> io::Result<()> {
    let Some(process) = spec.process() else { return Ok(()) };
    let (user, mut found) = (process.user(), Vec::new());
    let mut capabilities = process.capabilities().iter().flat_map(|it| it.bounding());
    if user.uid() == 0 && capabilities.any(|it| it.contains(&Capability::DacOverride)) {
        return Ok(());
    }
    for bind in spec.binds().filter(|bind| !bind.is_read_only) {
        let target = PathBuf::from(&bind.target);
        if !request.spec.mounts.iter().any(|mount| Path::new(&mount.target) == target) {
            continue;
        }
        let entries = fs::read_dir(&bind.source).into_iter().flatten().take(ENTRIES).flatten();
        let entries = entries.map(|entry| (entry.path(), target.join(entry.file_name())));
        let entries = entries.filter(|(_, path)| {
            !path.ends_with("lost+found")
                && spec.0.mounts().iter().flatten().all(|it| it.destination() != path)
        });
        let mut paths = [(bind.source.clone(), target.clone())].into_iter().chain(entries);
        found.extend(paths.find_map(|(source, path)| {
            let metadata = source.symlink_metadata().ok()?;
            // An owner may have made a file read-only on purpose.
            let is_relevant =
                metadata.is_dir() || (metadata.is_file() && metadata.uid() != user.uid());
            (is_relevant && !can_write(user, &metadata) && !has_acl(&source)).then(|| Unwritable {
                target: target.clone(),
                path: path.to_string_lossy().escape_debug().to_string(),
                user: (user.uid(), user.gid()),
                owner: (metadata.uid(), metadata.gid()),
                mode: metadata.mode() & 0o7777,
            })
        }));
    }
    fs::write(layout.bundle(request.id).join(FILE), serde_json::to_vec(&found)?)
}

fn can_write(user: &User, metadata: &fs::Metadata) -> bool {
    let mut groups = user.additional_gids().iter().flatten().copied().chain([user.gid()]);
    let shift = match (metadata.uid() == user.uid(), groups.any(|it| it == metadata.gid())) {
        (true, _) => 6,
        (false, true) => 3,
        (false, false) => 0,
    };
    let needed = if metadata.is_dir() { 0o3 } else { 0o2 };
    (metadata.mode() >> shift) & needed == needed
}

fn has_acl(path: &Path) -> bool {
    rustix::fs::lgetxattr(path, "system.posix_acl_access", &mut [0_u8; 1024][..]).is_ok()
}
