//! A new, empty data file system.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use flate2::read::GzDecoder;

/// The size of one write.
const CHUNK: usize = 1 << 20;
/// The block with the superblock.
const FIRST_BLOCK: u64 = 4096;
/// The size of the template file system. Further bytes are ignored.
const BYTES_MAX: u64 = 128 << 20;

/// The data partition could not be formatted.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The image's empty file system cannot be read.
    #[error("cannot read the file system template {}", path.display())]
    Template {
        /// The template's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The partition cannot be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// The partition's device.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Writes an empty file system to a partition, calling `keep_alive` periodically.
///
/// The superblock is written last, so that a partition looks unformatted after a power cut.
/// Unchanged chunks are skipped to reduce wear.
pub fn format(
    template: &Path,
    partition: &Path,
    keep_alive: &mut dyn FnMut(),
) -> Result<(), FormatError> {
    let read_error = |source| FormatError::Template { path: template.to_owned(), source };
    let write_error = |source| FormatError::Write { path: partition.to_owned(), source };

    let mut content = unpack(template).map_err(read_error)?;
    let disk = OpenOptions::new().read(true).write(true).open(partition).map_err(write_error)?;

    let first_block = chunk(&mut content.by_ref().take(FIRST_BLOCK)).map_err(read_error)?;
    write_if_changed(&disk, 0, &vec![0; first_block.len()]).map_err(write_error)?;
    disk.sync_all().map_err(write_error)?;
    let mut at = first_block.len();
    loop {
        keep_alive();
        let bytes = chunk(&mut content).map_err(read_error)?;
        if bytes.is_empty() {
            break;
        }
        write_if_changed(&disk, at, &bytes).map_err(write_error)?;
        at += bytes.len();
    }
    disk.sync_all().map_err(write_error)?;
    write_if_changed(&disk, 0, &first_block).map_err(write_error)?;
    disk.sync_all().map_err(write_error)
}

/// The bytes of the empty file system.
pub(super) fn unpack(template: &Path) -> io::Result<impl Read> {
    Ok(GzDecoder::new(File::open(template)?).take(BYTES_MAX))
}

/// Reads up to one mebibyte.
pub(super) fn chunk(content: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(CHUNK);
    content.take(CHUNK as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Writes `bytes` unless the disk already has them.
fn write_if_changed(disk: &File, at: usize, bytes: &[u8]) -> io::Result<()> {
    let at = u64::try_from(at).unwrap_or(u64::MAX);
    let mut existing = vec![0; bytes.len()];
    let is_unchanged = disk.read_exact_at(&mut existing, at).is_ok() && existing == bytes;
    if is_unchanged { Ok(()) } else { disk.write_all_at(bytes, at) }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write};

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    #[test]
    fn formatting_overwrites_any_previous_content() {
        let directory = tempfile::tempdir().unwrap();
        let (template, partition) = (directory.path().join("t.gz"), directory.path().join("p"));
        let mut content = vec![0; 3 * CHUNK + 17];
        content[1080] = 0x53;
        content[2 * CHUNK + 5] = 7;
        let mut encoder = GzEncoder::new(File::create(&template).unwrap(), Compression::fast());
        encoder.write_all(&content).unwrap();
        encoder.finish().unwrap();
        fs::write(&partition, vec![0xaa; 4 * CHUNK]).unwrap();

        let mut calls = 0;
        format(&template, &partition, &mut || calls += 1).unwrap();
        let written = fs::read(&partition).unwrap();
        assert!(written[..content.len()] == content, "the template was not written");
        assert!(written[content.len()..].iter().all(|byte| *byte == 0xaa));
        assert!(calls >= 3);
    }

    #[test]
    fn a_truncated_template_leaves_no_superblock() {
        let directory = tempfile::tempdir().unwrap();
        let (template, partition) = (directory.path().join("t.gz"), directory.path().join("p"));
        let noise: Vec<u8> =
            (0..=250).map(|at: u8| at.wrapping_mul(at)).cycle().take(3 * CHUNK).collect();
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&noise).unwrap();
        let compressed = encoder.finish().unwrap();
        fs::write(&template, &compressed[..compressed.len() - 40]).unwrap();
        fs::write(&partition, vec![0xaa; 3 * CHUNK]).unwrap();
        let result = format(&template, &partition, &mut || {});
        assert!(matches!(result, Err(FormatError::Template { .. })), "{result:?}");
        let written = fs::read(&partition).unwrap();
        assert!(written[..4096].iter().all(|byte| *byte == 0));
    }
}
