//! Volumes: subdirectories of the data directory that outlive their containers.
//!
//! Containers mount `volumes/<name>/data`, and `volumes/<name>/volume.json` holds the metadata. A
//! volume is created atomically, by renaming. Populating, mounting and removing one require a lock
//! on its directory.

mod copy;
pub(crate) mod delivery;
mod device;
pub(crate) mod disk;
mod identity;
pub(crate) mod initial_mode;
mod metadata;
pub(crate) mod relocation;
pub(crate) mod replacement;
pub(crate) mod replicated;
mod subpath;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use bramble_cluster::{
    CONTENT_LABEL, ContainerId, Labels, RESTORED_FROM_LABEL, SUBPATH_LABEL, has_shared_options,
};
use rustix::fs::OFlags;

use crate::{
    Layout,
    deletion::{Reason, delete_tree, unlink},
    in_root,
    layout::DISKLESS,
};
pub use delivery::DeliveryStatus;
use device::{Device, is_mounted};
pub use device::{MountError, OptionError, mount_source};
pub use identity::VolumeIdentity;
pub use metadata::BackupRecord;
pub(crate) use metadata::VolumeMetadata;
use replicated::{Backing, state_directory};
pub use subpath::prepare_subpath;

/// Docker's label for anonymous volumes.
pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
/// The maximum length of a volume name, in bytes.
const MAX_NAME_BYTES: usize = 255;
/// The prefix of volumes being created or removed. No valid name starts with it.
const TEMPORARY_PREFIX: char = '.';
/// The staging directory of a restore inside a replicated volume. The previous release used it for
/// all volumes.
const REPLACEMENT: &str = "replacement";
/// The marker file that exists while a volume is populated from an image.
const POPULATING_MARKER: &str = "filling";

/// A volume that must exist before the container starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewVolume {
    /// The volume's name.
    pub(crate) name: String,
    /// The labels to set if the volume is created.
    pub(crate) labels: Labels,
    /// The mount options of Docker's `local` driver; empty for a plain directory.
    pub(crate) options: Labels,
    /// The image path from which the volume is populated while empty.
    pub(crate) populate_from: Option<PathBuf>,
}

/// A volume cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// Files could not be written, or read from the image.
    #[error("cannot create volume {name} at {path}")]
    File {
        /// The volume's name.
        name: String,
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The volume's files would be lost at power-off.
    #[error("cannot create volume {name}: this node has no usable data partition")]
    Diskless {
        /// The volume's name.
        name: String,
    },
    /// The volume has migrated to another node.
    #[error("volume {name} has just moved to another node")]
    Gone {
        /// The volume's name.
        name: String,
    },
    /// The volume is replicated, and this node is not its primary.
    #[error("replicated volume {name} is not mounted on this node: see `bramble volume ls`")]
    Unmounted {
        /// The volume's name.
        name: String,
    },
    /// The volume's files have been copied into or out of an image, and later writes would be lost.
    #[error("volume {name} is being converted; if this node has left its cluster, remove {marker}")]
    Converting {
        /// The volume's name.
        name: String,
        /// The conversion's marker file.
        marker: PathBuf,
    },
    /// The volume is replicated, so one node cannot remove it.
    #[error("volume {name} is replicated, and only its cluster can remove it")]
    Replicated {
        /// The volume's name.
        name: String,
    },
    /// The volume exists with driver options that cannot be replaced.
    #[error("volume {name} exists with different driver options: use a new name or remove it")]
    Options {
        /// The volume's name.
        name: String,
    },
    /// The mount failed.
    #[error("cannot mount volume {name}")]
    Mount {
        /// The volume's name.
        name: String,
        /// The cause.
        #[source]
        source: MountError,
    },
}

/// Whether a volume name is valid by Docker's rule, `[a-zA-Z0-9][a-zA-Z0-9_.-]*`.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    name.len() <= MAX_NAME_BYTES
        && name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}

/// The name of an anonymous volume: 64 hexadecimal digits, as in Docker, derived from the
/// container's ID.
pub fn anonymous_name(id: ContainerId, number: usize) -> String {
    format!("{}{number:032x}", anonymous_prefix(id))
}

fn anonymous_prefix(id: ContainerId) -> String {
    format!("{:032x}", id.bits())
}

