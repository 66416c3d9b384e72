//! Volumes that mount a device, share or host path, set by the options of Docker's `local` driver.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    path::Path,
    time::Duration,
};

use bramble_cluster::Labels;
use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::disk::{self, Location};
use crate::{DiskPath, Layout};

/// The names of all options.
const TYPE: &str = "type";
const DEVICE: &str = "device";
const FLAGS: &str = "o";

const NFS_PORT: u16 = 2049;
const SMB_PORT: u16 = 445;
/// How long each address of a file server may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The mount options that map to kernel flags, and whether each sets or clears its flag.
const FLAG_OPTIONS: &[(&str, MsFlags, bool)] = &[
    ("defaults", MsFlags::empty(), true),
    ("ro", MsFlags::MS_RDONLY, true),
    ("rw", MsFlags::MS_RDONLY, false),
    ("nosuid", MsFlags::MS_NOSUID, true),
    ("suid", MsFlags::MS_NOSUID, false),
    ("nodev", MsFlags::MS_NODEV, true),
    ("dev", MsFlags::MS_NODEV, false),
    ("noexec", MsFlags::MS_NOEXEC, true),
    ("exec", MsFlags::MS_NOEXEC, false),
    ("sync", MsFlags::MS_SYNCHRONOUS, true),
    ("async", MsFlags::MS_SYNCHRONOUS, false),
    ("dirsync", MsFlags::MS_DIRSYNC, true),
    ("noatime", MsFlags::MS_NOATIME, true),
    ("atime", MsFlags::MS_NOATIME, false),
    ("nodiratime", MsFlags::MS_NODIRATIME, true),
    ("diratime", MsFlags::MS_NODIRATIME, false),
    ("relatime", MsFlags::MS_RELATIME, true),
    ("norelatime", MsFlags::MS_RELATIME, false),
    ("strictatime", MsFlags::MS_STRICTATIME, true),
    ("bind", MsFlags::MS_BIND, true),
    ("rbind", MsFlags::MS_BIND.union(MsFlags::MS_REC), true),
];

/// The versions of NFS, the newest first.
const NFS_VERSIONS: &[&str] = &["4.2", "4.1", "4.0", "3"];

/// A volume's mount source and options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Device {
    /// The file system type; `none` for a bind mount.
    kind: String,
    /// The mount source.
    device: String,
    flags: MsFlags,
    /// File-system-specific options.
    options: String,
}

/// The driver options are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    /// An option is unknown.
    #[error(
        "invalid option: {name:?}: the `local` driver supports `type`, `device` and `o`; \
         `replicas` and `size` work only together, in a service or `volume create`"
    )]
    Unknown {
        /// The option's name.
        name: String,
    },
    /// A required option is missing.
    #[error("missing required option: {name:?}")]
    Missing {
        /// The option's name.
        name: &'static str,
    },
}

