//! The settings partition, with `autoboot.txt` and `bramble.toml`.

use anyhow::Result;
use bramble_host::{slot::Slot, status_file, update::Autoboot};

use crate::{deb::Tree, fat::Volume, kind::Kind};

const LABEL: &str = "BRAMBLE";
const ID: u32 = 0xb4a4_b1e0;
const MEBIBYTES: usize = 64;

const CONFIG: &str = "# This file is not used. See README.txt, and [board] in bramble.toml.\r\n";

/// The template, which `bramble card --reset` also writes.
const SETTINGS: &str = include_str!("../../../firmware/config/src/bramble.toml");
/// The padded size of `bramble.toml`, so that it can be edited in place.
const SETTINGS_BYTES: usize = 16 * 1024;
const README: &str = include_str!("../../../firmware/config/src/README.txt");

/// The partition's file system.
pub(super) fn volume(kind: Kind, packages: &Tree) -> Result<Volume> {
    let mut volume = Volume::new(LABEL, ID, MEBIBYTES);
    if kind == Kind::Rpi {
        // The Pi 3 and the Zero 2 W load it only from this partition.
        volume.file("bootcode.bin", packages.expect("usr/lib/raspi-firmware/bootcode.bin")?);
    }
    // One sector, so that a single write commits an update.
    volume.file("autoboot.txt", Autoboot { default: Slot::A }.to_bytes());
    // The firmware treats a partition as bootable only if this file exists.
    volume.file("config.txt", CONFIG);
    let mut settings = SETTINGS.as_bytes().to_vec();
    settings.resize(SETTINGS_BYTES.max(settings.len()), b'\n');
    volume.file("bramble.toml", settings);
    volume.file("README.txt", README.replace('\n', "\r\n"));
    volume.file(status_file::FILE.name, status_file::FILE.content(status_file::NEVER_BOOTED));
    Ok(volume)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn autoboot_txt_is_one_sector() {
        let volume = volume(Kind::QemuArm64, &Tree::default()).unwrap();
        let sizes: Vec<_> = volume.files().collect();
        assert!(sizes.contains(&("autoboot.txt", 512)));
        assert!(sizes.contains(&("config.txt", CONFIG.len())));
    }

    #[test]
    fn a_new_cards_settings_are_empty_and_padded() {
        let settings: toml::Table = toml::from_str(SETTINGS).unwrap();
        let has_values =
            |section: &toml::Value| section.as_table().is_none_or(|table| !table.is_empty());
        assert!(!settings.values().any(has_values), "{settings:?}");
        assert!(SETTINGS.len() < SETTINGS_BYTES / 2);
    }
}
