//! A stub of the Raspberry Pi's boot firmware, for emulators and tests.
//!
//! It reads a disk image as the firmware does: the partition table, `autoboot.txt` on the first
//! partition, then `config.txt`, `cmdline.txt`, kernel and initramfs of the selected slot. Like the
//! firmware, it preserves the boot-once flag across a reboot.
//!
//! An emulator has no mailbox, so a guest sets the flag through the card. The stub advertises
//! support in a sector before the first partition, and the guest overwrites it with a request.

mod config;
mod image;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use bramble_host::{
    slot::Slot,
    update::{EMULATOR_SECTOR, emulator},
};
use serde::{Deserialize, Serialize};

pub use config::Config;
use image::Image;

/// The reset reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reset {
    /// A power cycle, which clears the boot-once flag.
    Power,
    /// The kernel rebooted.
    Reboot,
    /// The watchdog expired.
    Watchdog,
}

/// The selected boot files and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Boot {
    /// The kernel's file.
    pub kernel: PathBuf,
    /// The initramfs' file.
    pub initramfs: Option<PathBuf>,
    /// The kernel command line; `bramble.slot=` identifies the slot that it came from.
    pub cmdline: String,
    /// The slot.
    pub slot: Slot,
    /// Whether the boot-once flag selected the slot.
    pub is_trial: bool,
    /// The watchdog timeout in seconds.
    pub watchdog_seconds: Option<u32>,
}

/// State that survives a reset, stored beside the image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Memory {
    try_once: bool,
}

/// The firmware of one machine.
#[derive(Debug, Clone)]
pub struct FakeFirmware {
    image: PathBuf,
    memory: PathBuf,
    has_flag: bool,
    /// The model filter for sections of `config.txt`, such as `pi3`.
    model: String,
}

impl FakeFirmware {
    /// Firmware that boots `image` and supports the boot-once flag.
    pub fn new(image: &Path) -> Self {
        let mut memory = image.to_owned();
        memory.as_mut_os_string().push(".firmware");
        Self { image: image.to_owned(), memory, has_flag: true, model: "qemu".to_owned() }
    }

    /// Disables the boot-once flag, as on old firmware.
    pub fn without_flag(mut self) -> Self {
        self.has_flag = false;
        self
    }

    /// Selects a model by the name of its section in `config.txt`.
    pub fn of_model(mut self, model: &str) -> Self {
        model.clone_into(&mut self.model);
        self
    }

    /// Sets the flag, as the mailbox and Raspberry Pi's own kernel do.
    pub fn try_once(&self) -> io::Result<()> {
        self.keep(&Memory { try_once: true })
    }

    /// Selects a slot and extracts its kernel and initramfs to the directory `into`.
    pub fn boot(&self, reset: Reset, into: &Path) -> io::Result<Boot> {
        let image = Image::open(&self.image)?;
        let mut memory = self.recall();
        let is_asked = image.sector(EMULATOR_SECTOR)?[..16] == *emulator::REQUEST;
        let is_trial = self.has_flag && reset == Reset::Reboot && (memory.try_once || is_asked);
        memory.try_once = false;
        self.leave_offer(&image)?;
        self.keep(&memory)?;
        self.load(&image, boot_partition(&image, is_trial)?, is_trial, into)
    }

    fn load(&self, image: &Image, partition: u32, is_trial: bool, into: &Path) -> io::Result<Boot> {
        let missing = |what: String| io::Error::new(io::ErrorKind::NotFound, what);
        let slot = Slot::of_partition(partition)
            .ok_or_else(|| missing(format!("partition {partition} is no slot")))?;
        let text = image.text(partition, "config.txt")?;
        let config = Config::parse(&text, partition, &self.model);
        fs::create_dir_all(into)?;
        let take = |name: &str| -> io::Result<PathBuf> {
            let path = into.join(name);
            fs::write(&path, image.file(partition, name)?)?;
            Ok(path)
        };
        let mut cmdline = image.text(partition, &config.cmdline)?.trim().to_owned();
        // A slot that names itself gets no help, as with an old EEPROM. For other slots, this
        // replaces the partition number in the device tree.
        if !cmdline.contains("bramble.slot=") {
            cmdline = format!("{cmdline} bramble.slot={slot}");
        }
        Ok(Boot {
            kernel: take(&config.kernel)?,
            initramfs: config.initramfs.as_deref().map(take).transpose()?,
            cmdline,
            slot,
            is_trial,
            watchdog_seconds: config.watchdog_seconds,
        })
    }

    /// Clears any request and advertises whether the flag is supported.
    fn leave_offer(&self, image: &Image) -> io::Result<()> {
        let wanted = match self.has_flag {
            true => emulator::sector(emulator::OFFER),
            false => [0; 512],
        };
        match image.sector(EMULATOR_SECTOR)? == wanted {
            true => Ok(()),
            false => image.write_sector(EMULATOR_SECTOR, &wanted),
        }
    }

    fn recall(&self) -> Memory {
        let bytes = fs::read(&self.memory).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    fn keep(&self, memory: &Memory) -> io::Result<()> {
        fs::write(&self.memory, serde_json::to_vec(memory)?)
    }
}

/// Parses `autoboot.txt` independently of the code that writes it.
fn boot_partition(image: &Image, is_trial: bool) -> io::Result<u32> {
    let text = image.text(1, "autoboot.txt")?;
    let text = text.get(..512).unwrap_or(&text);
    let (mut chosen, mut is_for_us) = (None, true);
    for line in text.lines().map(str::trim) {
        match line {
            "[all]" => is_for_us = true,
            "[tryboot]" => is_for_us = is_trial,
            _ if line.starts_with('[') => is_for_us = false,
            _ => {
                let number = line.strip_prefix("boot_partition=");
                let number = number.filter(|_| is_for_us).and_then(|number| number.parse().ok());
                chosen = number.or(chosen);
            }
        }
    }
    chosen.ok_or_else(|| io::Error::other("autoboot.txt names no boot_partition"))
}
