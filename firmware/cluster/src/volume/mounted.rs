//! The persistent files behind a mount, and whether two mounts reach the same files.

use super::source::{expand, is_network_file_system, is_within, normalize_path};
use crate::{
    Labels, Mount, MountKind, SUBPATH_LABEL, Service, ServiceId, ServiceSpec, Slot, Task,
    shared_folder::SharedPath,
};

/// The service label that lets an old and a new task write to the same data.
pub const OVERLAP_LABEL: &str = "bramble.overlap";

/// A mount with persistent files. Unlike a [`crate::DataSource`], it can be a network share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedData<'a> {
    /// The volume's name or the normalized path.
    pub name: String,
    /// The mounted part of the volume; empty for all of it.
    pub subpath: &'a str,
    /// The directory, disk or share that its driver options name.
    pub device: Option<String>,
    /// Whether its driver options name a network file system.
    pub is_remote: bool,
    /// The mount.
    pub mount: &'a Mount,
}

impl<'a> MountedData<'a> {
    /// The files that a slot of a service finds behind a mount, if they are persistent.
    pub fn of(mount: &'a Mount, service: (ServiceId, &str), slot: Slot) -> Option<Self> {
        let subpath = mount.label(SUBPATH_LABEL).unwrap_or_default();
        let local = mount.data_source(service, slot).map(|source| source.name);
        let MountKind::Volume { name, options, .. } = &mount.kind else {
            let subpath = shared_subpath(mount).unwrap_or(subpath);
            return Some(Self { name: local?, subpath, device: None, is_remote: false, mount });
        };
        let is_remote = options.get("type").is_some_and(|kind| is_network_file_system(kind));
        let name = if is_remote && !name.is_empty() {
            let number = slot.number().to_string();
            expand(name, &[(".Service.Name", service.1), (".Task.Slot", &number)])
        } else {
            local?
        };
        Some(Self { name, subpath, device: device(options), is_remote, mount })
    }

    /// Whether both mounts reach some of the same files, given that they are on one node.
    pub fn overlaps(&self, other: &MountedData<'_>) -> bool {
        self.locations().any(|own| {
            other
                .locations()
                .any(|candidate| is_within(&own, &candidate) || is_within(&candidate, &own))
        })
    }

    fn locations(&self) -> impl Iterator<Item = String> {
        let roots = [&self.name].into_iter().chain(&self.device);
        roots.map(|root| format!("{root}{}", normalize_path(self.subpath).trim_end_matches('/')))
    }
}

/// The part of a shared folder that a bind mount shows.
fn shared_subpath(mount: &Mount) -> Option<&str> {
    let MountKind::Bind { source, .. } = &mount.kind else { return None };
    SharedPath::parse(source).map(|shared| shared.inside)
}

/// The server and path in driver options. The other options can hold a password.
fn device(options: &Labels) -> Option<String> {
    let mut flags = options.get("o").into_iter().flat_map(|flags| flags.split(','));
    let server = flags.find_map(|flag| flag.strip_prefix("addr=")).unwrap_or_default();
    Some(format!("{server}{}", normalize_path(options.get("device")?)))
}

impl Mount {
    /// Whether it is a named volume, a share, or a path that is not a system path.
    pub fn has_persistent_files(&self) -> bool {
        MountedData::of(self, (ServiceId::default(), ""), Slot::Replica(1)).is_some()
    }
}

impl ServiceSpec {
    /// Whether it has the label [`OVERLAP_LABEL`].
    pub fn allows_overlap(&self) -> bool {
        self.labels.get(OVERLAP_LABEL).is_some_and(|value| value == "true")
    }

    /// The persistent data that a slot of the service `id` mounts.
    pub fn mounted_data(&self, id: ServiceId, slot: Slot) -> impl Iterator<Item = MountedData<'_>> {
        let mounts = self.task.container.mounts.iter();
        mounts.filter_map(move |mount| MountedData::of(mount, (id, &self.name), slot))
    }

    /// The part of [`Self::mounted_data`] that is writable.
    pub fn written_data(&self, id: ServiceId, slot: Slot) -> impl Iterator<Item = MountedData<'_>> {
        self.mounted_data(id, slot).filter(|data| !data.mount.is_read_only)
    }
}

impl Service {
    /// Whether a slot can write to some of these files under the current specification.
    pub fn writes_to(&self, slot: Slot, data: &MountedData<'_>) -> bool {
        self.spec.written_data(self.id, slot).any(|own| own.overlaps(data))
    }
}

impl Task {
    /// The persistent data that it can write to.
    pub fn written_data(&self) -> impl Iterator<Item = MountedData<'_>> {
        let mounts = self.spec.container.mounts.iter().filter(|mount| !mount.is_read_only);
        mounts.filter_map(|mount| {
            MountedData::of(mount, (self.service, &self.service_name), self.slot)
        })
    }
}
