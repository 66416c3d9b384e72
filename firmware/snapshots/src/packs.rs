//! Reads and writes single packs and index files, for repairs and pruning.
//!
//! A pack is its blobs, an encrypted header that lists them, and the length of that header.

use std::{
    io::{self, Read},
    mem::take,
    num::NonZeroU32,
    ops::Range,
};

use rustic_core::{FileType, Id, repofile::BlobType};
use serde::{Deserialize, Serialize};
use zstd::bulk::Compressor;

use crate::{
    cipher::{damaged, hash},
    repository::{PACK_BYTES, Repository},
};

/// An index file is ended after this many blobs.
pub(crate) const INDEX_BLOBS: usize = 20_000;
const LENGTH_BYTES: u64 = 4;
const ENCRYPTION_BYTES: u64 = 32;
/// The bits of an entry's first byte in a header.
const IS_TREE: u8 = 1;
const IS_COMPRESSED: u8 = 2;

/// Identifies a blob in half the memory of its ID. A tree and a file can have the same ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct BlobKey(u128);

/// An index file. rustic_core's own types for it cannot be constructed outside that crate.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) packs: Vec<Pack>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Blob {
    id: Id,
    #[serde(rename = "type")]
    kind: BlobType,
    offset: u64,
    pub(crate) length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompressed_length: Option<NonZeroU32>,
}

/// Writes new packs, and index files for them and for existing ones.
pub(crate) struct PackWriter<'a> {
    repository: &'a Repository,
    compressor: Compressor<'static>,
    data: Unfinished,
    trees: Unfinished,
    index: Index,
    indexed_blobs: usize,
}

#[derive(Default)]
struct Unfinished {
    bytes: Vec<u8>,
    blobs: Vec<Blob>,
}

impl BlobKey {
    pub(crate) fn new(kind: BlobType, id: &Id) -> Self {
        let start = u128::from_str_radix(&id.to_hex()[..32], 16).expect("an ID is hexadecimal");
        Self(start << 1 | u128::from(kind == BlobType::Tree))
    }
}

impl Blob {
    pub(crate) fn key(&self) -> BlobKey {
        BlobKey::new(self.kind, &self.id)
    }

    fn range(&self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.length)
    }

    /// Its encrypted bytes, if they can be read and are intact.
    pub(crate) fn read(&self, repository: &Repository, pack: &Id) -> io::Result<Option<Vec<u8>>> {
        let bytes = repository.store.readable(repository.store.read_range(pack, self.range()))?;
        Ok(bytes.filter(|bytes| self.plain(repository, bytes).is_some()))
    }

    /// Its content, if that matches its ID.
    pub(crate) fn plain(&self, repository: &Repository, encrypted: &[u8]) -> Option<Vec<u8>> {
        let mut plain = repository.cipher.decrypt(encrypted).ok()?;
        if let Some(length) = self.uncompressed_length {
            plain = zstd::bulk::decompress(&plain, length.get() as usize).ok()?;
        }
        (hash(&plain) == self.id).then_some(plain)
    }
}

impl Pack {
    /// Reads the header of a pack of a known size.
    pub(crate) fn read(repository: &Repository, id: Id, bytes: u64) -> io::Result<Self> {
        let store = &repository.store;
        let end = bytes.checked_sub(LENGTH_BYTES).ok_or_else(damaged)?;
        let length = u32::from_le_bytes(field(&mut &store.read_range(&id, end..bytes)?[..])?);
        let start = end.checked_sub(length.into()).ok_or_else(damaged)?;
        let header = repository.cipher.decrypt(&store.read_range(&id, start..end)?)?;
        let mut rest = &header[..];
        let mut blobs = Vec::<Blob>::new();
        while let Ok([flags]) = field(&mut rest) {
            blobs.push(Blob {
                kind: if flags & IS_TREE == 0 { BlobType::Data } else { BlobType::Tree },
                offset: blobs.last().map_or(0, |previous| previous.range().end),
                length: u32::from_le_bytes(field(&mut rest)?),
                uncompressed_length: match flags & IS_COMPRESSED {
                    0 => None,
                    _ => NonZeroU32::new(u32::from_le_bytes(field(&mut rest)?)),
                },
                id: Id::new(field(&mut rest)?),
            });
        }
        Ok(Self { id, blobs })
    }

