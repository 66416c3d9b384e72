//! Adapts the Raspberry Pi 4's device tree to QEMU's `raspi4b`, which lacks many of its devices.

use std::path::Path;

use crate::command::{run, try_run};

/// Prefixes of the nodes below `/soc` that QEMU does not emulate: the display pipeline.
const MISSING: [&str; 4] = ["hvs@", "pixelvalve@", "txp@", "hdmi@"];

pub fn adapt(tree: &Path) {
    let tree = tree.to_str().expect("a UTF-8 path");
    let put = |arguments: &[&str]| run("fdtput", &[&[tree], arguments].concat());
    for node in run("fdtget", &["--list", tree, "/soc"]).lines() {
        if node.contains("@7ef0") || MISSING.iter().any(|prefix| node.starts_with(prefix)) {
            put(&["--type", "s", &format!("/soc/{node}"), "status", "disabled"]);
        }
    }
    // Raspberry Pi's own trees name these nodes differently, and have them disabled.
    let exists = |path: &&str| try_run("fdtget", &["--properties", tree, path]).status.success();
    for node in ["/gpu", "/scb-bus@fc000000/gpu@7ec00000"].into_iter().filter(exists) {
        put(&["--type", "s", node, "status", "disabled"]);
    }
    // The network adapter is on the USB 2 port, and the SD card on the radio's controller.
    put(&["--type", "s", "/soc/usb@7e980000", "dr_mode", "host"]);
    if exists(&"/wifi-pwrseq") {
        put(&["--delete", "/soc/mmc@7e300000", "mmc-pwrseq"]);
    }
    // QEMU replaces the nodes named `memory` with one for the first gigabyte.
    put(&["--auto-path", "--type", "s", "/ram@40000000", "device_type", "memory"]);
    put(&["--type", "x", "/ram@40000000", "reg", "0", "40000000", "40000000"]);
}
