//! The text files that a node writes to its settings partition, for an owner who cannot reach it.
//!
//! A file never shrinks, so most writes change no FAT metadata.

use std::{io, path::Path};

use crate::{
    SystemPaths,
    disk::{Disk, Extent, SECTOR},
    fat32::{Fat32Error, Volume},
    update::{self, Medium},
};

/// A text file on the settings partition.
#[derive(Debug, Clone, Copy)]
pub struct CardFile {
    /// Its name.
    pub name: &'static str,
    /// Shorter text is padded with empty lines.
    pub min_bytes: usize,
    /// Longer text is truncated.
    pub max_bytes: usize,
}

/// A file could not be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteFileError {
    /// The disk cannot be written.
    #[error("cannot open the boot disk")]
    Open(#[source] io::Error),
    /// The partition is unusable.
    #[error("cannot update {0}")]
    Update(&'static str, #[source] Fat32Error),
}

impl CardFile {
    /// Stores `text` on a disk, unless the file has it already. Returns whether it wrote. Blocks.
    pub fn write(
        self,
        paths: &SystemPaths,
        device: &Path,
        text: &str,
    ) -> Result<bool, WriteFileError> {
        let name = device.file_name().unwrap_or_default().to_string_lossy();
        let extent = Disk::named(paths, &name).extent(1);
        let extent = extent.ok_or_else(|| WriteFileError::Open(io::ErrorKind::NotFound.into()))?;
        let mut medium = update::Disk::open(device).map_err(WriteFileError::Open)?;
        self.replace(&mut medium, extent, text)
            .map_err(|error| WriteFileError::Update(self.name, error))
    }

    /// The content of a new file with this text.
    pub fn content(self, text: &str) -> Vec<u8> {
        let mut content = text.as_bytes()[..text.floor_char_boundary(self.max_bytes)].to_vec();
        content.resize(content.len().max(self.min_bytes), b'\n');
        content
    }

    fn replace(
        self,
        medium: &mut dyn Medium,
        extent: Extent,
        text: &str,
    ) -> Result<bool, Fat32Error> {
        let mut volume = Volume::open(medium, extent.start * SECTOR, extent.length * SECTOR)?;
        let entry = volume.find_or_create(self.name)?;
        let stored = volume.read(&entry)?;
        let mut content = self.content(text);
        content.resize(content.len().max(stored.len()), b'\n');
        if content == stored {
            return Ok(false);
        }
        volume.replace(&entry, &content).map(|()| true)
    }
}

/// A titled list in such a file.
pub fn section(title: &str, lines: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let lines: String = lines.into_iter().map(|line| format!("  {}\n", line.as_ref())).collect();
    format!("{title}:\n{}\n", if lines.is_empty() { "  none\n" } else { &lines })
}

#[cfg(test)]
mod tests {
    use std::{fs, path::PathBuf, process::Command};

    use super::*;

    const EXTENT: Extent = Extent { start: 0, length: (34 << 20) / SECTOR };
    const FILE: CardFile = CardFile { name: "status.txt", min_bytes: 1024, max_bytes: 4096 };

    fn run(command: &mut Command) -> Vec<u8> {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    /// A partition with other files.
    fn partition(directory: &Path, files: usize) -> PathBuf {
        let image = directory.join("image");
        fs::File::create(&image).unwrap().set_len(EXTENT.length * SECTOR).unwrap();
        run(Command::new("mkfs.fat").args(["-F", "32"]).arg(&image));
        for number in 0..files {
            let file = directory.join(format!("FILE{number}"));
            fs::write(&file, "other").unwrap();
            run(Command::new("mcopy").arg("-i").args([&image, &file]).arg("::"));
        }
        image
    }

    /// Sixteen files fill the first cluster of the root directory.
    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_missing_file_is_created_and_only_a_changed_text_is_written() {
        for files in [0, 15, 16] {
            let directory = tempfile::tempdir().unwrap();
            let image = partition(directory.path(), files);
            let mut medium = update::Disk::open(&image).unwrap();
            let long = format!("x{}", "é".repeat(FILE.max_bytes));
            for (text, is_written) in
                [("started", true), ("started", false), (&long, true), (&long, false), ("ok", true)]
            {
                assert_eq!(FILE.replace(&mut medium, EXTENT, text).unwrap(), is_written);
                let stored = run(Command::new("mtype").arg("-i").arg(&image).arg("::status.txt"));
                let stored = String::from_utf8(stored).unwrap();
                assert_eq!(stored.trim_end(), &text[..text.floor_char_boundary(FILE.max_bytes)]);
                run(Command::new("fsck.fat").arg("-n").arg(&image));
            }
            let listing = run(Command::new("mdir").args(["-b", "-i"]).arg(&image));
            assert_eq!(String::from_utf8(listing).unwrap().lines().count(), files + 1);
        }
    }
}
