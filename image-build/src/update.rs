//! Update files: `cargo update-file`.

use std::{
    fs::File,
    io::{self, BufWriter, Cursor, Seek, Write},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, bail};
use bramble_cluster::Digest;
use bramble_host::update::{Compression, Content, Header, write_head};
use clap::Args;
use fatfs::{FileSystem, FsOptions};
use flate2::write::GzEncoder;
use minisign::SecretKey;
use ring::digest::{SHA256, digest};
use semver::Version;

use crate::{keys, kind::Kind, output};

/// The size of a slot partition.
const SLOT_BYTES_MAX: usize = 128 << 20;
/// The board families that an update can target.
const BOARDS: [&str; 3] = ["rpi", "qemu-arm64", "qemu-x86_64"];

/// Create a signed OS update from a slot image
#[derive(Debug, Args)]
pub(crate) struct UpdateFile {
    /// Slot image, or an SD card image whose first slot is used
    #[arg(long, value_name = "FILE")]
    slot: PathBuf,
    /// Target board
    #[arg(long, value_parser = BOARDS)]
    board: String,
    /// Firmware version
    #[arg(long)]
    version: Version,
    /// Anti-rollback counter; must increase with each update (default: the current Unix time)
    #[arg(long)]
    counter: Option<u64>,
    /// Private signing key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Output file
    #[arg(long, value_name = "FILE.bup")]
    out: PathBuf,
}

impl UpdateFile {
    /// An update for a kind of board, with the time as its counter.
    pub(crate) fn of_slot(
        slot: PathBuf,
        board: Kind,
        version: &str,
        key: PathBuf,
        out: PathBuf,
    ) -> Result<Self> {
        let version = version.parse().with_context(|| format!("invalid version `{version}`"))?;
        Ok(Self { slot, board: board.to_string(), version, counter: None, key, out })
    }

    /// Writes the update and prints a summary.
    pub(crate) fn run(self) -> Result<()> {
        let key = keys::read_secret(&self.key)?;
        let slot = extract_slot(output::read(&self.slot)?)?;
        let counter = match self.counter {
            Some(counter) => counter,
            None => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs(),
        };
        let mut body = GzEncoder::new(Vec::new(), flate2::Compression::best());
        body.write_all(&slot)?;
        let body = body.finish()?;
        let header = Header {
            board: self.board,
            version: self.version,
            counter,
            compression: Compression::Gzip,
            slot: content(&slot),
            body: content(&body),
        };
        write(&self.out, &header, &body, &key)
            .with_context(|| format!("cannot write {}", self.out.display()))?;
        println!(
            "{}: {} {} ({counter}), {:.1} MiB of {:.1}",
            self.out.display(),
            header.board,
            header.version,
            mebibytes(header.body.bytes),
            mebibytes(header.slot.bytes)
        );
        Ok(())
    }
}

fn write(path: &Path, header: &Header, body: &[u8], key: &SecretKey) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    write_head(&mut file, header, |bytes| keys::sign(key, bytes, "Bramble update"))?;
    file.write_all(body)?;
    file.into_inner()?.sync_all()
}

/// Returns a slot image unchanged, or extracts the first slot from an SD card image.
fn extract_slot(mut bytes: Vec<u8>) -> Result<Vec<u8>> {
    const SLOT_ENTRY: usize = 446 + 16;
    let number = |offset: usize| -> Option<usize> {
        let number = bytes.get(offset..offset + 4)?.try_into().ok()?;
        usize::try_from(u32::from_le_bytes(number)).ok()?.checked_mul(512)
    };
    // A card's first partition starts at 4 MiB and is FAT32, as is the slot that follows it.
    let is_card = bytes.get(446 + 4) == Some(&0x0c)
        && bytes.get(SLOT_ENTRY + 4) == Some(&0x0c)
        && number(446 + 8) == Some(4 << 20);
    if is_card {
        let (start, length) = (number(SLOT_ENTRY + 8), number(SLOT_ENTRY + 12));
        let end = start.zip(length).and_then(|(start, length)| start.checked_add(length));
        let slot = start.zip(end).and_then(|(start, end)| bytes.get(start..end));
        bytes =
            slot.context("the disk image is truncated before the end of its first slot")?.to_vec();
        remove_slot_label(&mut bytes).context("failed to read cmdline.txt in the first slot")?;
    }
    let is_fat = bytes.get(510..512) == Some(&[0x55, 0xaa]);
    if bytes.len() > SLOT_BYTES_MAX || !bytes.len().is_multiple_of(512) || !is_fat {
        bail!(
            "invalid slot image: expected a FAT file system of at most {} MiB",
            SLOT_BYTES_MAX >> 20
        );
    }
    Ok(bytes)
}

