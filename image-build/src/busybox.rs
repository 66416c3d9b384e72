//! Programs for test containers on emulated boards: a static BusyBox, iptables, hostapd and SQLite.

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
    programs::{self, Programs},
};

/// Writes a tar archive of arm64 iptables with its extensions, and returns its path.
pub(crate) fn iptables() -> Result<PathBuf> {
    let packages =
        ["iptables", "libip4tc2", "libip6tc2", "libxtables12", "libmnl0", "libnftnl11", "libc6"];
    let extensions = format!("{}/xtables/", programs::library_directory(Kind::QemuArm64));
    let paths = ["usr/sbin/xtables-nft-multi", "usr/sbin/xtables-legacy-multi"];
    archive("iptables", &packages, &paths, Some(&extensions))
}

/// Writes a tar archive of arm64 hostapd and iw, and returns its path.
pub(crate) fn hostapd() -> Result<PathBuf> {
    let packages = [
        ["hostapd", "iw", "libc6"],
        ["libnl-3-200", "libnl-genl-3-200", "libnl-route-3-200"],
        ["libssl3t64", "libzstd1", "zlib1g"],
    ];
    archive("hostapd", packages.as_flattened(), &["usr/sbin/hostapd", "usr/sbin/iw"], None)
}

/// Writes a tar archive of the arm64 SQLite shell, and returns its path.
pub(crate) fn sqlite() -> Result<PathBuf> {
    let packages = ["sqlite3", "libsqlite3-0", "libreadline8t64", "libtinfo6", "zlib1g", "libc6"];
    archive("sqlite", &packages, &["usr/bin/sqlite3"], None)
}

/// Writes `NAME.tar` in the build directory, to be unpacked in a container's root directory. It has
/// the programs at `paths` in `/bin`, their libraries, and the files of the directory `plugins`.
fn archive(
    name: &str,
    packages: &[&str],
    paths: &[&str],
    plugins: Option<&str>,
) -> Result<PathBuf> {
    let lock = Lock::read()?;
    let locked = packages.iter().map(|name| lock.find(name, "arm64"));
    let tree = packages::unpack(&locked.collect::<Result<Vec<_>>>()?)?;
    let programs = Programs::collect(&tree, Kind::QemuArm64, paths.iter().copied())?;
    let mut files: Vec<_> = programs.files().collect();
    for path in plugins.into_iter().flat_map(|directory| tree.paths_under(directory)) {
        files.push((path, tree.expect(path)?));
    }
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        let path = path.replace("usr/sbin/", "bin/").replace("usr/bin/", "bin/");
        archive.append_data(&mut header, path, content)?;
    }
    let directory = firmware::target_directory().join("busybox");
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let path = directory.join(format!("{name}.tar"));
    let partial = directory.join(format!("{name}.{}", std::process::id()));
    fs::write(&partial, archive.into_inner()?)?;
    fs::rename(&partial, &path).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// The path of BusyBox, in the build directory.
pub(crate) fn path(kind: Kind) -> Result<PathBuf> {
    let lock = Lock::read()?;
    let locked = lock.find("busybox-static", kind.debian_arch())?;
    let tree = packages::unpack(&[locked])?;
    let directory = firmware::target_directory().join("busybox");
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let path = directory.join(kind.debian_arch());
    let partial = directory.join(format!("{}.{}", kind.debian_arch(), std::process::id()));
    fs::write(&partial, tree.expect("usr/bin/busybox")?)?;
    fs::set_permissions(&partial, Permissions::from_mode(0o755))?;
    fs::rename(&partial, &path).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
