//! A container's default and requested mounts.

use std::{
    collections::BTreeSet,
    path::{Component, Path, PathBuf},
};

use bramble_cluster::{ContainerId, ContainerSpec, Mount, MountKind, Propagation, SUBPATH_LABEL};
use oci_spec::runtime::Mount as OciMount;

use super::SpecError;
use crate::{
    ContainerRequest, Layout, Namespace, cgroups, disk_paths,
    host_paths::{self, HostPath},
    volumes::{self, ANONYMOUS_LABEL, NewVolume},
};

/// The default size of `/dev/shm`.
const SHARED_MEMORY: u64 = 64 << 20;

/// systemd's named v1 hierarchy.
const SYSTEMD: &str = "/sys/fs/cgroup/systemd";

/// The mounts of a container.
pub(super) struct Mounts {
    pub(super) entries: Vec<OciMount>,
    pub(super) volumes: Vec<NewVolume>,
    /// Host directories to create.
    pub(super) directories: Vec<PathBuf>,
}

pub(super) fn write(layout: &Layout, request: &ContainerRequest) -> Result<Mounts, SpecError> {
    let entries = defaults(&request.spec, request.privileges.is_privileged);
    let mut mounts = Mounts { entries, volumes: Vec::new(), directories: Vec::new() };
    if request.privileges.is_privileged {
        mounts.make_system_writable();
    }
    if request.sharing.ipc == Namespace::Host {
        mounts.share("/dev/shm");
        mounts.share("/dev/mqueue");
    }
    let mut system = std::mem::take(&mut mounts.entries);
    system.extend(v1_limits(layout, request));
    let mut targets = BTreeSet::new();
    for (index, mount) in request.spec.mounts.iter().enumerate() {
        let field = format!("mounts[{index}]");
        let target = target(&field, &mount.target, &mut targets)?;
        // A requested mount replaces the default one at the same target.
        system.retain(|entry| *entry.destination() != target);
        mounts.add(layout, request.id, &field, mount, target)?;
    }
    for (index, file) in request.files.iter().enumerate() {
        let field = format!("files[{index}]");
        let target = target(&field, &file.target, &mut targets)?;
        let source = layout.files(request.id).join(index.to_string());
        // No `noexec`, because a config may be the entrypoint script.
        let options = ["rbind", "nosuid", "nodev", "ro"];
        mounts.entries.push(entry(&target, "bind", &source, &options));
    }
    for (name, path) in [
        ("hosts", "/etc/hosts"),
        ("hostname", "/etc/hostname"),
        ("resolv.conf", "/etc/resolv.conf"),
    ] {
        if !targets.contains(Path::new(path)) {
            let source = layout.bundle(request.id).join(name);
            mounts.entries.push(entry(path, "bind", &source, &["rbind"]));
        }
    }
    // A mount hides earlier mounts below its target, so parents go first. System mounts stay in
    // front: a bind of the host's `/dev` is meant to cover the default `/dev/pts` and `/dev/shm`.
    mounts.entries.sort_by_key(|entry| entry.destination().components().count());
    mounts.entries.splice(..0, system);
    Ok(mounts)
}

impl Mounts {
    /// Resolves a bind mount source, and records it if it must be created.
    fn host_path(
        &mut self,
        layout: &Layout,
        field: &str,
        source: &str,
    ) -> Result<PathBuf, SpecError> {
        if !source.starts_with('/') {
            return Err(SpecError::new(field, format!("`{source}` is not an absolute path")));
        }
        match host_paths::find(layout, Path::new(source)) {
            HostPath::Existing(path) => Ok(path),
            HostPath::Unavailable(outage) => Err(SpecError::new(field, outage)),
            HostPath::ToCreate(path) | HostPath::Remote(path) => {
                self.directories.push(path.clone());
                Ok(path)
            }
            // Docker's message.
            HostPath::Missing => Err(SpecError::new(
                field,
                format!(
                    "invalid mount config for type \"bind\": bind source path does not exist: \
                     {source}"
                ),
            )),
        }
    }

