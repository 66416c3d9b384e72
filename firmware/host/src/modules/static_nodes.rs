//! Static device nodes: nodes in `/dev` for modules that are not loaded yet.
//!
//! On the first `open` of such a node, the kernel requests the module `char-major-MAJOR-MINOR`.
//! Boot therefore does not pay for loading it. udev does the same from `modules.devname`.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
};

use nix::{
    errno::Errno,
    sys::stat::{Mode, SFlag, makedev, mknod},
};

use super::Modules;

/// A character device with a fixed number.
struct StaticNode {
    /// Relative to `/dev`.
    path: &'static str,
    major: u64,
    minor: u64,
    mode: u32,
}

/// Numbers are from Linux's `devices.txt`, modes from udev's default rules. Only devices that
/// need no hardware belong here: a node such as `snd/timer` would suggest a sound card.
const NODES: &[StaticNode] = &[
    StaticNode { path: "net/tun", major: 10, minor: 200, mode: 0o666 },
    StaticNode { path: "loop-control", major: 10, minor: 237, mode: 0o660 },
];

impl Modules {
    /// Creates the static device nodes whose modules are in the OS image.
    pub fn create_static_nodes(&self) -> io::Result<()> {
        for node in NODES {
            let alias = format!("char-major-{}-{}", node.major, node.minor);
            if !self.index.matching(&alias).is_empty() {
                node.create(&self.paths.dev).map_err(|error| {
                    io::Error::new(error.kind(), format!("/dev/{}: {error}", node.path))
                })?;
            }
        }
        Ok(())
    }
}

impl StaticNode {
    fn create(&self, dev: &Path) -> io::Result<()> {
        let path = dev.join(self.path);
        fs::create_dir_all(path.parent().unwrap_or(dev))?;
        match mknod(&path, SFlag::S_IFCHR, Mode::empty(), makedev(self.major, self.minor)) {
            // devtmpfs has created the node if the module is already loaded.
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(error) => return Err(error.into()),
        }
        // The mode given to `mknod` would be subject to the umask.
        fs::set_permissions(&path, Permissions::from_mode(self.mode))
    }
}
