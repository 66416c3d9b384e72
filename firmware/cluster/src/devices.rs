//! Host devices and their mappings into containers.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The service label with a space-separated list of the devices that its containers use. It is a
/// label because Docker API clients pass labels through but drop unknown fields.
pub const DEVICES_LABEL: &str = "bramble.devices";

/// The default device permissions: read, write and `mknod`.
const DEFAULT_ACCESS: &str = "rwm";

/// Name prefixes under `/dev` that exist on every node. They are not reported and do not constrain
/// placement.
const STANDARD_DEVICES: &[&str] = &[
    "autofs",
    "btrfs-control",
    "console",
    "cpu_dma_latency",
    "cuse",
    "full",
    "fuse",
    "kmsg",
    "loop",
    "loop-control",
    "mapper/control",
    "mem",
    "net/tun",
    "null",
    "ptmx",
    "ram",
    "random",
    "shm",
    "tty",
    "urandom",
    "vcs",
    "vcsa",
    "vcsu",
    "zero",
];

/// A device that this node has and others may not have.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "BoardDevice")]
pub struct NodeDevice {
    /// Its path on this node, `/dev/ttyUSB0`.
    pub path: String,
    /// Its stable aliases: `/dev/serial/by-id/…`.
    pub names: Vec<String>,
    /// Its USB identity, if any.
    pub usb: Option<UsbDevice>,
}

/// The identity of a USB device.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsbDevice {
    /// The vendor ID.
    pub vendor: u16,
    /// The product ID.
    pub product: u16,
    /// The serial number; empty if there is none, or to match any.
    pub serial: String,
}

/// A device that a container uses: `/dev/ttyUSB0:/dev/zigbee`, `usb:10c4:ea60`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceUse {
    /// The host device.
    pub source: DeviceSource,
    /// The container path; empty means the host path.
    pub target: String,
    /// The permissions: a subset of `rwm`.
    pub access: String,
}

/// Selects a host device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceSource {
    /// A host path, which may be a directory of devices.
    Path(String),
    /// The USB device with this identity.
    Usb(UsbDevice),
}

/// A device mapping is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid device `{0}`: expected a form such as /dev/ttyUSB0, /dev/ttyUSB0:/dev/zigbee or \
     usb:10c4:ea60:/dev/zigbee"
)]
pub struct ParseDeviceError(String);

impl NodeDevice {
    /// Whether every node has a device at this path.
    pub fn is_standard_device(path: &str) -> bool {
        let name = path.strip_prefix("/dev/").unwrap_or_default();
        // `tty1` is a console that every node has, unlike `ttyUSB0`.
        let is_number = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_digit());
        STANDARD_DEVICES.iter().any(|known| name.strip_prefix(known).is_some_and(is_number))
    }
}

impl UsbDevice {
    /// Whether a device matches this selector.
    fn matches(&self, device: &Self) -> bool {
        (self.vendor, self.product) == (device.vendor, device.product)
            && (self.serial.is_empty() || self.serial == device.serial)
    }
}

impl DeviceSource {
    /// The path of the matching device among a node's devices, if any.
    pub fn find<'a>(&'a self, devices: &'a [NodeDevice]) -> Option<&'a str> {
        match self {
            Self::Path(path) => {
                let is_match = |device: &&NodeDevice| {
                    let is_below = |full_path: &str| {
                        full_path.strip_prefix(path.as_str()).is_some_and(|rest| {
                            rest.is_empty() || rest.starts_with('/') || path.ends_with('/')
                        })
                    };
                    is_below(&device.path) || device.names.iter().any(|name| is_below(name))
                };
                let device = devices.iter().find(is_match);
                let known = device.map(|device| {
                    let is_name = device.names.iter().any(|name| name == path);
                    if is_name { device.path.as_str() } else { path.as_str() }
                });
                known.or_else(|| NodeDevice::is_standard_device(path).then_some(path.as_str()))
            }
            Self::Usb(selector) => {
                let is_match = |device: &&NodeDevice| {
                    device.usb.as_ref().is_some_and(|usb| selector.matches(usb))
                };
                // Prefer the class device to the raw bus device that every USB device also has.
                let is_bus = |device: &&NodeDevice| device.path.starts_with("/dev/bus/");
                let found = devices.iter().filter(is_match);
                found.min_by_key(|device| (is_bus(device), &device.path)).map(|it| it.path.as_str())
            }
        }
    }

    /// Whether it is available on a node with these devices.
    pub fn is_present_in(&self, devices: &[NodeDevice]) -> bool {
        self.find(devices).is_some()
    }
}

impl fmt::Display for DeviceSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => formatter.write_str(path),
            Self::Usb(UsbDevice { vendor, product, serial }) => {
                write!(formatter, "usb:{vendor:04x}:{product:04x}")?;
                if serial.is_empty() { Ok(()) } else { write!(formatter, "/{serial}") }
            }
        }
    }
}

impl FromStr for DeviceSource {
    type Err = ParseDeviceError;