    /// Makes the kernel's file systems writable.
    fn make_system_writable(&mut self) {
        for entry in &mut self.entries {
            if let Some(options) = entry.options_mut() {
                options.retain(|option| option != "ro");
            }
        }
    }

    /// Replaces a default mount with the host's directory.
    fn share(&mut self, path: &str) {
        self.entries.retain(|entry| entry.destination() != Path::new(path));
        if Path::new(path).is_dir() {
            self.entries.push(entry(path, "bind", Path::new(path), &["rbind"]));
        }
    }

    fn add(
        &mut self,
        layout: &Layout,
        id: ContainerId,
        field: &str,
        mount: &Mount,
        target: PathBuf,
    ) -> Result<(), SpecError> {
        let access = if mount.is_read_only { "ro" } else { "rw" };
        match &mount.kind {
            MountKind::Bind { source, propagation } => {
                let source = self.host_path(layout, &format!("{field}.source"), source)?;
                let options = match propagation {
                    // Without an option, a bind is a slave; see `oci::propagation`.
                    Propagation::Private => vec!["rbind", access],
                    Propagation::Slave => vec!["rbind", "rslave", access],
                    Propagation::Shared => vec!["rbind", "rshared", access],
                };
                self.entries.push(entry(&target, "bind", &source, &options));
                let Some(directory) = mount.bound_path() else { return Ok(()) };
                for rest in disk_paths::below(layout, &directory) {
                    let path = format!("{directory}/{}", rest.display());
                    let disk = self.host_path(layout, &format!("{field}.source"), &path)?;
                    self.directories.push(source.join(&rest));
                    self.entries.push(entry(target.join(rest), "bind", &disk, &options));
                }
            }
            MountKind::Volume { name, labels, no_copy, options: device } => {
                if !name.is_empty() && !volumes::is_valid_name(name) {
                    let reason = format!("invalid volume name `{name}`");
                    return Err(SpecError::new(format!("{field}.name"), reason));
                }
                let is_anonymous = name.is_empty();
                let name = match is_anonymous {
                    true => volumes::anonymous_name(id, self.volumes.len()),
                    false => name.clone(),
                };
                let mut source = volumes::data(&layout.volumes(), &name);
                // `volumes::ensure` validates the subpath before the bundle is written.
                source.extend(labels.get(SUBPATH_LABEL));
                let options = ["rbind", "nodev", access];
                self.entries.push(entry(&target, "bind", &source, &options));
                let (mut labels, populate_from) = (labels.clone(), (!no_copy).then_some(target));
                if is_anonymous {
                    labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
                }
                let options = device.clone();
                self.volumes.push(NewVolume { name, labels, options, populate_from });
            }
            MountKind::Tmpfs { size_bytes, mode, options: extra } => {
                let mode = if *mode == 0 { 0o1777 } else { *mode };
                if mode > 0o7777 {
                    let reason = format!("{mode:o} (octal) is not a valid mode");
                    return Err(SpecError::new(format!("{field}.mode"), reason));
                }
                let mut options = vec!["nosuid".to_owned(), "nodev".into(), "noexec".into()];
                options.extend([access.to_owned(), format!("mode={mode:o}")]);
                if *size_bytes != 0 {
                    options.push(format!("size={size_bytes}"));
                }
                // Later options win, so `exec` overrides the default.
                let options: Vec<&str> = options.iter().chain(extra).map(String::as_str).collect();
                self.entries.push(entry(&target, "tmpfs", Path::new("tmpfs"), &options));
            }
        }
        Ok(())
    }
}

