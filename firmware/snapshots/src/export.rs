//! Reads a snapshot as the archive or the dump that a backup without a repository would have stored.
//!
//! rustic_core's restore is not used: it panics on write errors, only warns about metadata, and
//! fills holes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    path::Path,
    slice,
};

use bramble_images::{Compression, Compressor, EntryWriter};
use bytes::{Buf, Bytes};
use rustic_core::{
    DataId, FileType, Id, TreeId,
    repofile::{BlobType, Node, Tree},
};

use crate::{
    cipher::damaged,
    jobs::{Export, Part},
    keys::Keys,
    nodes::{entry_of, shown},
    packs::{Blob, BlobKey, Pack},
    protocol::{Call, Purpose},
    repository::{Chunks, Indexed, Repository},
    store::Store,
    upkeep::record_damage,
};

/// The blobs of a repository.
pub(crate) struct Blobs {
    repository: Repository,
    index: Indexed,
    /// What the headers of the packs say. They are read if the index is damaged or outdated.
    headers: BTreeMap<BlobKey, Vec<Location>>,
    /// Once a blob could not be read anywhere: the packs that should have it.
    suspect: Option<BTreeSet<Id>>,
}

struct Location {
    pack: Id,
    blob: Blob,
}

/// The content of a file.
struct Content<'a> {
    blobs: &'a mut Blobs,
    path: &'a Path,
    pending: slice::Iter<'a, DataId>,
    /// A hole repeats one blob.
    last_id: Option<DataId>,
    last: Bytes,
    unread: Bytes,
    missing_bytes: u64,
}

/// Writes a backup, compressed with zstd.
pub(crate) fn export(
    store: Store,
    keys: &Keys,
    job: &Export,
    part: &Part,
    output: impl Write,
) -> io::Result<()> {
    let mut blobs = Blobs::open(store.clone(), keys)?;
    let written = write(&mut blobs, job, part, output);
    if let Some(suspect) = blobs.suspect.take() {
        drop(blobs);
        // If the repository is busy or read-only, a later verification finds the damage.
        let _ = record_damage(store, keys, &suspect);
    }
    written
}

fn write(blobs: &mut Blobs, job: &Export, part: &Part, output: impl Write) -> io::Result<()> {
    let top = blobs.top(&job.record.snapshot)?;
    let name = top.name();
    let path = if top.is_dir() { Path::new(".") } else { Path::new(&name) };
    let mut output = Compressor::new(output, Compression::Zstd);
    if job.record.is_dump {
        io::copy(&mut blobs.content(&top, path), &mut output)?;
    } else {
        let mut archive = EntryWriter::new(&mut output);
        blobs.append(&top, path, part, &mut archive)?;
        archive.finish()?;
    }
    output.finish().map(drop)
}

impl Blobs {
    pub(crate) fn open(store: Store, keys: &Keys) -> io::Result<Self> {
        // A disk that is full or read-only can still be restored from.
        store.readable(store.call(Call::Lock(Purpose::Restore)))?;
        let repository = Repository::open(store, keys)?;
        Ok(Self {
            index: repository.index(Chunks::default())?,
            repository,
            headers: BTreeMap::new(),
            suspect: None,
        })
    }

    /// The one top-level node of a snapshot.
    pub(crate) fn top(&mut self, snapshot: &str) -> io::Result<Node> {
        let root = Path::new(".");
        let snapshot = self.repository.store.readable(self.repository.snapshot(snapshot))?;
        self.nodes(snapshot.ok_or_else(|| lost(root))?.tree, root)?.pop().ok_or_else(damaged)
    }

    pub(crate) fn nodes(&mut self, tree: TreeId, path: &Path) -> io::Result<Vec<Node>> {
        Ok(serde_json::from_slice::<Tree>(&self.read(BlobType::Tree, &tree, path)?)?.nodes)
    }

    fn append(
        &mut self,
        node: &Node,
        path: &Path,
        part: &Part,
        archive: &mut EntryWriter<impl Write>,
    ) -> io::Result<()> {
        let wanted = Path::new(&part.path);
        let is_copied = !part.is_listing && relative(path).starts_with(wanted);
        if is_copied {
            archive.append(&entry_of(node, path), self.content(node, path))?;
        } else {
            archive.append_for_listing(entry_of(node, path))?;
        }
        let is_entered = is_copied || wanted.starts_with(relative(path));
        let Some(tree) = node.subtree.filter(|_| is_entered) else { return Ok(()) };
        for child in self.nodes(tree, path)? {
            let below = path.join(child.name());
            if relative(&below).starts_with(wanted) || wanted.starts_with(relative(&below)) {
                self.append(&child, &below, part, archive)?;
            }
        }
        Ok(())
    }

    fn content<'a>(&'a mut self, node: &'a Node, path: &'a Path) -> Content<'a> {
        Content {
            blobs: self,
            path,
            pending: node.content.as_deref().unwrap_or_default().iter(),
            last_id: None,
            last: Bytes::new(),
            unread: Bytes::new(),
            missing_bytes: node.meta.size,
        }
    }

    fn read(&mut self, kind: BlobType, id: &Id, path: &Path) -> io::Result<Bytes> {
        if let Ok(bytes) = self.index.cat_blob(kind, &id.to_hex()) {
            return Ok(bytes);
        }
        let key = BlobKey::new(kind, id);
        if let Some(bytes) = self.read_by_header(key)? {
            return Ok(bytes);
        }
        self.read_headers()?;
        self.read_by_header(key)?.ok_or_else(|| {
            let indexed = self.index.get_index_entry(&DataId::from(*id)).map(|entry| *entry.pack);
            let packs = self.headers.get(&key).into_iter().flatten().map(|location| location.pack);
            self.suspect = Some(packs.chain(indexed).collect());
            lost(path)
        })
    }

    fn read_by_header(&self, key: BlobKey) -> io::Result<Option<Bytes>> {
        for location in self.headers.get(&key).into_iter().flatten() {
            if let Some(encrypted) = location.blob.read(&self.repository, &location.pack)? {
                return Ok(location.blob.plain(&self.repository, &encrypted).map(Bytes::from));
            }
        }
        Ok(None)
    }

    fn read_headers(&mut self) -> io::Result<()> {
        let store = &self.repository.store;
        self.headers.clear();
        for (id, bytes) in store.list(FileType::Pack)? {
            let pack = store.readable(Pack::read(&self.repository, id, bytes))?;
            for blob in pack.into_iter().flat_map(|pack| pack.blobs) {
                let locations =
                    self.headers.entry(blob.key()).or_insert_with(|| Vec::with_capacity(1));
                locations.push(Location { pack: id, blob });
            }
        }
        Ok(())
    }
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(id) = self.pending.next() else {
                return if self.missing_bytes == 0 { Ok(0) } else { Err(lost(self.path)) };
            };
            if self.last_id != Some(*id) {
                self.last = self.blobs.read(BlobType::Data, id, self.path)?;
                self.last_id = Some(*id);
            }
            crate::progress::advance();
            self.unread = self.last.clone();
            self.missing_bytes = self.missing_bytes.saturating_sub(self.last.len() as u64);
        }
        (&mut self.unread).reader().read(buffer)
    }
}

fn relative(path: &Path) -> &Path {
    path.strip_prefix(".").unwrap_or(path)
}

fn lost(path: &Path) -> io::Error {
    let below = Path::new(crate::nodes::ROOT).join(relative(path));
    io::Error::other(format!(
        "{} is damaged in this backup: choose another from `bramble volume backups`",
        shown(&below)
    ))
}

#[cfg(test)]
mod tests;
