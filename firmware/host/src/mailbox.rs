//! Requests to the Raspberry Pi firmware: temperature, throttling and the tryboot flag.
//!
//! They go through sysfs to the kernel's mailbox driver, which serializes them with its own. On
//! Debian's kernel, the module in `hardware/kernel` provides the attributes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::{Sources, profile};

/// The directory of Bramble's kernel module, below `/sys`.
const MODULE: &str = "kernel/bramble_firmware";
/// The kernel's firmware driver, below `/sys`.
const DRIVER: &str = "bus/platform/drivers/raspberrypi-firmware";
/// The reboot flag that selects the `[tryboot]` partition for one boot.
const TRYBOOT_FLAG: &str = "1";

/// The firmware mailbox of a Raspberry Pi.
#[derive(Debug, Clone)]
pub struct Mailbox {
    module: PathBuf,
    throttled: PathBuf,
}

/// A request to the firmware failed.
#[derive(Debug, thiserror::Error)]
pub enum MailboxError {
    /// This machine is not a Raspberry Pi.
    #[error("this board has no firmware mailbox")]
    NoMailbox,
    /// This is a Raspberry Pi whose kernel does not expose the mailbox.
    #[error("the kernel module bramble_firmware is not loaded")]
    NoModule,
    /// The kernel or the firmware returned an error.
    #[error("the firmware request {} failed", .0.display())]
    Request(PathBuf, #[source] io::Error),
}

/// The firmware's undervoltage and throttling flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttled {
    flags: u32,
}

impl Throttled {
    /// Wraps the firmware's value: bits 0 to 3 are current, and 16 to 19 have occurred since boot.
    pub fn from_flags(flags: u32) -> Self {
        Self { flags }
    }

    /// Whether the voltage is too low now.
    pub fn is_undervolted(self) -> bool {
        self.flags & 1 != 0
    }

    /// Whether the CPU is currently throttled, because of heat or undervoltage.
    pub fn is_throttled(self) -> bool {
        self.flags & 0b1110 != 0
    }

    /// Health warnings for current and past conditions.
    pub fn problems(self) -> Vec<String> {
        let warning = |bit: u32, now: &str, before: &str| {
            if self.flags & 1 << bit != 0 {
                Some(now.to_owned())
            } else {
                (self.flags & 1 << (bit + 16) != 0).then(|| before.to_owned())
            }
        };
        let problems = [
            warning(
                0,
                "undervoltage detected: use a better power supply or cable",
                "undervoltage has occurred since boot: use a better power supply or cable",
            ),
            warning(2, "the CPU is throttled", "the CPU has been throttled since boot"),
            warning(
                3,
                "the CPU is too hot: add a heat sink or a fan",
                "the CPU has overheated since boot: add a heat sink or a fan",
            ),
        ];
        problems.into_iter().flatten().collect()
    }
}

impl Mailbox {
    /// Finds the mailbox of this board.
    pub fn open(sources: &Sources) -> Result<Self, MailboxError> {
        let module = sources.sys.join(MODULE);
        let throttled = Some(module.join("throttled")).filter(|path| path.exists());
        match throttled.or_else(|| vendor_attribute(sources)) {
            Some(throttled) => Ok(Self { module, throttled }),
            None if is_raspberry_pi(sources) => Err(MailboxError::NoModule),
            None => Err(MailboxError::NoMailbox),
        }
    }

    /// Reads the undervoltage and throttling state.
    pub fn throttled(&self) -> Result<Throttled, MailboxError> {
        read(&self.throttled, |text| u32::from_str_radix(text, 16).ok()).map(Throttled::from_flags)
    }

    /// Reads the SoC temperature in millidegrees Celsius.
    pub fn temperature(&self) -> Result<i32, MailboxError> {
        read(&self.module.join("temperature"), |text| text.parse().ok())
    }

    /// Whether the firmware answers a request. The attributes exist even if it cannot, as when the
    /// kernel's DMA memory is outside the firmware's reach.
    pub fn responds(&self) -> bool {
        self.throttled().is_ok() || self.temperature().is_ok()
    }

    /// Makes the next reboot, and only that one, start the other slot.
    pub fn try_other_slot_once(&self) -> Result<(), MailboxError> {
        let path = self.module.join("reboot_flags");
        fs::write(&path, TRYBOOT_FLAG).map_err(|error| MailboxError::Request(path, error))
    }
}

/// Whether this board is a Raspberry Pi.
pub fn is_raspberry_pi(sources: &Sources) -> bool {
    profile::compatible(sources).iter().any(|name| name.starts_with("raspberrypi,"))
}

/// The `get_throttled` attribute, which only Raspberry Pi's own kernel has. The name of its
/// device differs between models.
pub(crate) fn vendor_attribute(sources: &Sources) -> Option<PathBuf> {
    let devices = fs::read_dir(sources.sys.join(DRIVER)).ok()?.flatten();
    devices.map(|device| device.path().join("get_throttled")).find(|path| path.exists())
}

fn read<T>(path: &Path, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, MailboxError> {
    fs::read_to_string(path)
        .and_then(|text| parse(text.trim()).ok_or_else(|| io::ErrorKind::InvalidData.into()))
        .map_err(|error| MailboxError::Request(path.to_owned(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(files: &[(&str, &str)]) -> (tempfile::TempDir, Sources) {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let sources = Sources { proc: root.path().to_owned(), sys: root.path().to_owned() };
        (root, sources)
    }

    #[test]
    fn requests_use_the_attributes_of_the_module() {
        let (root, sources) = machine(&[
            ("kernel/bramble_firmware/throttled", "50005\n"),
            ("kernel/bramble_firmware/temperature", "48300\n"),
        ]);
        let mailbox = Mailbox::open(&sources).unwrap();
        assert_eq!(mailbox.throttled().unwrap(), Throttled::from_flags(0x5_0005));
        assert_eq!(mailbox.temperature().unwrap(), 48_300);
        mailbox.try_other_slot_once().unwrap();
        assert_eq!(fs::read(root.path().join(MODULE).join("reboot_flags")).unwrap(), b"1");
    }

    #[test]
    fn the_vendor_kernel_reports_throttling_on_every_model() {
        for device in ["soc:firmware", "soc@107c000000:firmware"] {
            let (_root, sources) = machine(&[(&format!("{DRIVER}/{device}/get_throttled"), "1\n")]);
            assert!(Mailbox::open(&sources).unwrap().throttled().unwrap().is_undervolted());
        }
    }

    #[test]
    fn throttling_flags_become_health_warnings() {
        let now = Throttled::from_flags(0x5_0005);
        assert!(now.is_undervolted() && now.is_throttled());
        assert_eq!(now.problems().len(), 2);
        assert!(now.problems()[0].contains("undervoltage detected"));
        let before = Throttled::from_flags(0x1_0000);
        assert!(!before.is_undervolted());
        assert!(before.problems()[0].contains("undervoltage has occurred"));
        assert_eq!(Throttled::from_flags(0).problems(), Vec::<String>::new());
    }

    #[test]
    fn a_missing_module_is_an_error_only_on_a_raspberry_pi() {
        let (_root, other) = machine(&[("device-tree/compatible", "linux,dummy-virt\0")]);
        assert!(matches!(Mailbox::open(&other), Err(MailboxError::NoMailbox)));
        let (_root, pi) = machine(&[("device-tree/compatible", "raspberrypi,5-model-b\0")]);
        assert!(matches!(Mailbox::open(&pi), Err(MailboxError::NoModule)));
    }
}
