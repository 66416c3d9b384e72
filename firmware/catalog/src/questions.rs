//! The inputs of a conversion: the administrator's choices and the cluster's state.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::text::numbered;

/// The choices that an entry offers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Questions {
    /// Passwords and keys.
    pub passwords: Vec<Password>,
    /// Other variables.
    pub settings: Vec<Setting>,
    /// Directories for media and documents.
    pub locations: Vec<Location>,
    /// Access beyond the stack.
    pub consents: Vec<Consent>,
}

/// One password or key, which may be used in several places.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Password {
    /// The key in [`Answers::values`].
    pub id: String,
    /// Where it is used, as `service.VARIABLE` or `service.command`.
    pub uses: Vec<String>,
    /// Whether the default is random. Otherwise it is the entry's value.
    pub is_generated: bool,
    /// Whether only programs use it.
    pub is_internal: bool,
}

/// A variable that the entry leaves unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Setting {
    /// The key in [`Answers::values`].
    pub id: String,
    /// Whether it must not be empty.
    pub is_required: bool,
    /// Whether it is a credential.
    pub is_secret: bool,
}

/// A directory outside the application's own data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    /// The entry's path, and the key in [`Answers::locations`].
    pub id: String,
    /// Where it is mounted, as `service:/target`.
    pub uses: Vec<String>,
    /// Its place in the shared folders if they have a location, and otherwise a managed directory.
    pub default: String,
    /// The managed directory that keeps its files apart from other applications.
    pub private: String,
    /// Its place in the shared folders, if it has one.
    pub shared: Option<SharedLocation>,
}

/// The place in the shared folders that corresponds to a path of an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedLocation {
    /// The bind source for the Compose file.
    pub alias: String,
    /// The shared folders that it needs.
    pub names: Vec<String>,
}

/// Access to a node or the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Consent {
    /// Such as `privileged` or `device:/dev/dri`.
    pub id: String,
    /// Its kind.
    pub kind: ConsentKind,
    /// The services that get it.
    pub services: Vec<String>,
    /// A description of the access that it grants.
    pub description: String,
    /// Whether the application is installed without it unless it is granted.
    pub is_optional: bool,
}

/// The kinds of [`Consent`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConsentKind {
    /// A privileged container, or one without a seccomp filter.
    #[default]
    Privileged,
    /// The API socket, or a directory that contains it.
    ApiSocket,
    /// An additional capability.
    Capability,
    /// The node's network, PID or IPC namespace.
    HostNamespace,
    /// A path of the node's operating system.
    SystemMount,
    /// A device.
    Device,
}

impl ConsentKind {
    /// The word in [`Answers::consents`] that grants every consent of this kind.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::ApiSocket => "api-socket",
            Self::Capability => "capability",
            Self::HostNamespace => "host-namespace",
            Self::SystemMount => "system-mount",
            Self::Device => "device",
        }
    }
}

/// The administrator's choices. A missing or empty answer selects the default.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// Passwords and settings.
    pub values: BTreeMap<String, String>,
    /// Absolute paths, or managed directories such as `./media`.
    pub locations: BTreeMap<String, String>,
    /// The IDs or kinds of the granted consents.
    pub consents: BTreeSet<String>,
    /// The host name of a new route.
    pub host: Option<String>,
    /// Whether an update may orphan data or change a database's major version.
    pub accepts_data_risk: bool,
}

/// The values are secret.
impl fmt::Debug for Answers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Answers").finish_non_exhaustive()
    }
}

/// The state of the cluster.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The names of stacks, including removed ones whose volumes remain.
    pub stacks: BTreeSet<String>,
    /// The ports in use, with any protocol.
    pub ports: BTreeSet<u16>,
    /// The host names of the nodes whose standalone containers may use further ports.
    pub unanswered: Vec<String>,
    /// The host names of routes and nodes.
    pub hosts: BTreeSet<String>,
    /// For each node, those of the entry's devices that it has.
    pub devices: Vec<BTreeSet<String>>,
    /// The cluster's time zone; empty if none is set.
    pub time_zone: String,
    /// The HTTP port of ingress; 0 for the default.
    pub http_port: u16,
    /// The memory of the largest node; 0 if it is unknown.
    pub memory_bytes: u64,
    /// The names of the shared folders that have a location.
    pub shared_folders: BTreeSet<String>,
    /// Fresh random bytes, from which passwords derive.
    pub seed: [u8; 32],
}

/// The seed is secret.
impl fmt::Debug for Facts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Facts").finish_non_exhaustive()
    }
}

impl Facts {
    /// The wanted name, with a number if it is in use.
    pub fn free_stack_name(&self, wanted: &str) -> String {
        numbered(wanted, '-', |name| self.stacks.contains(name))
    }
}