/// A volume's data directory.
pub(crate) fn data(volumes: &Path, name: &str) -> PathBuf {
    volumes.join(name).join("data")
}

/// Validates driver options.
pub(crate) fn check(options: &Labels) -> Result<(), OptionError> {
    Device::of(options).map(drop)
}

/// Creates and mounts a volume as needed, and populates it from the image if it is empty.
pub(crate) fn ensure(
    layout: &Layout,
    id: ContainerId,
    rootfs: &Path,
    volume: &NewVolume,
) -> Result<(), VolumeError> {
    let (volumes, name) = (layout.volumes(), &volume.name);
    let _guard = create_and_lock(&volumes, volume)?;
    apply_options(&volumes, volume)?;
    mount(layout, id, name)?;
    // The volume no longer counts as an unused migrated copy.
    let volume_dir = volumes.join(name);
    drop(unlink(&volume_dir.join(relocation::ARRIVED), Reason::Scratch));
    let files = data(&volumes, name);
    let mode = volume.labels.get(initial_mode::DIRECTORY_MODE_LABEL);
    if let Some(mode) = mode.and_then(|it| initial_mode::parse_directory_mode(it)) {
        let subpath = volume.labels.get(SUBPATH_LABEL).map_or("", String::as_str);
        initial_mode::apply(&files, subpath, mode).map_err(fail(name, &files))?;
    }
    let prepared = match volume.labels.get(SUBPATH_LABEL) {
        Some(subpath) => prepare_subpath(&files, subpath).map(drop),
        None => populate(rootfs, volume, &volume_dir, &files),
    };
    prepared.map_err(fail(name, &files))
}

/// Merges the files of a content image into a container's volume, if they are available.
pub(crate) fn deliver(
    layout: &Layout,
    id: ContainerId,
    volume: &NewVolume,
    image: &str,
    content: Option<&Path>,
) -> Result<DeliveryStatus, VolumeError> {
    let (volumes, name) = (layout.volumes(), &volume.name);
    let _guard = create_and_lock(&volumes, volume)?;
    mount(layout, id, name)?;
    let (volume_dir, files) = (state_directory(&volumes.join(name)), data(&volumes, name));
    if let Some(content) = content {
        delivery::deliver(&volume_dir, &files, image, content).map_err(fail(name, &files))?;
    }
    delivery::status(&volume_dir, &files, image).map_err(fail(name, &files))
}

/// Gives an existing volume the options of a mount. That is safe only for an unmounted volume that
/// keeps no data on this node. A mount without options takes the volume as it is.
fn apply_options(volumes: &Path, volume: &NewVolume) -> Result<(), VolumeError> {
    let NewVolume { name, options, .. } = volume;
    let volume_dir = volumes.join(name);
    let metadata = VolumeMetadata::read(&volume_dir);
    // A volume on a lost node's disk is restored as a plain one, which its services must accept.
    let is_restored = metadata.options.is_empty()
        && metadata.labels.contains_key(RESTORED_FROM_LABEL)
        && !has_shared_options(options);
    if options.is_empty() || *options == metadata.options || is_restored {
        return Ok(());
    }
    let is_in_use = is_mounted(&data(volumes, name)).map_err(fail(name, &volume_dir))?;
    if is_in_use || !has_shared_options(options) || !has_shared_options(&metadata.options) {
        return Err(VolumeError::Options { name: name.clone() });
    }
    VolumeMetadata { options: options.clone(), ..metadata }
        .write(&volume_dir)
        .map_err(fail(name, &volume_dir))
}

/// Creates a missing volume and populates it from the image, before any container uses it.
pub(crate) fn create_populated(
    volumes: &Path,
    rootfs: &Path,
    volume: &NewVolume,
) -> Result<(), VolumeError> {
    let _guard = create_and_lock(volumes, volume)?;
    let (volume_dir, files) = (volumes.join(&volume.name), data(volumes, &volume.name));
    populate(rootfs, volume, &volume_dir, &files).map_err(fail(&volume.name, &files))
}

/// Creates a volume if it is missing, and locks it.
fn create_and_lock(volumes: &Path, volume: &NewVolume) -> Result<File, VolumeError> {
    let (name, volume_dir) = (&volume.name, volumes.join(&volume.name));
    loop {
        create(volumes, name, &VolumeMetadata::new(volume.labels.clone(), volume.options.clone()))?;
        let guard = lock(&volume_dir).map_err(fail(name, &volume_dir))?;
        // The volume may have been removed while waiting for the lock.
        if volume_dir.exists() {
            return Ok(guard);
        }
    }
}

