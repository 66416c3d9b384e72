//! `status.txt` on the settings partition: why a node did not appear, readable on any computer.
//!
//! The file keeps its length, so a write changes no FAT metadata and a power cut cannot damage the
//! file system.

use std::{io, path::Path};

use crate::{
    SystemPaths,
    disk::{Disk, SECTOR},
    fat32::{Fat32Error, Volume},
    update::{self, Medium},
};

/// The file's name.
pub const NAME: &str = "status.txt";
/// The file's length on a new card.
pub const BYTES: usize = 8 * 1024;
/// The text on a new card, and of a node without problems.
pub const NO_PROBLEMS: &str = "\
Bramble has recorded no problems on this card.

If the node does not appear, leave it powered for two minutes and read this file again.
If this text is unchanged, Bramble did not start: attach a screen or a serial console.
";

/// The status file could not be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteStatusError {
    /// The disk cannot be written.
    #[error("cannot open the boot disk")]
    Open(#[source] io::Error),
    /// The partition is unusable, or has no such file.
    #[error("cannot update {NAME}")]
    Update(#[source] Fat32Error),
}

/// Stores `text` on a disk, truncated to the file's length. Returns whether it differed. Blocks.
pub fn write(paths: &SystemPaths, device: &Path, text: &str) -> Result<bool, WriteStatusError> {
    let name = device.file_name().unwrap_or_default().to_string_lossy();
    let extent = Disk::named(paths, &name).extent(1);
    let extent = extent.ok_or_else(|| WriteStatusError::Open(io::ErrorKind::NotFound.into()))?;
    let mut medium = update::Disk::open(device).map_err(WriteStatusError::Open)?;
    replace(&mut medium, (extent.start * SECTOR, extent.length * SECTOR), text)
        .map_err(WriteStatusError::Update)
}

fn replace(
    medium: &mut dyn Medium,
    (start, length): (u64, u64),
    text: &str,
) -> Result<bool, Fat32Error> {
    let mut volume = Volume::open(medium, start, length)?;
    let entry = volume.find(NAME)?;
    let stored = volume.read(&entry)?;
    let content = padded(text, stored.len());
    if content == stored {
        return Ok(false);
    }
    volume.replace(&entry, &content).map(|()| true)
}

/// The content of a status file of `length` bytes.
pub fn padded(text: &str, length: usize) -> Vec<u8> {
    let mut content = text.as_bytes()[..text.floor_char_boundary(length)].to_vec();
    content.resize(length, b'\n');
    content
}

#[cfg(test)]
mod tests {
    use std::{fs, process::Command};

    use super::*;

    const LENGTH: u64 = 34 << 20;

    fn partition(directory: &Path) -> update::Disk {
        let (image, file) = (directory.join("image"), directory.join(NAME));
        fs::File::create(&image).unwrap().set_len(LENGTH).unwrap();
        fs::write(&file, padded(NO_PROBLEMS, BYTES)).unwrap();
        let run = |command: &mut Command| assert!(command.output().unwrap().status.success());
        run(Command::new("mkfs.fat").args(["-F", "32"]).arg(&image));
        run(Command::new("mcopy").arg("-i").args([&image, &file]).arg("::"));
        update::Disk::open(&image).unwrap()
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn only_a_changed_text_is_written_and_the_length_stays() {
        let directory = tempfile::tempdir().unwrap();
        let mut medium = partition(directory.path());
        let long = format!("x{}", "é".repeat(BYTES));
        for (text, is_written) in
            [(NO_PROBLEMS, false), (&long, true), (&long, false), ("no cable", true)]
        {
            assert_eq!(replace(&mut medium, (0, LENGTH), text).unwrap(), is_written);
            let mut volume = Volume::open(&mut medium, 0, LENGTH).unwrap();
            let entry = volume.find(NAME).unwrap();
            let stored = String::from_utf8(volume.read(&entry).unwrap()).unwrap();
            assert!(stored.len() == BYTES && text.starts_with(stored.trim_end()), "{stored}");
        }
    }
}
