//! Installs an update into the inactive slot.

use std::io::{self, BufReader, Read};

use bramble_cluster::Digest;
use bramble_update::{Compression, Content, Header, ReadHeadError, Trust, read_head};
use flate2::bufread::GzDecoder;
use ring::digest::{Context, SHA256};
use semver::Version;

use super::{
    boot_settings::{BootSettings, SettingsError},
    card::{Card, CardError},
    medium::SECTOR,
};
use crate::{board::Sources, slot::Slot};

/// The chunk size for writing and verification.
const CHUNK_BYTES: usize = 1 << 20;

/// The running OS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningSystem {
    /// Its slot, if known.
    pub slot: Option<Slot>,
    /// The board family, see [`Header::board`].
    pub board: String,
    /// Its version.
    pub version: Version,
    /// The highest counter that this node has committed.
    pub counter: u64,
}

/// An update that has been written and verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Installed {
    /// The slot that holds it.
    pub slot: Slot,
    /// Its header.
    pub header: Header,
    /// The number of bytes that differed and were written.
    pub written: u64,
}

/// An update was not installed. The running and default slots are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The header is invalid or untrusted.
    #[error(transparent)]
    Head(#[from] ReadHeadError),
    /// The running slot is unknown, so neither is safe to write.
    #[error("cannot install the update: the active slot is unknown")]
    UnknownSlot,
    /// A trial boot is in progress.
    #[error("slot {0} is in a trial boot: wait until it is committed, or reboot to roll back")]
    Trial(Slot),
    /// The update is for another board family.
    #[error("the update is for {update}, but this node is {board}")]
    OtherBoard {
        /// The update's board family.
        update: String,
        /// This node's board family.
        board: String,
    },
    /// The update is older than the running OS.
    #[error(
        "the update is older than the running OS: version {update} ({update_counter}), running \
         {running} ({running_counter}); downgrades are not allowed"
    )]
    Older {
        /// The update's version.
        update: Version,
        /// Its counter.
        update_counter: u64,
        /// The running version.
        running: Version,
        /// The highest committed counter.
        running_counter: u64,
    },
    /// The update exceeds the slot, or is not a whole number of sectors.
    #[error("the update has {update} bytes, but a slot on this card holds {slot}")]
    Size {
        /// The update's size.
        update: u64,
        /// The slot's size.
        slot: u64,
    },
    /// The file is truncated or cannot be decompressed.
    #[error("the update is incomplete or corrupt")]
    Body(#[source] io::Error),
    /// The content does not match the signed digest.
    #[error("the update is corrupt: its contents do not match the signed checksum")]
    Digest,
    /// The card cannot be used.
    #[error(transparent)]
    Card(#[from] CardError),
    /// Read-back verification failed.
    #[error("slot {0} failed read-back verification: the SD card is failing, replace it")]
    ReadBack(Slot),
    /// The boot settings of the running slot could not be carried over.
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

impl InstallError {
    /// Whether the update was rejected before anything was written.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Head(_)
                | Self::UnknownSlot
                | Self::Trial(_)
                | Self::OtherBoard { .. }
                | Self::Older { .. }
                | Self::Size { .. }
        )
    }
}

/// This machine's board family, which an update must match.
pub fn family(sources: &Sources) -> String {
    match std::env::consts::ARCH {
        "aarch64" if crate::mailbox::is_raspberry_pi(sources) => "rpi".to_owned(),
        "aarch64" => "qemu-arm64".to_owned(),
        other => format!("qemu-{other}"),
    }
}

/// Installs an update into the inactive slot. `on_progress` receives the completed and total bytes,
/// first for writing and then for verification.
///
/// # Errors
/// If the update is rejected or the disk fails. The default slot never changes.
pub fn install(
    file: &mut dyn Read,
    card: &mut Card,
    running: &RunningSystem,
    trust: &Trust,
    on_progress: &mut dyn FnMut(u64, u64),
) -> Result<Installed, InstallError> {
    let header = read_head(file, trust)?;
    let slot = validate(&header, card, running)?;
    let written = write(file, card, slot, &header, on_progress)?;
    card.medium().sync().map_err(CardError::Write)?;
    let read = digest(card, slot, header.slot.bytes, on_progress)?;
    if read != header.slot.sha256 {
        return Err(InstallError::ReadBack(slot));
    }
    BootSettings::of_slot(card, slot.other())?.write(card, slot)?;
    Ok(Installed { slot, header, written })
}

