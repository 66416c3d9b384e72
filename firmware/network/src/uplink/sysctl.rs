//! Sysctls for uplink interfaces.

use std::{io, path::Path};

/// Settings below `/proc/sys/net`, with the interface's name for `*`.
const SETTINGS: &[(&str, &str)] = &[
    ("ipv6/conf/*/disable_ipv6", "0"),
    // 2 accepts router advertisements even with forwarding on, which containers need.
    ("ipv6/conf/*/accept_ra", "2"),
    ("ipv6/conf/*/autoconf", "1"),
    // Reverse path filtering would drop DHCP replies while the interface has no address.
    ("ipv4/conf/*/rp_filter", "0"),
    // A link without a carrier must not black-hole traffic that another could carry.
    ("ipv4/conf/*/ignore_routes_with_linkdown", "1"),
    ("ipv6/conf/*/ignore_routes_with_linkdown", "1"),
    // Removing an old primary address must not remove the others in its subnet.
    ("ipv4/conf/*/promote_secondaries", "1"),
];

/// A setting could not be changed.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {setting} of {interface}")]
pub(super) struct SysctlError {
    setting: &'static str,
    interface: String,
    #[source]
    source: io::Error,
}

/// Enables IPv6 autoconfiguration and sets the routing options. Skips sysctls that the kernel
/// lacks.
pub(super) fn tune(interface: &str) -> Result<(), SysctlError> {
    for (setting, value) in SETTINGS {
        let path = Path::new("/proc/sys/net").join(setting.replace('*', interface));
        match std::fs::read_to_string(&path) {
            Ok(current) if current.trim() == *value => continue,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            _ => {}
        }
        std::fs::write(&path, value).map_err(|source| SysctlError {
            setting,
            interface: interface.to_owned(),
            source,
        })?;
    }
    Ok(())
}