    /// The size that its file must have.
    pub(crate) fn bytes(&self) -> u64 {
        let entry_bytes = |blob: &Blob| if blob.uncompressed_length.is_some() { 41 } else { 37 };
        let blobs = self.blobs.iter().map(|blob| u64::from(blob.length) + entry_bytes(blob));
        blobs.sum::<u64>() + ENCRYPTION_BYTES + LENGTH_BYTES
    }

    /// Reads the whole file, and checks it and each of its blobs.
    pub(crate) fn is_intact(&self, repository: &Repository) -> io::Result<bool> {
        let store = &repository.store;
        let Some(bytes) = store.readable(store.read(FileType::Pack, &self.id))? else {
            return Ok(false);
        };
        let plain = |blob: &Blob| {
            let rest = bytes.get(usize::try_from(blob.offset).ok()?..)?;
            blob.plain(repository, rest.get(..blob.length as usize)?)
        };
        Ok(self.blobs.iter().all(|blob| plain(blob).is_some()))
    }
}

impl<'a> PackWriter<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        Self {
            repository,
            compressor: Compressor::default(),
            data: Unfinished::default(),
            trees: Unfinished::default(),
            index: Index::default(),
            indexed_blobs: 0,
        }
    }

    /// Stores new content, which must not be empty.
    pub(crate) fn add(&mut self, kind: BlobType, plain: &[u8]) -> io::Result<Id> {
        let uncompressed_length =
            NonZeroU32::new(plain.len().try_into().map_err(io::Error::other)?);
        let encrypted = self.repository.cipher.encrypt(&self.compressor.compress(plain)?)?;
        let length = encrypted.len().try_into().map_err(io::Error::other)?;
        let blob = Blob { id: hash(plain), kind, offset: 0, length, uncompressed_length };
        self.append(blob, &encrypted).map(|()| blob.id)
    }

    /// Copies a blob out of a pack. Returns `false` if it is damaged there.
    pub(crate) fn copy(&mut self, pack: &Id, blob: Blob) -> io::Result<bool> {
        let Some(encrypted) = blob.read(self.repository, pack)? else { return Ok(false) };
        self.append(blob, &encrypted).map(|()| true)
    }

    /// Adds a stored pack to the index.
    pub(crate) fn index(&mut self, pack: Pack) -> io::Result<()> {
        self.indexed_blobs += pack.blobs.len();
        self.index.packs.push(pack);
        if self.indexed_blobs < INDEX_BLOBS { Ok(()) } else { self.end_index() }
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        for unfinished in [take(&mut self.data), take(&mut self.trees)] {
            self.end_pack(unfinished)?;
        }
        self.end_index()
    }

    fn append(&mut self, blob: Blob, encrypted: &[u8]) -> io::Result<()> {
        let pack = if blob.kind == BlobType::Tree { &mut self.trees } else { &mut self.data };
        pack.blobs.push(Blob { offset: pack.bytes.len() as u64, ..blob });
        pack.bytes.extend_from_slice(encrypted);
        if pack.bytes.len() < PACK_BYTES as usize && pack.blobs.len() < INDEX_BLOBS {
            return Ok(());
        }
        let full = take(pack);
        self.end_pack(full)
    }

    fn end_pack(&mut self, mut pack: Unfinished) -> io::Result<()> {
        if pack.blobs.is_empty() {
            return Ok(());
        }
        let mut header = Vec::new();
        for blob in &pack.blobs {
            let kind = if blob.kind == BlobType::Tree { IS_TREE } else { 0 };
            header.push(kind | blob.uncompressed_length.map_or(0, |_| IS_COMPRESSED));
            header.extend(blob.length.to_le_bytes());
            header.extend(
                blob.uncompressed_length.iter().flat_map(|length| length.get().to_le_bytes()),
            );
            header.extend(hex::decode(blob.id.to_hex().as_str()).map_err(io::Error::other)?);
        }
        let header = self.repository.cipher.encrypt(&header)?;
        pack.bytes.extend_from_slice(&header);
        pack.bytes.extend(u32::try_from(header.len()).map_err(io::Error::other)?.to_le_bytes());
        let id = self.repository.store.write(FileType::Pack, pack.bytes)?;
        self.index(Pack { id, blobs: pack.blobs })
    }

    fn end_index(&mut self) -> io::Result<()> {
        self.indexed_blobs = 0;
        let index = take(&mut self.index);
        if !index.packs.is_empty() {
            let bytes = self.repository.cipher.encrypt_compressed_json(&index)?;
            self.repository.store.write(FileType::Index, bytes)?;
        }
        Ok(())
    }
}

fn field<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    rest.read_exact(&mut bytes).map(|()| bytes)
}
