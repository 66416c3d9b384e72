//! Explains a boot that found no card or no network.

use std::fs;

use nix::mount::{MsFlags, umount};

use super::{Node, Outcome, Probe, absent, links, listed_or, name, paths, unbound_devices};
use crate::{SystemPaths, boot::mount_one};

const ROWS: &[(&str, Probe)] = &[
    ("disks", disks),
    ("Ethernet", |node| links(node, false)),
    ("Wi-Fi", |node| links(node, true)),
    ("deferred devices", deferred_devices),
    ("devices without a driver", unbound_devices),
];

/// Lines that say which disks and network adapters the kernel has, and which devices it cannot use.
pub fn missing_devices(paths: &SystemPaths) -> Vec<String> {
    let node = Node { paths, boot: None, is_pi_appliance: false, throttled: None };
    ROWS.iter().map(|(title, probe)| format!("{title}: {}", probe(&node).1)).collect()
}

fn disks(node: &Node<'_>) -> Outcome {
    let physical = paths(&node.sys("block"), "").filter(|disk| disk.join("device").exists());
    listed_or(physical.map(|disk| name(&disk)), "none")
}

/// The devices whose drivers wait for another device, such as a clock or a regulator.
fn deferred_devices(node: &Node<'_>) -> Outcome {
    // Only debugfs lists them. It does not stay mounted, because it exposes the kernel's internals.
    let directory = node.sys("kernel/debug");
    let file = directory.join("devices_deferred");
    let is_mounted_here =
        !file.exists() && mount_one("debugfs", &directory, MsFlags::MS_RDONLY, "").is_ok();
    let listing = fs::read_to_string(&file);
    if is_mounted_here {
        // Only root can read a mount that remains.
        let _ = umount(&directory);
    }
    match listing {
        Ok(listing) => listed_or(listing.lines().map(describe_deferred), "none"),
        Err(error) => absent(&format!("cannot list them: {error}")),
    }
}

/// A line has the device, a tab and an optional reason.
fn describe_deferred(line: &str) -> String {
    match line.trim().split_once('\t') {
        Some((device, reason)) => format!("{device} ({reason})"),
        None => line.trim().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    #[test]
    fn absent_and_deferred_devices_are_named() {
        let root = tempfile::tempdir().unwrap();
        let sys = root.path().to_owned();
        for directory in ["block/sda/device", "block/zram0", "kernel/debug"] {
            fs::create_dir_all(sys.join(directory)).unwrap();
        }
        let deferred =
            "1000fff000.mmc\tplatform: supplier sd-vcc-reg not ready\n1f00100000.ethernet\t\n";
        fs::write(sys.join("kernel/debug/devices_deferred"), deferred).unwrap();
        let sources = Sources { sys, ..Sources::default() };
        assert_eq!(
            missing_devices(&SystemPaths { sources, ..SystemPaths::default() }),
            [
                "disks: sda",
                "Ethernet: not found",
                "Wi-Fi: not found",
                "deferred devices: 1000fff000.mmc (platform: supplier sd-vcc-reg not ready); \
                 1f00100000.ethernet",
                "devices without a driver: none",
            ]
        );
    }
}