/// Removes the name of a card's slot. Earlier releases write an update to either slot unchanged.
fn remove_slot_label(slot: &mut [u8]) -> io::Result<()> {
    let file_system = FileSystem::new(Cursor::new(slot), FsOptions::new())?;
    let mut file = file_system.root_dir().open_file("cmdline.txt")?;
    let line = io::read_to_string(&mut file)?;
    let (labels, arguments): (Vec<_>, Vec<_>) =
        line.split_whitespace().partition(|argument| argument.starts_with("bramble.slot="));
    if !labels.is_empty() {
        file.rewind()?;
        writeln!(file, "{}", arguments.join(" "))?;
        file.truncate()?;
    }
    drop(file);
    file_system.unmount()
}

pub(crate) fn content(bytes: &[u8]) -> Content {
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(digest(&SHA256, bytes).as_ref());
    Content { bytes: bytes.len() as u64, sha256: Digest::from_bytes(sha256) }
}

fn mebibytes(bytes: u64) -> f64 {
    let kibibytes = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
    f64::from(kibibytes) / 1024.0
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bramble_host::update::{Trust, read_head};
    use minisign::KeyPair;

    use super::*;

    fn slot() -> Vec<u8> {
        slot_with("quiet\n")
    }

    fn slot_with(command_line: &str) -> Vec<u8> {
        let mut slot = Cursor::new(vec![0; 1 << 20]);
        fatfs::format_volume(&mut slot, fatfs::FormatVolumeOptions::new()).unwrap();
        slot.rewind().unwrap();
        let file_system = FileSystem::new(&mut slot, FsOptions::new()).unwrap();
        write!(file_system.root_dir().create_file("cmdline.txt").unwrap(), "{command_line}")
            .unwrap();
        drop(file_system);
        slot.into_inner()
    }

    #[test]
    fn a_node_that_trusts_the_key_reads_the_update() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let pair = KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519).unwrap();
        fs::write(path("it.pub"), pair.pk.to_box().unwrap().into_string()).unwrap();
        fs::write(path("it.key"), pair.sk.to_box(None).unwrap().into_string()).unwrap();
        fs::write(path("slot"), slot()).unwrap();
        let options = UpdateFile {
            slot: path("slot"),
            board: "rpi".to_owned(),
            version: Version::new(1, 2, 3),
            counter: Some(7),
            key: path("it.key"),
            out: path("it.bup"),
        };
        options.run().unwrap();
        let mut file = File::open(path("it.bup")).unwrap();
        let header = read_head(&mut file, &Trust::read(directory.path()).unwrap()).unwrap();
        assert_eq!((header.counter, header.slot), (7, content(&slot())));
        assert_eq!(header.version.to_string(), "1.2.3");
    }

    #[test]
    fn a_cards_first_slot_is_extracted_and_invalid_input_rejected() {
        let mut card = vec![0; 6 << 20];
        for (entry, start, length) in [(446, 8192_u32, 8_u32), (462, 9000, 2048)] {
            card[entry + 4] = 0x0c;
            card[entry + 8..entry + 12].copy_from_slice(&start.to_le_bytes());
            card[entry + 12..entry + 16].copy_from_slice(&length.to_le_bytes());
        }
        card[9000 * 512..][..1 << 20].copy_from_slice(&slot());
        assert_eq!(extract_slot(card.clone()).unwrap(), slot());
        card[9000 * 512..][..1 << 20]
            .copy_from_slice(&slot_with("quiet bramble.slot=a panic=10\n"));
        let update = Cursor::new(extract_slot(card.clone()).unwrap());
        let file_system = FileSystem::new(update, FsOptions::new()).unwrap();
        let file = file_system.root_dir().open_file("cmdline.txt").unwrap();
        assert_eq!(io::read_to_string(file).unwrap(), "quiet panic=10\n");
        card.truncate(9001 * 512);
        assert!(extract_slot(card).is_err());
        assert!(extract_slot(vec![0; 4096]).is_err());
        assert!(extract_slot(b"short".to_vec()).is_err());
    }
}
