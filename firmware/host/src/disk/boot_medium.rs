//! The kind of disk that a Raspberry Pi's bootloader started the system from.

use std::{fmt, fs, time::Duration};

use crate::{SystemPaths, profile};

/// The bootloader's `BOOT_ORDER` digit for the mode that loaded the kernel.
const BOOT_MODE: &str = "device-tree/chosen/bootloader/boot-mode";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BootMedium {
    /// An SD card or eMMC.
    Mmc,
    Usb,
    Nvme,
    /// The bootloader names none, or the system came over the network.
    Unknown,
}

impl BootMedium {
    pub(super) fn read(paths: &SystemPaths) -> Self {
        // The modes are defined by the EEPROM bootloader, which a Pi 3 or Zero 2 W does not have.
        if profile::compatible(&paths.sources).iter().any(|name| name == "brcm,bcm2837") {
            return Self::Unknown;
        }
        let bytes = fs::read(paths.sources.proc.join(BOOT_MODE)).unwrap_or_default();
        match bytes.try_into().map(u32::from_be_bytes) {
            Ok(1) => Self::Mmc,
            Ok(4 | 5) => Self::Usb,
            Ok(6) => Self::Nvme,
            _ => Self::Unknown,
        }
    }

    /// Whether a disk with this kernel name can be the one that booted.
    pub(super) fn includes(self, disk: &str) -> bool {
        disk.starts_with(match self {
            Self::Mmc => "mmcblk",
            Self::Usb => "sd",
            Self::Nvme => "nvme",
            Self::Unknown => "",
        })
    }

    /// How long the disk has to appear. Bridges reset and hard disks spin up again under Linux.
    pub(super) const fn timeout(self) -> Duration {
        match self {
            Self::Usb | Self::Nvme => Duration::from_secs(60),
            Self::Mmc | Self::Unknown => Duration::from_secs(10),
        }
    }
}

impl fmt::Display for BootMedium {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Mmc | Self::Unknown => "SD card",
            Self::Usb => "USB boot disk",
            Self::Nvme => "NVMe boot disk",
        })
    }
}
