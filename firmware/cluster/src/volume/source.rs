//! Which mounts of a task hold node-local data, and the names that identify this data.

use crate::{
    Labels, Mount, MountKind, NodeId, ServiceId, Slot, TaskSpec, shared_folder::SharedPath,
};

/// File system types whose contents are the same on every node.
const NETWORK_FILE_SYSTEMS: &[&str] = &[
    "nfs",
    "nfs4",
    "cifs",
    "smb3",
    "ceph",
    "glusterfs",
    "lustre",
    "ocfs2",
    "gfs2",
    "fuse.ceph-fuse",
    "fuse.glusterfs",
    "fuse.juicefs",
    "fuse.mfs",
    "fuse.rclone",
    "fuse.s3fs",
    "fuse.seaweedfs",
    "fuse.sshfs",
];

/// Directories that belong to the operating system, with everything below them.
const SYSTEM_TREES: &[&str] = &[
    "/bin",
    "/boot",
    "/dev",
    "/etc/ssl/certs",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/usr/share/zoneinfo",
    "/usr/src",
    "/var/lib/docker/containers",
    "/var/log/journal",
    "/var/run",
];

/// Paths that belong to the operating system, although applications keep data below some of them.
const SYSTEM_PATHS: &[&str] = &[
    "/",
    "/etc",
    "/etc/TZ",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/timezone",
    "/tmp",
    "/tmp/.X11-unix",
    "/usr",
    "/var/lib/docker",
    "/var/lib/docker/volumes",
    "/var/log",
];

/// A mount that holds data, as one slot sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataSource<'a> {
    /// The volume's name or the normalized path. Only a path's node templates remain unexpanded.
    pub name: String,
    /// Whether the name differs from slot to slot.
    pub is_per_slot: bool,
    /// The mount.
    pub mount: &'a Mount,
}

/// Whether a file system type is a network file system.
pub fn is_network_file_system(kind: &str) -> bool {
    NETWORK_FILE_SYSTEMS.contains(&kind)
}

/// Whether a volume with these driver options keeps no data on its node.
pub fn has_shared_options(options: &Labels) -> bool {
    options.get("type").is_some_and(|kind| kind == "tmpfs" || is_network_file_system(kind))
}

/// Expands the node templates in the name of a bind mount.
pub fn path_on_node(name: &str, node: NodeId, hostname: &str) -> String {
    expand(name, &[(".Node.ID", &node.to_string()), (".Node.Hostname", hostname)])
}

impl DataSource<'_> {
    /// Whether `name` is the same data, or a directory above or below it.
    pub fn overlaps(&self, name: &str) -> bool {
        // The directory that contains the shared folders is tracked as one of them, but reaches all.
        let contains_it = || {
            SharedPath::parse(name).is_some_and(|shared| {
                self.mount.bound_path().is_some_and(|path| path == shared.root)
            })
        };
        is_within(&self.name, name) || is_within(name, &self.name) || contains_it()
    }
}

impl TaskSpec {
    /// Whether it mounts a local volume, or a writable path that is not a system path.
    pub fn writes_data(&self) -> bool {
        self.container.mounts.iter().any(|it| !it.is_read_only_bind() && it.data_name().is_some())
    }

    /// The absolute paths among an image's `VOLUME` declarations that have no mount.
    pub fn unmounted_paths<'a>(
        &self,
        declared: impl IntoIterator<Item = &'a String>,
    ) -> Vec<&'a str> {
        let mounts = &self.container.mounts;
        let is_mounted = |path: &str| {
            mounts.iter().any(|mount| normalize_path(&mount.target) == normalize_path(path))
        };
        let paths = declared.into_iter().map(|path| path.trim_end_matches('/'));
        paths.filter(|path| path.starts_with('/') && !is_mounted(path)).collect()
    }
}

impl Mount {
    /// Whether it binds a path inside an application's directory in `/usr/lib` or `/usr/src`.
    pub fn binds_installed_data(&self) -> bool {
        let MountKind::Bind { source, .. } = &self.kind else { return false };
        source.contains("usr") && is_installed_data(&normalize_path(source))
    }

    pub(crate) const fn is_read_only_bind(&self) -> bool {
        self.is_read_only && matches!(self.kind, MountKind::Bind { .. })
    }

    pub(crate) fn holds_data(&self) -> bool {
        self.data_name().is_some()
    }