    fn from_str(text: &str) -> Result<Self, ParseDeviceError> {
        let error = || ParseDeviceError(text.to_owned());
        let Some(name) = text.strip_prefix("usb:") else {
            let is_path = text.starts_with("/dev/") && !text.split('/').any(|part| part == "..");
            return if is_path { Ok(Self::Path(text.to_owned())) } else { Err(error()) };
        };
        let (numbers, serial) = name.split_once('/').unwrap_or((name, ""));
        let number = |digits: &str| {
            let is_number = digits.len() == 4 && digits.bytes().all(|it| it.is_ascii_hexdigit());
            is_number.then(|| u16::from_str_radix(digits, 16).ok()).flatten()
        };
        let ids =
            numbers.split_once(':').map(|(vendor, product)| (number(vendor), number(product)));
        let Some((Some(vendor), Some(product))) = ids else { return Err(error()) };
        Ok(Self::Usb(UsbDevice { vendor, product, serial: serial.to_owned() }))
    }
}

impl FromStr for DeviceUse {
    type Err = ParseDeviceError;

    /// Parses `SOURCE[:TARGET][:ACCESS]`. A source may contain colons, so the target is recognized
    /// by its leading slash.
    fn from_str(text: &str) -> Result<Self, ParseDeviceError> {
        let error = || ParseDeviceError(text.to_owned());
        let is_access =
            |suffix: &&str| !suffix.is_empty() && suffix.bytes().all(|it| b"rwm".contains(&it));
        let last = text.rsplit_once(':').filter(|(_, suffix)| is_access(suffix));
        let (named, access) = last.unwrap_or((text, DEFAULT_ACCESS));
        let (source, target) = match named.rfind(":/") {
            Some(colon) => (&named[..colon], &named[colon + 1..]),
            None => (named, ""),
        };
        let is_target = target.is_empty()
            || target.starts_with("/dev/") && !target.split('/').any(|part| part == "..");
        let source = source.parse().map_err(|_| error())?;
        if !is_target {
            return Err(error());
        }
        Ok(Self { source, target: target.to_owned(), access: access.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<DeviceUse, ParseDeviceError> {
        text.parse()
    }

    fn usb_device(path: &str, serial: &str) -> NodeDevice {
        let usb = UsbDevice { vendor: 0x10c4, product: 0xea60, serial: serial.to_owned() };
        let names = vec![format!("/dev/serial/by-id/usb-Silicon:Labs_{serial}-if00-port0")];
        NodeDevice { path: path.to_owned(), names, usb: Some(usb) }
    }

    #[test]
    fn devices_parse_as_docker_paths_or_usb_ids() {
        let device = read("/dev/ttyUSB0").expect("a valid device");
        assert_eq!(
            (device.source.to_string().as_str(), &*device.target, &*device.access),
            ("/dev/ttyUSB0", "", "rwm")
        );
        let device = read("/dev/a:/dev/b:r").expect("a valid device");
        assert_eq!(
            (device.source.to_string().as_str(), &*device.target, &*device.access),
            ("/dev/a", "/dev/b", "r")
        );
        let device = read("usb:10C4:ea60/0001:/dev/zigbee:rw").expect("a valid device");
        assert_eq!(device.source.to_string(), "usb:10c4:ea60/0001");
        assert_eq!((&*device.target, &*device.access), ("/dev/zigbee", "rw"));
        let device =
            read("/dev/serial/by-id/usb-Silicon:Labs_1-if00:/dev/tty9").expect("a valid device");
        assert_eq!(device.source.to_string(), "/dev/serial/by-id/usb-Silicon:Labs_1-if00");
        for invalid in [
            "",
            "ttyUSB0",
            "/etc/passwd",
            "usb:10c4",
            "usb:10c4:ea6",
            "usb:+0c4:ea60",
            "/dev/../etc",
            "/dev/a:/etc/b",
            "/dev/a:/dev/../b",
        ] {
            assert!(read(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_usb_device_is_found_by_id_at_any_path() {
        let bus = NodeDevice { path: "/dev/bus/usb/001/004".to_owned(), ..usb_device("", "7") };
        let devices = [bus, usb_device("/dev/ttyUSB1", "7"), usb_device("/dev/ttyUSB0", "8")];
        let find = |text: &str| {
            let source: DeviceSource = text.parse().expect("a valid device");
            source.find(&devices).map(str::to_owned)
        };
        assert_eq!(find("usb:10c4:ea60").as_deref(), Some("/dev/ttyUSB0"));
        assert_eq!(find("usb:10c4:ea60/7").as_deref(), Some("/dev/ttyUSB1"));
        assert_eq!(find("usb:10c4:ea60/9"), None);
        assert_eq!(find("usb:10c4:ea61"), None);
        let name = "/dev/serial/by-id/usb-Silicon:Labs_7-if00-port0";
        assert_eq!(find(name).as_deref(), Some("/dev/bus/usb/001/004"), "the first of that name");
        assert_eq!(find("/dev/bus/usb").as_deref(), Some("/dev/bus/usb"), "a device directory");
        assert_eq!(find("/dev/ttyUSB"), None);
    }

    #[test]
    fn standard_devices_exist_on_every_node() {
        for path in [
            "/dev/null",
            "/dev/net/tun",
            "/dev/fuse",
            "/dev/tty",
            "/dev/tty1",
            "/dev/loop12",
            "/dev/vcsa1",
        ] {
            assert!(NodeDevice::is_standard_device(path), "{path}");
        }
        for path in ["/dev/ttyUSB0", "/dev/ttyAMA0", "/dev/gpiomem", "/dev/video0", "/dev", "null"]
        {
            assert!(!NodeDevice::is_standard_device(path), "{path}");
        }
    }
}
