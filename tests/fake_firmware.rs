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
struct SavedState {
    try_once: bool,
}

/// The firmware of one machine.
#[derive(Debug, Clone)]
pub struct FakeFirmware {
    image: PathBuf,
    state_path: PathBuf,
    has_flag: bool,
    /// The model filter for sections of `config.txt`, such as `pi3`.
    model: String,
}

impl FakeFirmware {
    /// Firmware that boots `image` and supports the boot-once flag.
    pub fn new(image: &Path) -> Self {
        let mut state_path = image.to_owned();
        state_path.as_mut_os_string().push(".firmware");
        Self { image: image.to_owned(), state_path, has_flag: true, model: "qemu".to_owned() }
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
    pub fn set_trial_flag(&self) -> io::Result<()> {
        self.save_state(&SavedState { try_once: true })
    }

    /// Selects a slot and extracts its kernel and initramfs to the directory `destination`.
    pub fn boot(&self, reset: Reset, destination: &Path) -> io::Result<Boot> {
        let image = Image::open(&self.image)?;
        let mut state = self.load_state();
        let is_requested = image.sector(EMULATOR_SECTOR)?[..16] == *emulator::REQUEST;
        let is_trial = self.has_flag && reset == Reset::Reboot && (state.try_once || is_requested);
        state.try_once = false;
        self.advertise_flag(&image)?;
        self.save_state(&state)?;
        self.load(&image, boot_partition(&image, is_trial)?, is_trial, destination)
    }

    fn load(
        &self,
        image: &Image,
        partition: u32,
        is_trial: bool,
        destination: &Path,
    ) -> io::Result<Boot> {
        let missing = |message: String| io::Error::new(io::ErrorKind::NotFound, message);
        let slot = Slot::of_partition(partition)
            .ok_or_else(|| missing(format!("partition {partition} is no slot")))?;
        let text = image.text(partition, "config.txt")?;
        let config = Config::parse(&text, partition, &self.model);
        fs::create_dir_all(destination)?;
        let extract = |name: &str| -> io::Result<PathBuf> {
            let path = destination.join(name);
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
            kernel: extract(&config.kernel)?,
            initramfs: config.initramfs.as_deref().map(extract).transpose()?,
            cmdline,
            slot,
            is_trial,
            watchdog_seconds: config.watchdog_seconds,
        })
    }

    /// Clears any request and advertises whether the flag is supported.
    fn advertise_flag(&self, image: &Image) -> io::Result<()> {
        let expected = match self.has_flag {
            true => emulator::sector(emulator::OFFER),
            false => [0; 512],
        };
        match image.sector(EMULATOR_SECTOR)? == expected {
            true => Ok(()),
            false => image.write_sector(EMULATOR_SECTOR, &expected),
        }
    }

    fn load_state(&self) -> SavedState {
        let bytes = fs::read(&self.state_path).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    fn save_state(&self, state: &SavedState) -> io::Result<()> {
        fs::write(&self.state_path, serde_json::to_vec(state)?)
    }
}

/// Parses `autoboot.txt` independently of the code that writes it.
fn boot_partition(image: &Image, is_trial: bool) -> io::Result<u32> {
    let text = image.text(1, "autoboot.txt")?;
    let text = text.get(..512).unwrap_or(&text);
    let (mut selected, mut is_active) = (None, true);
    for line in text.lines().map(str::trim) {
        match line {
            "[all]" => is_active = true,
            "[tryboot]" => is_active = is_trial,
            _ if line.starts_with('[') => is_active = false,
            _ => {
                let number = line.strip_prefix("boot_partition=");
                let number = number.filter(|_| is_active).and_then(|number| number.parse().ok());
                selected = number.or(selected);
            }
        }
    }
    selected.ok_or_else(|| io::Error::other("autoboot.txt names no boot_partition"))
}
