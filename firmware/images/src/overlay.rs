//! Mounts layers with overlayfs.
//!
//! The layers are given one by one (`lowerdir+`), so their number is bounded by the kernel (500)
//! and not by the 4,096 bytes of mount(2)'s options. Kernels before 6.8 get those options, with
//! descriptors for paths to keep them short.

use std::{
    fs, io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{CWD, Mode, OFlags},
    io::Errno,
    mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, fsconfig_create,
        fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, move_mount,
    },
};

/// The kernel's limit on one fsconfig value.
const VALUE_BYTES: usize = 255;
/// Options for every mount. An image's attributes must not redirect lookups, and many mounts share
/// each layer.
const OPTIONS: [(&str, &str); 3] =
    [("redirect_dir", "nofollow"), ("metacopy", "off"), ("index", "off")];

/// Mounts `layers`, the topmost first, under `upper` at `target`. Device nodes do not work in it.
///
/// Unless `is_persistent` is set, the mount is `volatile`: the container does not survive a reboot, so its
/// writes need no sync. Volumes are not affected.
pub(super) fn mount(
    layers: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
    is_persistent: bool,
) -> io::Result<()> {
    let empty;
    let layers = if layers.is_empty() {
        // An image without layers gets an empty lower directory.
        empty = [work.with_file_name("empty")];
        fs::create_dir_all(&empty[0])?;
        &empty[..]
    } else {
        layers
    };
    match mount_one_by_one(layers, upper, work, target, is_persistent) {
        Err(Errno::INVAL | Errno::NOSYS) => {
            Ok(mount_by_options(layers, upper, work, target, is_persistent)?)
        }
        result => Ok(result?),
    }
}

/// Passes each layer in its own fsconfig call.
pub(super) fn mount_one_by_one(
    layers: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
    is_persistent: bool,
) -> rustix::io::Result<()> {
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let mut descriptors = Vec::new();
    // These values appear in the mount table, which libcontainer parses on every container start.
    // Descriptors keep it short. `upperdir` stays a path, because it identifies the container.
    for layer in layers {
        fsconfig_set_string(&context, "lowerdir+", by_descriptor(layer, &mut descriptors)?)?;
    }
    fsconfig_set_string(&context, "upperdir", short(upper, &mut descriptors)?)?;
    fsconfig_set_string(&context, "workdir", by_descriptor(work, &mut descriptors)?)?;
    for (name, value) in OPTIONS {
        fsconfig_set_string(&context, name, value)?;
    }
    if !is_persistent {
        fsconfig_set_flag(&context, "volatile")?;
    }
    fsconfig_set_string(&context, "source", "overlay")?;
    fsconfig_create(&context)?;
    let mount = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::MOUNT_ATTR_NODEV)?;
    move_mount(&mount, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
}

/// Uses mount(2), for older kernels.
pub(super) fn mount_by_options(
    layers: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
    is_persistent: bool,
) -> rustix::io::Result<()> {
    let mut descriptors = Vec::new();
    let mut lower = Vec::with_capacity(layers.len());
    for layer in layers {
        lower.push(by_descriptor(layer, &mut descriptors)?);
    }
    let upper = by_descriptor(upper, &mut descriptors)?;
    let work = by_descriptor(work, &mut descriptors)?;
    let mut options = format!("lowerdir={},upperdir={upper},workdir={work}", lower.join(":"));
    for (name, value) in OPTIONS {
        options.push_str(&format!(",{name}={value}"));
    }
    if !is_persistent {
        options.push_str(",volatile");
    }
    let options = std::ffi::CString::new(options).map_err(|_| Errno::INVAL)?;
    rustix::mount::mount("overlay", target, "overlay", MountFlags::NODEV, options.as_c_str())
}

/// Returns the path, or a `/proc/self/fd` alias if it is too long for fsconfig.
fn short(path: &Path, descriptors: &mut Vec<OwnedFd>) -> rustix::io::Result<PathBuf> {
    if path.as_os_str().len() <= VALUE_BYTES {
        return Ok(path.to_owned());
    }
    by_descriptor(path, descriptors).map(PathBuf::from)
}

fn by_descriptor(path: &Path, descriptors: &mut Vec<OwnedFd>) -> rustix::io::Result<String> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let descriptor = rustix::fs::open(path, flags, Mode::empty())?;
    let short = format!("/proc/self/fd/{}", descriptor.as_raw_fd());
    descriptors.push(descriptor);
    Ok(short)
}
