//! Writes and reads the archive inside the encryption.

use std::{
    collections::BTreeSet,
    fmt,
    io::{self, Read, Write},
};

use age::stream::StreamWriter;
use bramble_cluster::{Digest, NodeId};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::{
    encryption::{decrypt, encrypt},
    error::ReadError,
    key::RecoveryKey,
    state::STATE_BYTES,
};

const FORMAT: u64 = 1;
const MANIFEST: &str = "backup.json";
const STATE: &str = "state";
const BLOBS: &str = "blobs/sha256/";

/// An image that no external registry is known to have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnImage {
    /// Its digest.
    #[serde(with = "digest_text")]
    pub digest: Digest,
    /// Its fully qualified names.
    pub names: BTreeSet<String>,
    /// The ready nodes that hold it, best first. They are not stored.
    #[serde(skip)]
    pub holders: Vec<NodeId>,
}

/// The table of contents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The images in the backup.
    pub images: Vec<OwnImage>,
    /// The images that were left out because their nodes were down.
    pub skipped: Vec<OwnImage>,
}

/// Everything in a backup but its blobs.
pub struct Contents {
    /// The table of contents.
    pub manifest: Manifest,
    /// The encoded state.
    pub state: Vec<u8>,
}

/// Writes a backup. Readers refuse it unless [`Self::finish`] succeeds.
pub struct BackupWriter<W: Write> {
    archive: tar::Builder<StreamWriter<W>>,
    blobs: BTreeSet<Digest>,
}

impl OwnImage {
    /// A name or the digest, for messages.
    pub fn label(&self) -> String {
        self.names.last().cloned().unwrap_or_else(|| self.digest.to_string())
    }
}

impl<W: Write> BackupWriter<W> {
    /// Writes the manifest and the state.
    pub fn new(key: &RecoveryKey, contents: &Contents, output: W) -> io::Result<Self> {
        Self::with_format(FORMAT, key, contents, output)
    }

    pub(crate) fn with_format(
        format: u64,
        key: &RecoveryKey,
        contents: &Contents,
        output: W,
    ) -> io::Result<Self> {
        if contents.state.len() > STATE_BYTES {
            return Err(io::Error::other("the cluster state is too large for a backup"));
        }
        let archive = tar::Builder::new(encrypt(key, output)?);
        let mut writer = Self { archive, blobs: BTreeSet::new() };
        let mut manifest = serde_json::to_value(&contents.manifest)?;
        manifest["format"] = format.into();
        for (path, bytes) in
            [(MANIFEST, manifest.to_string().as_bytes()), (STATE, &contents.state[..])]
        {
            writer.append(path, bytes.len() as u64, bytes)?;
        }
        Ok(writer)
    }

    /// Verifies and adds the blobs of an OCI archive, except those that were added before.
    pub fn add_image(&mut self, archive: impl Read) -> io::Result<()> {
        for_each_blob(archive, |digest, size, data| {
            if !self.blobs.insert(digest) {
                return Ok(());
            }
            let mut data = Hashing { data, hash: Context::new(&SHA256) };
            self.append(&format!("{BLOBS}{}", digest.hex()), size, &mut data)?;
            match data.hash.finish().as_ref().try_into().map(Digest::from_bytes) {
                Ok(found) if found == digest => Ok(()),
                _ => Err(io::Error::other(format!("blob {digest} is corrupt"))),
            }
        })
    }

    /// Completes the file.
    pub fn finish(self) -> io::Result<()> {
        self.archive.into_inner()?.finish()?.flush()
    }

    fn append(&mut self, path: &str, size: u64, data: impl Read) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        self.archive.append_data(&mut header, path, data)
    }
}

/// Reads a whole backup. `check` can refuse it before its blobs are passed to `stage`.
pub fn read_backup<E: From<ReadError>>(
    key: &RecoveryKey,
    input: impl Read,
    check: impl FnOnce(&Contents) -> Result<(), E>,
    mut stage: impl FnMut(&mut dyn Read) -> io::Result<()>,
) -> Result<Contents, E> {
    let mut archive = tar::Archive::new(decrypt(key, input)?);
    let mut entries = archive.entries().map_err(ReadError::from)?;
    let manifest = parse_manifest(&read_file(&mut entries, MANIFEST)?)?;
    let contents = Contents { manifest, state: read_file(&mut entries, STATE)? };
    check(&contents)?;
    visit_blobs(entries, |_, _, data| stage(data)).map_err(ReadError::from)?;
    io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(ReadError::from)?;
    Ok(contents)
}

/// Passes each blob of an OCI archive to `visit`, with its digest and size, and reads to the end.
pub fn for_each_blob(
    archive: impl Read,
    visit: impl FnMut(Digest, u64, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let mut archive = tar::Archive::new(archive);
    visit_blobs(archive.entries()?, visit)?;
    // A sender reports a failure after the last bytes.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
}

fn visit_blobs(
    entries: tar::Entries<'_, impl Read>,
    mut visit: impl FnMut(Digest, u64, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    for entry in entries {
        let mut entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if let Some(hex) = path.strip_prefix(BLOBS) {
            let digest = format!("sha256:{hex}").parse::<Digest>().map_err(io::Error::other)?;
            visit(digest, entry.size(), &mut entry)?;
        }
    }
    Ok(())
}

fn read_file(entries: &mut tar::Entries<'_, impl Read>, path: &str) -> Result<Vec<u8>, ReadError> {
    let mut entry = entries.next().ok_or(ReadError::NotABackup)??;
    if *entry.path_bytes() != *path.as_bytes() || entry.size() > STATE_BYTES as u64 {
        return Err(ReadError::NotABackup);
    }
    let mut bytes = Vec::new();
    entry.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn parse_manifest(bytes: &[u8]) -> Result<Manifest, ReadError> {
    let value: serde_json::Value = serde_json::from_slice(bytes).map_err(|_| ReadError::Damaged)?;
    match value["format"].as_u64() {
        Some(FORMAT) => serde_json::from_value(value).map_err(|_| ReadError::Damaged),
        Some(format) if format > FORMAT => Err(ReadError::Newer),
        _ => Err(ReadError::NotABackup),
    }
}

struct Hashing<R> {
    data: R,
    hash: Context,
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.data.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

impl fmt::Debug for Contents {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Contents").field("manifest", &self.manifest).finish_non_exhaustive()
    }
}

impl<W: Write> fmt::Debug for BackupWriter<W> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BackupWriter").finish_non_exhaustive()
    }
}

mod digest_text {
    use bramble_cluster::Digest;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(
        digest: &Digest,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(digest)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Digest, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
