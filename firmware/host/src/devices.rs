//! Node-specific devices and their persistent names.
//!
//! The kernel numbers USB serial adapters in discovery order: `/dev/ttyUSB0`. Users' configurations
//! rely on udev's persistent names in `/dev/serial/by-id`. An appliance has no udev, so this module
//! creates the same names.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use bramble_cluster::{NodeDevice, UsbDevice, limits};

use crate::SystemPaths;

/// The size limit of a sysfs attribute.
const TEXT_MAX: usize = 4096;
/// The Linux Foundation's vendor ID, which root hubs have.
const HUB_VENDOR: u16 = 0x1d6b;
/// The directory of persistent serial device names, below `/dev`.
const SERIAL_NAMES: &str = "serial/by-id";

/// This node's devices, sorted by path.
pub fn devices(paths: &SystemPaths) -> Vec<NodeDevice> {
    let kinds = ["char", "block"].map(|kind| paths.sources.sys.join("dev").join(kind));
    let entries = kinds.iter().flat_map(|directory| fs::read_dir(directory).into_iter().flatten());
    let mut all: Vec<NodeDevice> =
        entries.flatten().filter_map(|entry| device(&entry.path())).collect();
    all.sort();
    all.truncate(limits::NODE_DEVICES);
    all
}

/// Creates persistent device names and removes stale ones. For hosts without udev.
pub fn link(paths: &SystemPaths, devices: &[NodeDevice]) -> io::Result<()> {
    let directory = paths.dev.join(SERIAL_NAMES);
    let names = devices.iter().flat_map(|device| {
        let file = |name: &String| Path::new(name).file_name().map(|name| name.to_owned());
        device.names.iter().filter_map(file).map(|name| (name, &device.path))
    });
    let mut desired = BTreeSet::new();
    for (name, path) in names {
        let Some(file) = path.strip_prefix("/dev/") else { continue };
        let (link, target) = (directory.join(&name), Path::new("../..").join(file));
        desired.insert(name);
        if fs::read_link(&link).is_ok_and(|existing| existing == target) {
            continue;
        }
        fs::create_dir_all(&directory)?;
        let _ = fs::remove_file(&link);
        symlink(target, link)?;
    }
    for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
        if !desired.contains(&entry.file_name()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The device at a path such as `/sys/dev/char/188:0`; `None` for devices that every node has.
fn device(number: &Path) -> Option<NodeDevice> {
    let directory = fs::canonicalize(number).ok()?;
    let event = text(&directory, "uevent")?;
    let name = event.lines().find_map(|line| line.strip_prefix("DEVNAME="))?;
    let path = format!("/dev/{name}");
    if NodeDevice::is_standard_device(&path) {
        return None;
    }
    let usb_directory = ancestor_with(&directory, "idVendor");
    let usb = usb_directory.as_deref().and_then(usb);
    if usb.as_ref().is_some_and(|usb| usb.vendor == HUB_VENDOR) {
        return None;
    }
    let is_serial = name.starts_with("ttyUSB") || name.starts_with("ttyACM");
    let persistent_name =
        usb_directory.filter(|_| is_serial).and_then(|usb| serial_name(&directory, &usb));
    let names = persistent_name.map(|name| format!("/dev/{SERIAL_NAMES}/{name}"));
    Some(NodeDevice { path, names: names.into_iter().collect(), usb })
}

/// The nearest ancestor directory that contains `file`.
fn ancestor_with(directory: &Path, file: &str) -> Option<PathBuf> {
    let found = directory.ancestors().find(|directory| directory.join(file).is_file());
    found.map(Path::to_owned)
}

fn usb(directory: &Path) -> Option<UsbDevice> {
    let number = |file| u16::from_str_radix(&text(directory, file)?, 16).ok();
    let serial = text(directory, "serial").unwrap_or_default();
    Some(UsbDevice { vendor: number("idVendor")?, product: number("idProduct")?, serial })
}

/// udev's name: manufacturer, product, serial number and interface.
fn serial_name(directory: &Path, usb: &Path) -> Option<String> {
    let attribute = |file: &str, number: &str| {
        let value = text(usb, file).filter(|text| !text.is_empty());
        value.or_else(|| text(usb, number)).map(|text| sanitize(&text))
    };
    let mut name = format!(
        "usb-{}_{}",
        attribute("manufacturer", "idVendor")?,
        attribute("product", "idProduct")?
    );
    if let Some(serial) = text(usb, "serial").filter(|serial| !serial.is_empty()) {
        name = format!("{name}_{}", sanitize(&serial));
    }
    let interface = ancestor_with(directory, "bInterfaceNumber")
        .and_then(|it| text(&it, "bInterfaceNumber"))?;
    let port = ancestor_with(directory, "port_number").and_then(|it| text(&it, "port_number"));
    let port = port.map(|port| format!("-port{port}")).unwrap_or_default();
    Some(format!("{name}-if{interface}{port}"))
}

/// Replaces whitespace and disallowed characters with `_`.
fn sanitize(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_plain = |character: char| character.is_alphanumeric() || "#+-.:=@_".contains(character);
    words
        .join("_")
        .chars()
        .map(|character| if is_plain(character) { character } else { '_' })
        .collect()
}

fn text(directory: &Path, file: &str) -> Option<String> {
    let bytes = fs::read(directory.join(file)).ok().filter(|bytes| bytes.len() <= TEXT_MAX)?;
    Some(String::from_utf8_lossy(&bytes).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    /// A fixture with a USB serial adapter (`ttyUSB0`), its bus, a console and GPIO.
    fn fixture(root: &Path) -> SystemPaths {
        let sys = root.join("sys");
        let adapter = sys.join("devices/usb1/1-1");
        let write = |directory: &Path, files: &[(&str, &str)]| {
            fs::create_dir_all(directory).unwrap();
            for (name, text) in files {
                fs::write(directory.join(name), text).unwrap();
            }
        };
        write(
            &adapter,
            &[
                ("idVendor", "10c4\n"),
                ("idProduct", "ea60\n"),
                ("serial", "0001\n"),
                ("manufacturer", "Silicon  Labs\n"),
                ("product", "CP2102 USB/UART\n"),
                ("uevent", "DEVNAME=bus/usb/001/004\n"),
            ],
        );
        let interface = adapter.join("1-1:1.0");
        write(&interface, &[("bInterfaceNumber", "00\n")]);
        write(&interface.join("ttyUSB0"), &[("port_number", "0\n")]);
        let tty = interface.join("ttyUSB0/tty/ttyUSB0");
        write(&tty, &[("uevent", "MAJOR=188\nMINOR=0\nDEVNAME=ttyUSB0\n")]);
        let (console, pins) = (sys.join("devices/tty1"), sys.join("devices/gpiomem"));
        write(&console, &[("uevent", "DEVNAME=tty1\n")]);
        write(&pins, &[("uevent", "DEVNAME=gpiomem\n")]);
        let numbers = sys.join("dev/char");
        fs::create_dir_all(&numbers).unwrap();
        for (number, device) in
            [("188:0", &tty), ("189:3", &adapter), ("4:1", &console), ("243:0", &pins)]
        {
            symlink(device, numbers.join(number)).unwrap();
        }
        let sources = Sources { sys, proc: root.join("proc") };
        SystemPaths { sources, dev: root.join("dev"), ..SystemPaths::default() }
    }

    #[test]
    fn a_usb_serial_adapter_gets_its_udev_name() {
        let root = tempfile::tempdir().unwrap();
        let system_paths = fixture(root.path());
        let found = devices(&system_paths);
        let paths: Vec<&str> = found.iter().map(|device| device.path.as_str()).collect();
        assert_eq!(paths, ["/dev/bus/usb/001/004", "/dev/gpiomem", "/dev/ttyUSB0"]);
        let usb = UsbDevice { vendor: 0x10c4, product: 0xea60, serial: "0001".to_owned() };
        assert_eq!((&found[0].usb, &found[2].usb), (&Some(usb.clone()), &Some(usb)));
        let name = "usb-Silicon_Labs_CP2102_USB_UART_0001-if00-port0";
        assert_eq!(found[2].names, [format!("/dev/serial/by-id/{name}")]);

        link(&system_paths, &found).unwrap();
        let link_path = system_paths.dev.join(SERIAL_NAMES).join(name);
        assert_eq!(fs::read_link(&link_path).unwrap(), Path::new("../../ttyUSB0"));
        link(&system_paths, &found).unwrap();
        link(&system_paths, &[]).unwrap();
        assert!(fs::symlink_metadata(link_path).is_err(), "the unplugged device's link is removed");
    }
}