/// Mounts a volume with driver options for a container. The caller holds the lock.
fn mount(layout: &Layout, id: ContainerId, name: &str) -> Result<(), VolumeError> {
    let volume_dir = layout.volumes().join(name);
    let files = data(&layout.volumes(), name);
    replicated::check_usable(&volume_dir, name)?;
    let failed = |source| VolumeError::Mount { name: name.to_owned(), source };
    let options = VolumeMetadata::options(&volume_dir).map_err(fail(name, &volume_dir))?;
    let device = Device::of(&options).map_err(|it| failed(it.into()))?;
    let Some(device) = device else { return Ok(()) };
    let user = users(layout, name).join(id.to_string());
    fs::create_dir_all(users(layout, name)).map_err(fail(name, &user))?;
    fs::write(&user, "").map_err(fail(name, &user))?;
    if !is_mounted(&files).map_err(fail(name, &files))? {
        device.mount(layout, &volume_dir, &files).map_err(failed)?;
    }
    Ok(())
}

/// Mounts a volume outside any container, until [`release`].
pub(crate) fn mount_temporarily(
    layout: &Layout,
    user_id: ContainerId,
    name: &str,
) -> Result<(), VolumeError> {
    let volume_dir = layout.volumes().join(name);
    let _guard = lock(&volume_dir).map_err(fail(name, &volume_dir))?;
    mount(layout, user_id, name)
}

/// Creates an empty volume unless it exists. Returns whether it is new.
pub(crate) fn create(
    volumes: &Path,
    name: &str,
    metadata: &VolumeMetadata,
) -> Result<bool, VolumeError> {
    let volume_dir = volumes.join(name);
    if volume_dir.exists() {
        return Ok(false);
    }
    let is_persistent =
        metadata.options.is_empty() && !metadata.labels.contains_key(ANONYMOUS_LABEL);
    if is_persistent && volumes.with_file_name(DISKLESS).exists() {
        return Err(VolumeError::Diskless { name: name.to_owned() });
    }
    let staging = volumes.join(temporary_name(name));
    let files = staging.join("data");
    fs::create_dir_all(&files).map_err(fail(name, &files))?;
    let mut metadata = metadata.clone();
    // These describe the mount that caused the volume to be created.
    metadata.labels.retain(|key, _| key != CONTENT_LABEL && key != SUBPATH_LABEL);
    let created = metadata.write(&staging).and_then(|()| match fs::rename(&staging, &volume_dir) {
        // The volume was created concurrently.
        Err(_) if volume_dir.exists() => delete_tree(&staging, Reason::Scratch).map(|()| false),
        result => result.map(|()| true),
    });
    if created.is_err() {
        drop(delete_tree(&staging, Reason::Scratch));
    }
    created.map_err(fail(name, &volume_dir))
}

fn temporary_name(name: &str) -> String {
    let random = getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()));
    // A volume name may already have the maximum file name length.
    let prefix = &name[..name.len().min(MAX_NAME_BYTES / 2)];
    format!("{TEMPORARY_PREFIX}{prefix}-{random:x}")
}

fn fail(name: &str, path: &Path) -> impl FnOnce(io::Error) -> VolumeError {
    let (name, path) = (name.to_owned(), path.to_owned());
    move |source| VolumeError::File { name, path, source }
}

fn lock(volume_dir: &Path) -> io::Result<File> {
    let file = File::open(volume_dir)?;
    file.lock()?;
    Ok(file)
}

/// The directory that lists a mount's containers. It is on tmpfs, so a reboot clears it with the
/// mounts.
fn users(layout: &Layout, name: &str) -> PathBuf {
    layout.run_dir().join("mounted").join(name)
}

