//! The kinds of image.

use std::fmt;

use clap::ValueEnum;

/// The target of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Raspberry Pi 3, 4, 5, Zero 2 W and Compute Module 4
    Rpi,
    /// QEMU's 64-bit ARM machine
    QemuArm64,
    /// QEMU's x86-64 machine
    #[value(name = "qemu-x86_64")]
    QemuX86,
}

/// The origin of a Raspberry Pi image's kernel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kernel {
    /// Debian's kernel
    #[default]
    Debian,
    /// Raspberry Pi's own kernel, for `--board rpi` (untried)
    Raspberrypi,
}

impl Kind {
    /// Rust's name of the architecture.
    pub(crate) fn arch(self) -> &'static str {
        match self {
            Self::Rpi | Self::QemuArm64 => "aarch64",
            Self::QemuX86 => "x86_64",
        }
    }

    /// Debian's name of the architecture.
    pub(crate) fn debian_arch(self) -> &'static str {
        match self {
            Self::Rpi | Self::QemuArm64 => "arm64",
            Self::QemuX86 => "amd64",
        }
    }

    /// The file name prefix of its profiles in `hardware/`.
    pub(crate) fn boards(self) -> &'static str {
        match self {
            Self::Rpi => "raspberry-pi-",
            Self::QemuArm64 => "qemu-arm64",
            Self::QemuX86 => "qemu-x86_64",
        }
    }

    /// The single line of `cmdline.txt`. It disables the kernel's crypto self-tests, which account
    /// for more than half of a boot's instructions. No Pi is verified, so a Pi does not boot quietly.
    pub(crate) fn command_line(self) -> &'static str {
        match self {
            Self::Rpi => concat!(
                "console=ttyS1,115200 console=ttyAMA10,115200 console=tty0 ",
                // USB-to-SATA and USB-to-NVMe bridges whose UAS mode is unreliable.
                "usb-storage.quirks=174c:55aa:u,174c:225c:u,152d:0562:u,152d:0578:u,152d:0583:u,",
                "152d:1561:u,152d:a578:u,152d:a583:u,2109:0715:u,0bda:9201:u ",
                "panic=10 cryptomgr.notests=1\n"
            ),
            Self::QemuArm64 => "console=ttyAMA0 panic=10 cryptomgr.notests=1 quiet\n",
            Self::QemuX86 => "console=ttyS0 panic=10 cryptomgr.notests=1 quiet\n",
        }
    }

    /// `config.txt` of a slot. `initramfs` has no equals sign; nothing may follow a value.
    pub(crate) fn settings(self) -> &'static str {
        match self {
            Self::Rpi => include_str!("../../hardware/config.txt"),
            Self::QemuArm64 | Self::QemuX86 => {
                "kernel=kernel8.img\ninitramfs bramble.cpio followkernel\n"
            }
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Rpi => "rpi",
            Self::QemuArm64 => "qemu-arm64",
            Self::QemuX86 => "qemu-x86_64",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a longer value, `usb-storage` fails to load.
    #[test]
    fn usb_storage_quirks_fit_the_buffer_of_the_driver() {
        let mut arguments = Kind::Rpi.command_line().split_whitespace();
        let quirks =
            arguments.find_map(|argument| argument.strip_prefix("usb-storage.quirks=")).unwrap();
        assert!(quirks.len() < 128, "{} bytes", quirks.len());
    }
}