/// Mounting or unmounting failed. The error omits the options, which may hold a password.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The driver options are invalid.
    #[error(transparent)]
    Options(#[from] OptionError),
    /// The server's name does not resolve.
    #[error("cannot resolve the server name {host}")]
    Server {
        /// The server's host name.
        host: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The kernel does not know the file system.
    #[error("this node's kernel does not support the file system `{kind}`")]
    Kind {
        /// The file system type.
        kind: String,
    },
    /// The kernel or the server rejected the mount.
    #[error("cannot mount {device}")]
    Refused {
        /// The mount source.
        device: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// No device has the volume's file system.
    #[error(
        "its disk (UUID {uuid}) is not connected: plug it in. To use another disk, create the \
         volume again or, for a backup target, run `bramble volume accept-target`"
    )]
    MissingDisk {
        /// The accepted UUIDs.
        uuid: String,
    },
    /// Several devices have the UUID, as after cloning a disk.
    #[error("several disks match it ({devices}): disconnect all but one")]
    SeveralDisks {
        /// The device paths.
        devices: String,
    },
    /// The record of the volume's disks cannot be read or written.
    #[error("cannot access the record of its disk")]
    Uuids(#[source] io::Error),
    /// The mount is in use.
    #[error("cannot unmount the volume")]
    Busy(#[source] io::Error),
}

impl MountError {
    /// Whether an older NFS version may work: the server responded, but lacks this version or
    /// exports other paths under it.
    fn may_be_version_mismatch(&self) -> bool {
        let Self::Refused { source, .. } = self else { return false };
        let errno = source.raw_os_error().map(Errno::from_raw);
        let others = [
            Errno::EPROTONOSUPPORT,
            Errno::EINVAL,
            Errno::ECONNREFUSED,
            Errno::ENOENT,
            Errno::EOPNOTSUPP,
        ];
        errno.is_some_and(|errno| others.contains(&errno))
    }
}

impl Device {
    /// Parses driver options. Returns `None` for a plain directory.
    pub(crate) fn of(options: &Labels) -> Result<Option<Self>, OptionError> {
        if options.is_empty() {
            return Ok(None);
        }
        if let Some(name) = options.keys().find(|it| ![TYPE, DEVICE, FLAGS].contains(&it.as_str()))
        {
            return Err(OptionError::Unknown { name: name.clone() });
        }
        let required = |name| {
            let value = options.get(name).filter(|value| !value.is_empty());
            value.cloned().ok_or(OptionError::Missing { name })
        };
        let (kind, device) = (required(TYPE)?, required(DEVICE)?);
        let mut flags = MsFlags::empty();
        let mut others = Vec::new();
        let all = options.get(FLAGS).map(String::as_str).unwrap_or_default();
        for option in all.split(',').filter(|option| !option.is_empty()) {
            match FLAG_OPTIONS.iter().find(|(name, ..)| *name == option) {
                Some((_, flag, is_set)) => flags.set(*flag, *is_set),
                None => others.push(option),
            }
        }
        Ok(Some(Self { kind, device, flags, options: others.join(",") }))
    }

    /// Mounts the device for the volume in `volume_dir`, which is bound to that disk from then on.
    pub(super) fn mount(
        mut self,
        layout: &Layout,
        volume_dir: &Path,
        target: &Path,
    ) -> Result<(), MountError> {
        let is_bind = self.flags.contains(MsFlags::MS_BIND);
        if let Some(on_disk) = DiskPath::of(layout, Path::new(&self.device)).filter(|_| is_bind) {
            let refused = |source| MountError::Refused { device: self.device.clone(), source };
            self.device = on_disk.accessible().map_err(refused)?.display().to_string();
        }
        self.device = match disk::resolve(volume_dir, &self.device).map_err(MountError::Uuids)? {
            Location::Device(device) => device,
            Location::Missing(uuid) => return Err(MountError::MissingDisk { uuid }),
            Location::Several(devices) => return Err(MountError::SeveralDisks { devices }),
        };
        self.negotiate("", target)?;
        disk::accept(volume_dir, &self.device).or_else(|error| {
            unmount(target)?;
            Err(MountError::Uuids(error))
        })
    }

    /// The kernel defaults to NFSv3, so unless a version is set, this tries the newest first, as
    /// mount helpers do.
    fn negotiate(&self, password: &str, target: &Path) -> Result<(), MountError> {
        let mut options = self.with_address()?;
        if !password.is_empty() {
            options = format!("{options},password={}", password.replace(',', ",,"));
        }
        if self.kind != "nfs" || specifies_version(&options) {
            return self.mount_with(&options, target);
        }
        let mut first = None;
        for version in NFS_VERSIONS {
            match self.mount_with(&format!("{options},vers={version}"), target) {
                Err(error) if error.may_be_version_mismatch() => drop(first.get_or_insert(error)),
                result => return result,
            }
        }
        first.map_or(Ok(()), Err)
    }

    fn mount_with(&self, options: &str, target: &Path) -> Result<(), MountError> {
        let refused = |errno: Errno| match errno {
            Errno::ENODEV => MountError::Kind { kind: self.kind.clone() },
            _ => MountError::Refused { device: self.device.clone(), source: errno.into() },
        };
        let (device, kind) = (Some(self.device.as_str()), Some(self.kind.as_str()));
        mount(device, target, kind, self.flags, Some(options)).map_err(refused)?;
        // A bind mount's other flags take effect only on a remount.
        if self.flags.contains(MsFlags::MS_BIND) && self.flags.contains(MsFlags::MS_RDONLY) {
            let flags = self.flags | MsFlags::MS_REMOUNT;
            let remount = mount(None::<&str>, target, None::<&str>, flags, None::<&str>);
            if let Err(errno) = remount {
                unmount(target)?;
                return Err(refused(errno));
            }
        }
        Ok(())
    }

    /// The options with the server's IP address, because the kernel does not resolve names.
    fn with_address(&self) -> Result<String, MountError> {
        let host = match self.kind.as_str() {
            "nfs" | "nfs4" => self.device.split_once(":/").map(|(host, _)| host),
            "cifs" | "smb3" => {
                self.device.trim_start_matches('/').split('/').next().filter(|it| !it.is_empty())
            }
            _ => return Ok(self.options.clone()),
        };
        let mut options: Vec<&str> = self.options.split(',').filter(|it| !it.is_empty()).collect();
        let named = options.iter().position(|option| option.starts_with("addr="));
        let named = named.map(|index| &options.remove(index)["addr=".len()..]);
        let Some(host) = named.or(host) else { return Ok(self.options.clone()) };
        let host = host.trim_matches(['[', ']']);
        let server = |source| MountError::Server { host: host.to_owned(), source };
        let port = options.iter().find_map(|option| option.strip_prefix("port=")?.parse().ok());
        let default = if self.kind.starts_with("nfs") { NFS_PORT } else { SMB_PORT };
        let found =
            bramble_http::resolve_blocking(host, port.unwrap_or(default)).map_err(server)?;
        let address =
            match reachable(&found).ok_or_else(|| server(io::ErrorKind::NotFound.into()))? {
                SocketAddr::V6(scoped) if scoped.scope_id() != 0 => {
                    format!("addr={}%{}", scoped.ip(), scoped.scope_id())
                }
                address => format!("addr={}", address.ip()),
            };
        options.push(&address);
        Ok(options.join(","))
    }
}

/// Mounts a block device or a share, with the `options` of a volume and an SMB `password`. Blocks.
///
/// # Errors
/// If the kernel or the server refuses.
pub fn mount_source(
    (kind, source): (&str, &str),
    options: &str,
    password: &str,
    target: &Path,
) -> Result<(), MountError> {
    let all = [(TYPE, kind), (DEVICE, source), (FLAGS, options)];
    let device = Device::of(&all.map(|(key, value)| (key.to_owned(), value.to_owned())).into())?;
    device.map_or(Ok(()), |device| device.negotiate(password, target))
}

/// The kernel tries only one address: the first that accepts a connection, or else the first.
fn reachable(addresses: &[SocketAddr]) -> Option<&SocketAddr> {
    let accepts = |address: &&SocketAddr| {
        addresses.len() == 1 || TcpStream::connect_timeout(address, PROBE_TIMEOUT).is_ok()
    };
    addresses.iter().find(accepts).or_else(|| addresses.first())
}

/// Whether NFS options specify a version.
fn specifies_version(options: &str) -> bool {
    let prefixes = ["vers=", "nfsvers=", "minorversion=", "v2", "v3", "v4"];
    options.split(',').any(|option| prefixes.iter().any(|prefix| option.starts_with(prefix)))
}

/// Unmounts `target` if it is mounted.
pub(super) fn unmount(target: &Path) -> Result<(), MountError> {
    match umount2(target, MntFlags::empty()) {
        // It was not mounted.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(errno) => Err(MountError::Busy(errno.into())),
    }
}

/// Whether `path` is a mount point.
pub(super) fn is_mounted(path: &Path) -> io::Result<bool> {
    let state = statx(CWD, path, AtFlags::NO_AUTOMOUNT, StatxFlags::empty())?;
    Ok(state.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(all: &[(&str, &str)]) -> Labels {
        all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn options_match_dockers_local_driver() {
        let device = Device::of(&options(&[
            ("type", "nfs"),
            ("device", ":/films"),
            ("o", "addr=127.0.0.1,ro,nfsvers=4"),
        ]));
        let device = device.unwrap().unwrap();
        assert_eq!(device.flags, MsFlags::MS_RDONLY);
        assert_eq!(device.with_address().unwrap(), "nfsvers=4,addr=127.0.0.1");
        assert_eq!(Device::of(&Labels::new()), Ok(None));
        let missing = |name| Err(OptionError::Missing { name });
        assert_eq!(Device::of(&options(&[("type", "tmpfs")])), missing("device"));
        assert_eq!(Device::of(&options(&[("o", "ro"), ("device", "/x")])), missing("type"));
        let unknown = Err(OptionError::Unknown { name: "colour".to_owned() });
        assert_eq!(Device::of(&options(&[("colour", "red")])), unknown);
    }

    #[test]
    fn an_explicit_nfs_version_is_detected() {
        for named in ["addr=1.2.3.4,nfsvers=4", "vers=3,ro", "v4.1", "soft,minorversion=1"] {
            assert!(specifies_version(named), "{named}");
        }
        assert!(!specifies_version("addr=1.2.3.4,soft,nolock"));
    }

    #[test]
    fn the_server_address_defaults_to_the_device_host() {
        for (kind, device) in [("cifs", "//127.0.0.1/music"), ("nfs", "127.0.0.1:/music")] {
            let device = Device::of(&options(&[("type", kind), ("device", device)]));
            assert_eq!(device.unwrap().unwrap().with_address().unwrap(), "addr=127.0.0.1");
        }
    }

    #[test]
    fn a_share_is_mounted_from_an_address_that_accepts_connections() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let working = server.local_addr().unwrap();
        let dead = ([127, 0, 0, 2], working.port()).into();
        assert_eq!(super::reachable(&[dead, working]), Some(&working));
        assert_eq!(super::reachable(&[dead, dead]), Some(&dead));
    }
}