/// Populates an empty volume from the image. An interrupted copy starts over.
fn populate(rootfs: &Path, volume: &NewVolume, volume_dir: &Path, files: &Path) -> io::Result<()> {
    let Some(target) = &volume.populate_from else { return Ok(()) };
    // A mount may hold foreign data, so it is never cleared.
    let (is_local, marker) =
        (!is_mounted(files)?, state_directory(volume_dir).join(POPULATING_MARKER));
    if is_local && marker.exists() {
        clear(files)?;
    } else if fs::read_dir(files)?.next().is_some() {
        return Ok(());
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let source = match in_root::open_at(rootfs, target, flags) {
        Ok(source) => source,
        // The path is missing from the image or is not a directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(()),
        Err(error) => return Err(error),
    };
    if is_local {
        fs::write(&marker, "")?;
    }
    copy::tree(&source, &in_root::directory(files)?)?;
    if Backing::of(volume_dir) == Backing::Mounted {
        // After a failover, files that were not flushed would be empty.
        rustix::fs::syncfs(File::open(files)?)?;
    }
    if is_local { unlink(&marker, Reason::Scratch) } else { Ok(()) }
}

fn clear(files: &Path) -> io::Result<()> {
    for entry in fs::read_dir(files)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => delete_tree(&entry.path(), Reason::Scratch)?,
            false => unlink(&entry.path(), Reason::Scratch)?,
        }
    }
    Ok(())
}

/// Unmounts the volumes that no container needs any more, now that this one has exited.
pub(crate) fn release(layout: &Layout, id: ContainerId) -> Result<(), VolumeError> {
    let entries = fs::read_dir(layout.run_dir().join("mounted")).into_iter().flatten().flatten();
    for name in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
        let users = users(layout, &name);
        if unlink(&users.join(id.to_string()), Reason::Scratch).is_err() {
            continue;
        }
        let volume_dir = layout.volumes().join(&name);
        let _guard = lock(&volume_dir).map_err(fail(&name, &volume_dir))?;
        // The directory is empty if this container was the last user.
        if fs::remove_dir(&users).is_ok() {
            let unmounted = device::unmount(&data(&layout.volumes(), &name));
            unmounted.map_err(|source| VolumeError::Mount { name: name.clone(), source })?;
        }
    }
    Ok(())
}

/// Removes a volume and its files, but not the source of a mount. Returns whether it existed.
pub(crate) fn remove(layout: &Layout, name: &str) -> Result<bool, VolumeError> {
    let volumes = layout.volumes();
    let volume_dir = volumes.join(name);
    let _guard = match lock(&volume_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        locked => locked.map_err(fail(name, &volume_dir))?,
    };
    if Backing::of(&volume_dir) != Backing::Plain {
        return Err(VolumeError::Replicated { name: name.to_owned() });
    }
    let files = data(&volumes, name);
    if is_mounted(&files).map_err(fail(name, &files))? {
        let unmounted = device::unmount(&files);
        unmounted.map_err(|source| VolumeError::Mount { name: name.to_owned(), source })?;
    }
    drop(delete_tree(&users(layout, name), Reason::Scratch));
    // The rename makes the removal atomic.
    let staging = volumes.join(temporary_name(name));
    fs::rename(&volume_dir, &staging).map_err(fail(name, &volume_dir))?;
    delete_tree(&staging, Reason::Removed).map_err(fail(name, &staging))?;
    Ok(true)
}

/// Removes a container's anonymous volumes.
pub(crate) fn remove_anonymous(layout: &Layout, id: ContainerId) -> Result<(), VolumeError> {
    let prefix = anonymous_prefix(id);
    for name in names(&layout.volumes()).iter().filter(|name| name.starts_with(&prefix)) {
        remove(layout, name)?;
    }
    Ok(())
}

/// Removes the leftovers of interrupted operations.
pub(crate) fn clean(volumes: &Path) {
    let entries = fs::read_dir(volumes).into_iter().flatten().flatten();
    for entry in entries.filter(|it| it.file_name().as_encoded_bytes().starts_with(b".")) {
        drop(delete_tree(&entry.path(), Reason::Staged));
    }
    for name in names(volumes) {
        let volume_dir = volumes.join(name);
        drop(delete_tree(&volume_dir.join(REPLACEMENT), Reason::Staged));
        // Reports a corrupt record at startup. Otherwise only a deployment reads it.
        delivery::Record::read(&volume_dir);
    }
}

/// The names of all volumes.
pub(crate) fn names(volumes: &Path) -> Vec<String> {
    let entries = fs::read_dir(volumes).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| is_valid_name(name)).collect()
}

#[cfg(test)]
mod tests;
