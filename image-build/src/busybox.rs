//! Programs for test containers on emulated boards: a static BusyBox, and iptables.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
};

use anyhow::{Context, Result};

use crate::{
    firmware,
    kind::Kind,
    packages::{self, Lock},
};

/// iptables and the packages of the libraries it links to.
const IPTABLES_PACKAGES: [&str; 7] =
    ["iptables", "libip4tc2", "libip6tc2", "libxtables12", "libmnl0", "libnftnl11", "libc6"];
const LIBRARY_DIRECTORY: &str = "usr/lib/aarch64-linux-gnu";
const LIBRARIES: [&str; 6] = [
    "libip4tc.so.2",
    "libip6tc.so.2",
    "libxtables.so.12",
    "libmnl.so.0",
    "libnftnl.so.11",
    "libc.so.6",
];

/// Writes a tar archive of arm64 iptables, to be unpacked in a container's root directory.
/// Returns its path in the build directory.
pub(crate) fn iptables() -> Result<PathBuf> {
    let lock = Lock::read()?;
    let locked = IPTABLES_PACKAGES.iter().map(|name| lock.find(name, "arm64"));
    let tree = packages::unpack(&locked.collect::<Result<Vec<_>>>()?)?;
    let mut archive = tar::Builder::new(Vec::new());
    let mut add = |path: &str, source: &str| -> Result<()> {
        let content = tree.expect(source)?;
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        Ok(archive.append_data(&mut header, path, content)?)
    };
    add("lib/ld-linux-aarch64.so.1", &format!("{LIBRARY_DIRECTORY}/ld-linux-aarch64.so.1"))?;
    for backend in ["nft", "legacy"] {
        add(&format!("bin/xtables-{backend}-multi"), &format!("usr/sbin/xtables-{backend}-multi"))?;
    }
    let libraries = LIBRARIES.map(|name| format!("{LIBRARY_DIRECTORY}/{name}"));
    let extensions = format!("{LIBRARY_DIRECTORY}/xtables/");
    for path in libraries.iter().map(String::as_str).chain(tree.below(&extensions)) {
        add(path, path)?;
    }
    let folder = firmware::target_folder().join("busybox");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let path = folder.join("iptables.tar");
    let partial = folder.join(format!("iptables.{}", std::process::id()));
    fs::write(&partial, archive.into_inner()?)?;
    fs::rename(&partial, &path).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// The path of BusyBox, in the build directory.
pub(crate) fn path(kind: Kind) -> Result<PathBuf> {
    let lock = Lock::read()?;
    let locked = lock.find("busybox-static", kind.debian_arch())?;
    let tree = packages::unpack(&[locked])?;
    let folder = firmware::target_folder().join("busybox");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let path = folder.join(kind.debian_arch());
    let partial = folder.join(format!("{}.{}", kind.debian_arch(), std::process::id()));
    fs::write(&partial, tree.expect("usr/bin/busybox")?)?;
    fs::set_permissions(&partial, Permissions::from_mode(0o755))?;
    fs::rename(&partial, &path).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
