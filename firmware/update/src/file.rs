//! The update file: `MAGIC`, two lengths, the header, its signature, and the compressed slot.
//!
//! The signature covers the header, which contains the payload's digests. An update is therefore
//! authenticated before anything is written, and its content is verified afterwards.

use std::io::{self, Read, Write};

use bramble_cluster::Digest;
use semver::Version;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::trust::{Trust, TrustError};

/// The magic bytes, which include the format version.
const MAGIC: &[u8; 8] = b"BRMBUP1\n";
/// The maximum header size.
const HEADER_BYTES_MAX: u32 = 4096;
/// The maximum signature size.
const SIGNATURE_BYTES_MAX: u32 = 1024;

/// An update's metadata. Unknown fields are ignored, so that later firmware can add some.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The target hardware: `rpi`, `qemu-arm64` or `qemu-x86_64`.
    pub board: String,
    /// The firmware's version.
    pub version: Version,
    /// Increases with each published update.
    pub counter: u64,
    /// How the slot is compressed.
    pub compression: Compression,
    /// The uncompressed slot image.
    pub slot: Content,
    /// The compressed payload.
    pub body: Content,
}

/// How a slot is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// RFC 1952. Most of a slot is already compressed, and gzip needs only a 32 KiB window.
    Gzip,
}

/// The size and digest of some data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The size.
    pub bytes: u64,
    /// The SHA-256 digest.
    #[serde(serialize_with = "write_digest", deserialize_with = "read_digest")]
    pub sha256: Digest,
}

fn write_digest<S: Serializer>(digest: &Digest, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&digest.hex())
}

fn read_digest<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
    let hex = String::deserialize(deserializer)?;
    format!("sha256:{hex}").parse().map_err(de::Error::custom)
}

/// An update's header is invalid or untrusted.
#[derive(Debug, thiserror::Error)]
pub enum ReadHeadError {
    /// The file is truncated or unreadable.
    #[error("cannot read the update: the file is truncated")]
    Read(#[source] io::Error),
    /// The file is not an update.
    #[error("this is not a Bramble update file (*.bup)")]
    Magic,
    /// A length exceeds its limit.
    #[error("the update is corrupt: its header has {0} bytes and its signature has {1}")]
    Length(u32, u32),
    /// No trusted key signed the header.
    #[error(transparent)]
    Trust(TrustError),
    /// The header could not be parsed.
    #[error("unsupported update header: an intermediate version may have to be installed first")]
    Header(#[source] serde_json::Error),
}

/// Reads a file up to its body, verifying the signature before parsing the header.
///
/// # Errors
/// If the file is not an update, or no trusted key signed it.
pub fn read_head(file: &mut dyn Read, trust: &Trust) -> Result<Header, ReadHeadError> {
    let (header, signature) = split_head(file)?;
    trust.verify(&signed_bytes(&header), &signature).map_err(ReadHeadError::Trust)?;
    serde_json::from_slice(&header).map_err(ReadHeadError::Header)
}

/// Reads the header without verifying it. Use the result only for display.
///
/// # Errors
/// If the file is not an update.
pub fn peek_head(file: &mut dyn Read) -> Result<Header, ReadHeadError> {
    let (header, _) = split_head(file)?;
    serde_json::from_slice(&header).map_err(ReadHeadError::Header)
}

/// Reads the raw header and its signature.
fn split_head(file: &mut dyn Read) -> Result<(Vec<u8>, String), ReadHeadError> {
    let mut start = [0; 16];
    file.read_exact(&mut start).map_err(ReadHeadError::Read)?;
    if start[..8] != *MAGIC {
        return Err(ReadHeadError::Magic);
    }
    let number = |at: usize| {
        let mut bytes = [0; 4];
        bytes.copy_from_slice(&start[at..at + 4]);
        u32::from_le_bytes(bytes)
    };
    let (header_bytes, signature_bytes) = (number(8), number(12));
    if header_bytes > HEADER_BYTES_MAX || signature_bytes > SIGNATURE_BYTES_MAX {
        return Err(ReadHeadError::Length(header_bytes, signature_bytes));
    }
    let mut take = |bytes: u32| {
        let mut chunk = vec![0; usize::try_from(bytes).unwrap_or(0)];
        file.read_exact(&mut chunk).map_err(ReadHeadError::Read).map(|()| chunk)
    };
    let (header, signature) = (take(header_bytes)?, take(signature_bytes)?);
    Ok((header, String::from_utf8_lossy(&signature).into_owned()))
}

/// The message to sign: the header, prefixed with the magic bytes for domain separation.
pub fn signed_bytes(header: &[u8]) -> Vec<u8> {
    [MAGIC.as_slice(), header].concat()
}

/// Writes a file up to its body. `sign` makes a minisign signature of the bytes it is given.
///
/// # Errors
/// If the file cannot be written, or `sign` fails.
pub fn write_head(
    file: &mut dyn Write,
    header: &Header,
    sign: impl FnOnce(&[u8]) -> io::Result<String>,
) -> io::Result<()> {
    let header = serde_json::to_vec(header)?;
    let signature = sign(&signed_bytes(&header))?;
    let length = |bytes: usize| u32::try_from(bytes).map_err(io::Error::other);
    file.write_all(MAGIC)?;
    file.write_all(&length(header.len())?.to_le_bytes())?;
    file.write_all(&length(signature.len())?.to_le_bytes())?;
    file.write_all(&header)?;
    file.write_all(signature.as_bytes())
}
