//! Whether the kernel can run DRBD, and loading its modules.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    path::Path,
};

use crate::{
    error::{Context, DriverError, Unavailable},
    program::{DRBDMETA, DRBDSETUP, E2FSCK, MKE2FS, MODPROBE},
    status::PROC_DRBD,
};

/// Names and parameters. `minor_count` only sizes a memory pool, which by default takes 40 MiB.
const MODULES: [(&str, &str); 4] =
    [("loop", ""), ("dm-multipath", ""), ("dm-round-robin", ""), ("drbd", "minor_count=1")];
const HELPER: &str = "/sys/module/drbd/parameters/usermode_helper";
/// This setting exists only in the initial network namespace.
const GLOBAL_SETTING: &str = "/proc/sys/net/core/netdev_max_backlog";

/// Checks that this node can hold replicated volumes. Loads and changes nothing.
pub fn probe() -> Result<(), Unavailable> {
    if !Path::new(GLOBAL_SETTING).exists() {
        return Err(Unavailable::Namespace);
    }
    for (name, _) in MODULES.into_iter().filter(|(name, _)| !is_loaded(name)) {
        if !is_installed(name) {
            return Err(Unavailable::Module(name));
        }
    }
    match fs::read_to_string(PROC_DRBD) {
        Ok(text) => check_driver(&text, &fs::read_to_string(HELPER).unwrap_or_default())?,
        // Only DRBD 9 has transport modules.
        Err(_) if is_installed("drbd_transport_tcp") => {
            return Err(Unavailable::Version("9".to_owned()));
        }
        Err(_) => {}
    }
    [DRBDSETUP, DRBDMETA, MKE2FS, E2FSCK, MODPROBE].iter().try_for_each(|it| it.find().map(drop))
}

/// Loads a kernel module, unless it is loaded.
pub fn load_module(name: &str) -> Result<(), DriverError> {
    if is_loaded(name) { Ok(()) } else { MODPROBE.run(name) }
}

/// Loads the modules and disables DRBD's helper.
pub fn prepare() -> Result<(), DriverError> {
    probe()?;
    for (name, parameters) in MODULES.into_iter().filter(|(name, _)| !is_loaded(name)) {
        MODPROBE.run(&format!("{name} {parameters}"))?;
    }
    // The kernel starts no process for an empty path. DRBD takes that as a failure to fence the
    // peer, and stays frozen. A real helper that answers after `down` crashes the kernel.
    fs::write(HELPER, "\0").context("write", HELPER)?;
    // drbdmeta needs its lock directory, which an appliance lacks.
    fs::create_dir_all("/var/lock").context("create", "/var/lock")
}

fn check_driver(status: &str, helper: &str) -> Result<(), Unavailable> {
    let version = status.split_whitespace().nth(1).unwrap_or_default();
    if !version.starts_with("8.4.") {
        return Err(Unavailable::Version(version.to_owned()));
    }
    if status.contains(" cs:") && !helper.trim().is_empty() {
        return Err(Unavailable::InUse);
    }
    Ok(())
}

fn is_loaded(name: &str) -> bool {
    let directory = Path::new("/sys/module").join(name.replace('-', "_"));
    // A built-in module has no state.
    fs::read_to_string(directory.join("initstate"))
        .map_or_else(|_| directory.exists(), |state| state.trim() == "live")
}

fn is_installed(name: &str) -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let directory = Path::new("/lib/modules").join(release.trim());
    let file_name = format!("/{name}.ko");
    ["modules.dep", "modules.builtin"]
        .iter()
        .filter_map(|index| File::open(directory.join(index)).ok())
        .flat_map(|index| BufReader::new(index).lines().map_while(Result::ok))
        .any(|line| line.contains(&file_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_version_or_another_user_makes_drbd_unavailable() {
        let idle = "version: 8.4.11 (api:1/proto:86-101)\n";
        let busy = format!("{idle} 0: cs:Connected ro:Primary/Secondary\n");
        assert_eq!(check_driver(idle, "/sbin/drbdadm\n"), Ok(()));
        assert_eq!(check_driver(&busy, "\n"), Ok(()));
        assert_eq!(check_driver(&busy, "/sbin/drbdadm\n"), Err(Unavailable::InUse));
        let newer = check_driver("version: 9.2.4 (api:2/proto:86-122)\n", "");
        assert_eq!(newer, Err(Unavailable::Version("9.2.4".to_owned())));
    }
}
