//! The first partition: what chooses the slot, and the file that owners edit.

use anyhow::Result;
use bramble_host::{slot::Slot, status_file, update::Autoboot};

use crate::{deb::Tree, fat::Volume, kind::Kind};

const LABEL: &str = "BRAMBLE";
const ID: u32 = 0xb4a4_b1e0;
const MEBIBYTES: usize = 64;

const CONFIG: &str =
    "# This file is not used. Set overlays and kernel_arguments in bramble.toml instead.\r\n";

/// What `bramble card --reset` writes too.
const SETTINGS: &str = include_str!("../../../firmware/config/src/bramble.toml");
/// Room for the owner's settings: whoever edits the file in place need not move it.
const SETTINGS_BYTES: usize = 16 * 1024;
const README: &str = include_str!("../../../firmware/config/src/README.txt");

/// The partition's file system.
pub(super) fn volume(kind: Kind, packages: &Tree) -> Result<Volume> {
    let mut volume = Volume::new(LABEL, ID, MEBIBYTES);
    if kind == Kind::Rpi {
        // The Pi 3 and the Zero 2 W look for it here alone.
        volume.file("bootcode.bin", packages.expect("usr/lib/raspi-firmware/bootcode.bin")?);
    }
    // One sector, so that a single write commits an update.
    volume.file("autoboot.txt", Autoboot { default: Slot::A }.to_bytes());
    // Its being there is what makes the partition one to boot from.
    volume.file("config.txt", CONFIG);
    let mut settings = SETTINGS.as_bytes().to_vec();
    settings.resize(SETTINGS_BYTES.max(settings.len()), b'\n');
    volume.file("bramble.toml", settings);
    volume.file("README.txt", README.replace('\n', "\r\n"));
    let status = status_file::padded(status_file::NO_PROBLEMS, status_file::BYTES);
    volume.file(status_file::NAME, status);
    Ok(volume)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choice_of_a_slot_is_one_sector() {
        let volume = volume(Kind::QemuArm64, &Tree::default()).unwrap();
        let sizes: Vec<_> = volume.files().collect();
        assert!(sizes.contains(&("autoboot.txt", 512)));
        assert!(sizes.contains(&("config.txt", CONFIG.len())));
    }

    #[test]
    fn the_settings_of_a_new_card_say_nothing_yet_and_have_room_to_grow() {
        let settings: toml::Table = toml::from_str(SETTINGS).unwrap();
        let says = |section: &toml::Value| section.as_table().is_none_or(|table| !table.is_empty());
        assert!(!settings.values().any(says), "{settings:?}");
        assert!(SETTINGS.len() < SETTINGS_BYTES / 2);
    }
}