/// Checks that an update may be installed, and returns the target slot.
fn validate(
    header: &Header,
    card: &mut Card,
    running: &RunningSystem,
) -> Result<Slot, InstallError> {
    let slot = running.slot.ok_or(InstallError::UnknownSlot)?;
    if card.default_slot()? != slot {
        return Err(InstallError::Trial(slot));
    }
    if header.board != running.board {
        let (update, board) = (header.board.clone(), running.board.clone());
        return Err(InstallError::OtherBoard { update, board });
    }
    if header.version < running.version || header.counter < running.counter {
        return Err(InstallError::Older {
            update: header.version.clone(),
            update_counter: header.counter,
            running: running.version.clone(),
            running_counter: running.counter,
        });
    }
    let capacity = card.slot_bytes(slot.other());
    let bytes = header.slot.bytes;
    if bytes > capacity || bytes == 0 || !bytes.is_multiple_of(SECTOR) {
        return Err(InstallError::Size { update: bytes, slot: capacity });
    }
    Ok(slot.other())
}

/// Decompresses the body into the slot, skipping unchanged chunks to reduce wear.
fn write(
    file: &mut dyn Read,
    card: &mut Card,
    slot: Slot,
    header: &Header,
    on_progress: &mut dyn FnMut(u64, u64),
) -> Result<u64, InstallError> {
    let Compression::Gzip = header.compression;
    let body =
        HashingReader { reader: file.take(header.body.bytes), content: ContentHasher::default() };
    let mut unpacked = GzDecoder::new(BufReader::with_capacity(64 << 10, body));
    let start = card.extent(slot).start;
    let (mut chunk, mut existing) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    let (mut slot_content, mut written) = (ContentHasher::default(), 0);
    while slot_content.bytes < header.slot.bytes {
        let left = usize::try_from(header.slot.bytes - slot_content.bytes).unwrap_or(CHUNK_BYTES);
        let length = left.min(CHUNK_BYTES);
        let (chunk, existing) = (&mut chunk[..length], &mut existing[..length]);
        unpacked.read_exact(chunk).map_err(InstallError::Body)?;
        let at = start + slot_content.bytes;
        card.medium().read(at, existing).map_err(CardError::Read)?;
        if chunk != existing {
            card.medium().write(at, chunk).map_err(CardError::Write)?;
            written += chunk.len() as u64;
        }
        slot_content.add(chunk);
        on_progress(slot_content.bytes, header.slot.bytes);
    }
    // Read to the end, to verify gzip's checksum and detect trailing data.
    let more = unpacked.read(&mut [0]).map_err(InstallError::Body)?;
    let mut body = unpacked.into_inner();
    let rest = io::copy(&mut body, &mut io::sink()).map_err(InstallError::Body)?;
    let body = body.into_inner().content;
    if more != 0
        || rest != 0
        || slot_content.finish() != header.slot
        || body.finish() != header.body
    {
        return Err(InstallError::Digest);
    }
    Ok(written)
}

/// The digest of a slot's first bytes, read back from the disk.
fn digest(
    card: &mut Card,
    slot: Slot,
    bytes: u64,
    on_progress: &mut dyn FnMut(u64, u64),
) -> Result<Digest, InstallError> {
    let start = card.extent(slot).start;
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut content = ContentHasher::default();
    while content.bytes < bytes {
        let left = usize::try_from(bytes - content.bytes).unwrap_or(CHUNK_BYTES);
        let chunk = &mut chunk[..left.min(CHUNK_BYTES)];
        card.medium().read(start + content.bytes, chunk).map_err(CardError::Read)?;
        content.add(chunk);
        on_progress(content.bytes, bytes);
    }
    Ok(content.finish().sha256)
}

/// Counts and digests bytes.
struct ContentHasher {
    bytes: u64,
    context: Context,
}

impl Default for ContentHasher {
    fn default() -> Self {
        Self { bytes: 0, context: Context::new(&SHA256) }
    }
}

impl ContentHasher {
    fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.context.update(bytes);
    }

    fn finish(self) -> Content {
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(self.context.finish().as_ref());
        Content { bytes: self.bytes, sha256: Digest::from_bytes(sha256) }
    }
}

/// A reader that counts and hashes its data.
struct HashingReader<R> {
    reader: R,
    content: ContentHasher,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(into)?;
        self.content.add(&into[..length]);
        Ok(length)
    }
}
