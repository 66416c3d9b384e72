//! Network sysctls.

use std::{fs, io, path::Path};

/// Sets a value under `/proc/sys/net/ipv4` in this thread's network namespace, if it differs.
pub(crate) fn write_ipv4(name: &str, value: &str) -> io::Result<()> {
    let path = Path::new("/proc/sys/net/ipv4").join(name);
    if fs::read_to_string(&path)?.trim() == value {
        return Ok(());
    }
    fs::write(path, value)
}

/// Enables IPv6 on `interface`, and IPv6 forwarding. A forwarding host accepts router
/// advertisements only with `accept_ra=2`.
pub(crate) fn route_ipv6(interface: &str) -> io::Result<()> {
    let settings = Path::new("/proc/sys/net/ipv6/conf");
    fs::write(settings.join(interface).join("disable_ipv6"), "0")?;
    let forwarding = settings.join("all/forwarding");
    if fs::read_to_string(&forwarding)?.trim() == "1" {
        return Ok(());
    }
    for entry in fs::read_dir(settings)? {
        let accept_ra = entry?.path().join("accept_ra");
        if fs::read_to_string(&accept_ra)?.trim() == "1" {
            fs::write(&accept_ra, "2")?;
        }
    }
    fs::write(forwarding, "1")
}
