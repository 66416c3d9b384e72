//! Finds, checks and mounts one disk or share.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_cluster::{DiskSpec, chain};
use bramble_containers::{FileSystem, Layout, MountError, mount_source};
use bramble_host::{
    SystemPaths,
    block::{self, BlockDevice, CheckError, Repair},
};
use rustix::mount::{UnmountFlags, unmount};

use super::{DiskError, failed};

/// The mounts of a process. Reading them touches neither a disk nor a server.
#[derive(Debug, Default)]
pub(super) struct Mounts(pub(super) Vec<Mounted>);

#[derive(Debug)]
pub(super) struct Mounted {
    pub(super) point: PathBuf,
    /// `MAJOR:MINOR`.
    pub(super) device: String,
    pub(super) is_read_only: bool,
}

impl Mounts {
    /// `process` is a PID or `self`.
    pub(super) fn of(process: impl std::fmt::Display) -> Self {
        let text = fs::read(format!("/proc/{process}/mountinfo")).unwrap_or_default();
        let parse = |line: &str| {
            let [_, _, device, _, point, .., options] = Vec::from_iter(line.split(' '))[..] else {
                return None;
            };
            let is_read_only = options.split(',').any(|it| matches!(it, "ro" | "emergency_ro"));
            let point = point.replace("\\040", " ").into();
            Some(Mounted { point, device: device.to_owned(), is_read_only })
        };
        Self(String::from_utf8_lossy(&text).lines().filter_map(parse).collect())
    }

    pub(super) fn at(&self, point: &Path) -> Option<&Mounted> {
        self.0.iter().rfind(|mount| mount.point == point)
    }

    /// The mounts of disks and shares, including those that are no longer wanted.
    pub(super) fn managed(&self, layout: &Layout) -> impl Iterator<Item = &Mounted> {
        let parents = [false, true].map(|is_share| layout.disk_mounts(is_share));
        self.0
            .iter()
            .filter(move |it| parents.iter().any(|parent| it.point.parent() == Some(parent)))
    }

    /// The value of [`bramble_cluster::DISKS_LABEL`].
    pub(super) fn label(&self, layout: &Layout) -> Option<String> {
        let present = self.managed(layout).filter(|mount| !is_unplugged(&mount.device));
        let mut names = Vec::from_iter(present.filter_map(|it| it.point.file_name()?.to_str()));
        names.sort_unstable();
        (!names.is_empty()).then(|| names.join(","))
    }
}

/// The value of [`bramble_cluster::DISKS_LABEL`]. Mounts outlive the daemon, as containers do.
pub fn mounted_label(layout: &Layout) -> Option<String> {
    Mounts::of("self").label(layout)
}

/// Unmounts all disks and shares.
pub fn detach_all(layout: &Layout) {
    Mounts::of("self").managed(layout).for_each(|mount| detach(&mount.point));
}

/// Containers keep their own mounts until they stop.
pub(super) fn detach(point: &Path) {
    let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    if let Err(error) = unmount(point, flags) {
        tracing::warn!(%error, point = %point.display(), "failed to unmount a disk");
    }
    drop(fs::remove_dir(point));
}

/// Whether the block device with this number no longer exists.
pub(super) fn is_unplugged(number: &str) -> bool {
    !number.starts_with("0:") && !Path::new("/sys/dev/block").join(number).exists()
}

/// Linux cannot repair NTFS, so it is never written.
pub(super) fn is_writable(disk: &DiskSpec) -> bool {
    !disk.is_read_only && disk.file_system != "ntfs"
}

/// The one device with this file system.
pub(super) fn find(uuid: &str) -> Result<BlockDevice, DiskError> {
    let mut found = block::list(&SystemPaths::default());
    found.retain(|it| FileSystem::on(&it.path.to_string_lossy()).is_some_and(|on| on.uuid == uuid));
    match &found[..] {
        [] => Err(DiskError::Missing(format!("no disk has the UUID {uuid}: plug it in"))),
        [device] => Ok(device.clone()),
        [one, other, ..] => Err(DiskError::Failed(format!(
            "{} and {} have the same UUID: disconnect the clone",
            one.name, other.name
        ))),
    }
}

/// Mounts a disk or share at `point`.
pub(super) fn mount(
    name: &str,
    disk: &DiskSpec,
    point: &Path,
    pulse: &mut dyn FnMut(),
) -> Result<(), DiskError> {
    let access = if is_writable(disk) { "rw" } else { "ro" };
    let (mut source, mut quotas) = (disk.source.clone(), "");
    if !disk.is_share() {
        let device = find(&disk.source)?;
        // A file system that is mounted elsewhere must not be checked.
        if disk.file_system == "ext4" && is_writable(disk) && !device.is_busy() {
            match block::check(&SystemPaths::default(), &device.path, Repair::IfNeeded, pulse) {
                // Without e2fsck, the kernel decides.
                Ok(()) | Err(CheckError::Run { .. }) => {}
                Err(error) => return Err(unrepaired(name, &error)),
            }
        }
        quotas = if device.has_quotas() && is_writable(disk) { ",prjquota" } else { "" };
        source = device.path.display().to_string();
    }
    // File systems without owners must be accessible to every container's user.
    let (kinds, defaults): (&[&str], _) = match disk.file_system.as_str() {
        "ext4" => (&["ext4"], format!("errors=remount-ro{quotas}")),
        "ntfs" => (&["ntfs3", "ntfs"], "umask=022".to_owned()),
        "vfat" => (&["vfat"], "umask=0,utf8".to_owned()),
        "exfat" => (&["exfat"], "umask=0".to_owned()),
        "cifs" => (&["cifs"], "iocharset=utf8,noperm,file_mode=0666,dir_mode=0777".to_owned()),
        other => (&[other], String::new()),
    };
    let options = format!("{access},nodev,noatime,{defaults},{}", disk.options);
    let password = String::from_utf8_lossy(&disk.password);
    fs::create_dir_all(point).map_err(|error| failed(&error))?;
    let attempts =
        kinds.iter().map(|kind| mount_source((kind, &source), &options, &password, point));
    let mut result = Ok(());
    for attempt in attempts {
        result = attempt;
        if !matches!(result, Err(MountError::Kind { .. })) {
            break;
        }
    }
    result.map_err(|error| {
        drop(fs::remove_dir(point));
        DiskError::Failed(format!("{}{}", chain(&error), hint(disk, &error)))
    })
}

pub(super) fn unrepaired(name: &str, error: &CheckError) -> DiskError {
    DiskError::Failed(match error {
        CheckError::Uncorrected(_) | CheckError::NeedsBackup => format!(
            "its file system needs repairs that can lose files: run `bramble disk check {name} --repair`"
        ),
        CheckError::NoJournal(_) => format!("its file system was repaired, but {error}"),
        other => format!("its file system cannot be checked: {}", chain(other)),
    })
}

/// The kernel reports little more than a number.
fn hint(disk: &DiskSpec, error: &MountError) -> &'static str {
    let MountError::Refused { source, .. } = error else { return "" };
    match (disk.file_system.as_str(), source.kind()) {
        ("cifs", io::ErrorKind::PermissionDenied) => ": check the user name and password",
        ("nfs", io::ErrorKind::PermissionDenied) => ": allow this node's address on the server",
        ("cifs" | "nfs", io::ErrorKind::NotFound) => ": the server has no such share",
        ("cifs" | "nfs", io::ErrorKind::InvalidInput) => ": check the options",
        ("cifs" | "nfs", _) => ": check that the server is on and shares it",
        _ => "",
    }
}