    /// The volume name or path, with its templates, if the mount can hold node-local data.
    fn data_name(&self) -> Option<String> {
        match &self.kind {
            MountKind::Volume { name, options, .. } => {
                (!name.is_empty() && !has_shared_options(options)).then(|| name.clone())
            }
            MountKind::Bind { source, .. } => Some(normalize_path(source))
                .filter(|path| !is_system(path) || is_installed_data(path))
                .map(|path| {
                    SharedPath::parse(&path).map(|shared| shared.volume_name()).unwrap_or(path)
                }),
            MountKind::Tmpfs { .. } => None,
        }
    }

    /// The data that a slot finds here. A path that changes with every task holds none.
    pub(crate) fn data_source(
        &self,
        (id, service): (ServiceId, &str),
        slot: Slot,
    ) -> Option<DataSource<'_>> {
        let name = self.data_name()?;
        if !name.contains("{{") {
            return Some(DataSource { name, is_per_slot: false, mount: self });
        }
        let slot = match slot {
            Slot::Replica(number) => number.to_string(),
            Slot::Node(node) => node.to_string(),
        };
        let common = expand(&name, &[(".Service.ID", &id.to_string()), (".Service.Name", service)]);
        let name = expand(&common, &[(".Task.Slot", &slot)]);
        let is_stable = !path_on_node(&name, NodeId::default(), "").contains("{{");
        is_stable.then(|| DataSource { is_per_slot: name != common, name, mount: self })
    }
}

/// Replaces the given placeholders and keeps all others.
pub(crate) fn expand(text: &str, values: &[(&str, &str)]) -> String {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("{{")
        && let Some((key, after)) = after.split_once("}}")
    {
        match values.iter().find(|(known, _)| *known == key.trim()) {
            Some((_, value)) => expanded.extend([before, value]),
            None => expanded.extend([before, "{{", key.trim(), "}}"]),
        }
        rest = after;
    }
    expanded + rest
}

/// Makes a path absolute and resolves `.` and `..` lexically. `..` stops at the root.
pub fn normalize_path(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Whether `path` is `tree` or lies below it.
pub fn is_within(path: &str, tree: &str) -> bool {
    path.strip_prefix(tree).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(crate) fn is_system(path: &str) -> bool {
    let is_below = |tree: &&str| is_within(path, tree);
    // Desktop systems mount removable disks below /run/media.
    !is_below(&"/run/media") && (SYSTEM_PATHS.contains(&path) || SYSTEM_TREES.iter().any(is_below))
}

/// Some applications are installed in a system tree with their data, as in `/usr/lib/unifi/data`.
fn is_installed_data(path: &str) -> bool {
    let rest = path.strip_prefix("/usr/lib/").or_else(|| path.strip_prefix("/usr/src/"));
    rest.and_then(|rest| rest.split_once('/')).is_some_and(|(directory, _)| {
        // Kernel sources and libraries are in directories such as `aarch64-linux-gnu`.
        !matches!(directory, "firmware" | "kernels" | "modules")
            && directory.split('-').all(|word| word != "linux")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(source: &str) -> Option<String> {
        let kind = MountKind::Bind { source: source.to_owned(), propagation: Default::default() };
        let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
        mount.data_source((ServiceId::default(), "db"), Slot::Replica(2)).map(|it| it.name)
    }

    #[test]
    fn system_paths_hold_no_data() {
        for path in ["/", "/var/run/docker.sock", "/etc/localtime", "/dev/", "/srv/../sys/fs"] {
            assert_eq!(name(path), None, "{path}");
        }
        for path in ["/etc/pihole", "/devices", "/library", "/run/media/disk", "/var/log/app"] {
            assert_eq!(name(path).as_deref(), Some(path));
        }
    }

    #[test]
    fn every_spelling_of_a_path_has_one_name() {
        for path in ["/srv/db-2/", "//srv/./db-2", "/srv/{{.Service.Name}}-{{ .Task.Slot }}"] {
            assert_eq!(name(path).as_deref(), Some("/srv/db-2"), "{path}");
        }
        assert_eq!(name("/srv/{{.Task.ID}}"), None);
        let by_node = name("/srv/{{ .Node.Hostname }}").unwrap();
        assert_eq!(path_on_node(&by_node, NodeId::default(), "pi"), "/srv/pi");
    }
}