/// The default mounts.
fn defaults(spec: &ContainerSpec, is_privileged: bool) -> Vec<OciMount> {
    let shared = spec.shared_memory_bytes;
    let shared = format!("size={}", if shared == 0 { SHARED_MEMORY } else { shared });
    let safe = ["nosuid", "noexec", "nodev"];
    let shared = [&safe[..], &["mode=1777", &shared]].concat();
    let with = |more: &[&'static str]| [&safe[..], more].concat();
    let mut all = vec![
        entry("/proc", "proc", Path::new("proc"), &safe),
        entry(
            "/dev",
            "tmpfs",
            Path::new("tmpfs"),
            &["nosuid", "strictatime", "mode=755", "size=65536k"],
        ),
        entry(
            "/dev/pts",
            "devpts",
            Path::new("devpts"),
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
        entry("/dev/mqueue", "mqueue", Path::new("mqueue"), &safe),
        entry("/dev/shm", "tmpfs", Path::new("shm"), &shared),
        entry("/sys", "sysfs", Path::new("sysfs"), &with(&["ro"])),
    ];
    // On v1, cgroups are normally not mounted: nine mounts would cost more than the rest of the
    // setup. Nested runtimes such as BuildKit need them.
    if cgroups::is_unified() || is_privileged {
        all.push(entry("/sys/fs/cgroup", "cgroup", Path::new("cgroup"), &with(&["ro"])));
    }
    // Hide the host's systemd hierarchy. A container has no cgroup of its own in it, and would
    // create cgroups next to those of the host's services.
    if is_privileged && Path::new(SYSTEMD).is_dir() {
        all.push(entry(SYSTEMD, "tmpfs", Path::new("tmpfs"), &with(&["mode=755"])));
    }
    all
}

/// Read-only views of a limited container's v1 cgroups, from which language runtimes size their heaps
/// and thread pools. libcontainer's own v1 mounts are writable.
fn v1_limits(layout: &Layout, request: &ContainerRequest) -> Vec<OciMount> {
    let (root, limits) = (Path::new("/sys/fs/cgroup"), &request.resources);
    let is_limited = limits.limit_memory_bytes != 0 || limits.limit_nano_cpus != 0;
    let is_replaced = request
        .spec
        .mounts
        .iter()
        .any(|it| root.starts_with(&it.target) || Path::new(&it.target).starts_with(root));
    if !is_limited || is_replaced || request.privileges.is_privileged || cgroups::is_unified() {
        return Vec::new();
    }
    let cgroup = layout.container_cgroup(request.id);
    let cgroup = cgroup.strip_prefix("/").unwrap_or(&cgroup);
    let options = ["nosuid", "noexec", "nodev", "mode=755", "size=4k"];
    let mut mounts = vec![entry(root, "tmpfs", Path::new("tmpfs"), &options)];
    for hierarchy in ["cpu", "cpuacct", "cpuset", "memory", "pids"].map(|name| root.join(name)) {
        if hierarchy.join("cgroup.procs").exists() {
            // Without the type `bind`, it does not count among the container's data.
            mounts.push(entry(&hierarchy, "none", &hierarchy.join(cgroup), &["rbind", "ro"]));
        }
    }
    mounts
}

fn entry(target: impl AsRef<Path>, kind: &str, source: &Path, options: &[&str]) -> OciMount {
    let mut mount = OciMount::default();
    mount.set_destination(target.as_ref().to_owned()).set_source(Some(source.to_owned()));
    mount.set_typ(Some(kind.to_owned()));
    mount.set_options(Some(options.iter().map(ToString::to_string).collect()));
    mount
}

/// Validates a mount target and adds it to `used`.
fn target(field: &str, text: &str, used: &mut BTreeSet<PathBuf>) -> Result<PathBuf, SpecError> {
    let path = Path::new(text);
    let is_plain =
        |component: Component<'_>| matches!(component, Component::RootDir | Component::Normal(_));
    let clean: PathBuf = path.components().collect();
    if !path.is_absolute() || clean == Path::new("/") || !clean.components().all(is_plain) {
        let reason = format!("`{text}` is not an absolute path below /");
        return Err(SpecError::new(format!("{field}.target"), reason));
    }
    if !used.insert(clean.clone()) {
        return Err(SpecError::new(
            format!("{field}.target"),
            format!("`{text}` is mounted twice"),
        ));
    }
    Ok(clean)
}
