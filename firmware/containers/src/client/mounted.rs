//! The data that a container mounts, and whether it overlaps data that is being copied or replaced.

use std::path::Path;

use bramble_cluster::{ContainerId, MountKind};

use crate::{
    ContainerRequest, Layout, mount_table::MountTable, runtime_spec::RuntimeSpec, volume_store,
};

/// A volume or host path that a container mounts.
#[derive(Debug)]
pub(super) struct Mounted {
    /// A volume name or an absolute path.
    pub(super) source: String,
    is_writable: bool,
}

impl Mounted {
    pub(super) fn volume(name: impl Into<String>) -> Self {
        Self { source: name.into(), is_writable: true }
    }

    /// The named volumes that a new container will mount.
    pub(super) fn requested(request: &ContainerRequest) -> Vec<Self> {
        let names = request.spec.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume { name, .. } if !name.is_empty() => Some(Self::volume(name)),
            _ => None,
        });
        names.collect()
    }

    /// The mounts of a created container, with symbolic links resolved. Blocks.
    pub(super) fn of(layout: &Layout, id: ContainerId) -> Vec<Self> {
        let (spec, table) = (RuntimeSpec::load(layout, id), MountTable::read().unwrap_or_default());
        let paths = spec.iter().flat_map(RuntimeSpec::binds).map(|bind| Self {
            source: table.resolve(&bind.source).to_string_lossy().into_owned(),
            is_writable: !bind.is_read_only,
        });
        paths.chain(volume_store::mounted(layout, id).into_iter().map(Self::volume)).collect()
    }

    /// Whether this mount is inside `held`, a volume name or a directory, or is a writable parent
    /// of it. Mounts of the whole host, which monitoring agents use, do not count.
    pub(super) fn overlaps(&self, held: &Path) -> bool {
        let source = Path::new(&self.source);
        source.starts_with(held)
            || (self.is_writable && source != Path::new("/") && held.starts_with(source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_inside_and_writers_above_overlap() {
        for (source, is_writable, expected) in [
            ("/srv/media", false, true),
            ("/srv/media/films", false, true),
            ("/srv", true, true),
            ("/srv", false, false),
            ("/srv/media2", true, false),
            ("/", true, false),
            ("srv", true, false),
        ] {
            let mounted = Mounted { source: source.to_owned(), is_writable };
            assert_eq!(mounted.overlaps(Path::new("/srv/media")), expected, "{mounted:?}");
        }
    }
}
