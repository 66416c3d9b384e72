//! The classification of mounts. `apply` depends on it, so a new rule needs a command that enables it.

use super::{
    VolumeSurvey,
    source::{is_network_file_system, is_within},
};
use crate::{Mount, MountKind};

/// The kind of files behind a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountClass {
    /// A path of the operating system, which every node has.
    System,
    /// Files that end with the task, such as a tmpfs or an anonymous volume.
    Temporary,
    /// A volume whose driver options name a network file system.
    Remote,
    /// Any other named volume, or a writable bind mount.
    Data,
    /// A read-only bind mount that overlaps a path that a service writes to.
    View,
    /// Any other read-only bind mount.
    Input,
}

impl Mount {
    /// Its class without regard to other services, which is never [`MountClass::View`].
    pub fn class(&self) -> MountClass {
        match &self.kind {
            MountKind::Bind { .. } if !self.holds_data() => MountClass::System,
            MountKind::Bind { .. } if !self.is_read_only => MountClass::Data,
            MountKind::Bind { .. } if self.binds_installed_data() => MountClass::System,
            MountKind::Bind { .. } => MountClass::Input,
            MountKind::Volume { .. } if self.holds_data() => MountClass::Data,
            MountKind::Volume { name, options, .. }
                if !name.is_empty()
                    && options.get("type").is_some_and(|kind| is_network_file_system(kind)) =>
            {
                MountClass::Remote
            }
            MountKind::Volume { .. } | MountKind::Tmpfs { .. } => MountClass::Temporary,
        }
    }
}

impl VolumeSurvey {
    /// The class of a mount in this cluster. `name` is the volume name or path that it resolves to.
    pub fn class_of(&self, mount: &Mount, name: &str) -> MountClass {
        let overlaps = |written: &String| is_within(name, written) || is_within(written, name);
        if !self.has_installed_data && mount.binds_installed_data() {
            MountClass::System
        } else if mount.is_read_only_bind() && mount.holds_data() && self.names.iter().any(overlaps)
        {
            MountClass::View
        } else {
            mount.class()
        }
    }

    /// Whether slots are bound to the data behind a mount, which then decides where they run.
    pub fn tracks(&self, mount: &Mount, name: &str) -> bool {
        matches!(self.class_of(mount, name), MountClass::Data | MountClass::View)
            && !self.caches.contains(name)
    }
}
