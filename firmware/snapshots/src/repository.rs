//! A repository whose key is known.

use std::{collections::BTreeMap, io, sync::Arc};

use rustic_core::{
    Credentials, FileType, Id, IndexedFullStatus, OpenStatus, RepositoryBackends,
    RepositoryOptions, RusticResult,
    repofile::{Chunker, ConfigFile, MasterKey, SnapshotFile},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    backend::Backend,
    cipher::{Cipher, ZSTD_LEVEL, damaged, hash},
    frames::decode,
    keys::{KeyFiles, Keys},
    protocol::{Call, Purpose},
    records::{RECORDS, Record},
    store::Store,
};

/// rustic_core holds about six packs in memory.
pub(crate) const PACK_BYTES: u32 = 4 << 20;
const SMALL_CHUNK_BYTES: usize = 64 << 10;
pub(crate) const LARGE_CHUNK_BYTES: usize = 1 << 20;
/// An irreducible polynomial of degree 53, as restic's chunker requires.
const POLYNOMIAL: u64 = 0x003D_A335_8B4D_C173;
const CONFIG: &str = "config";

/// rustic_core's handle, with the index as it was when it was loaded.
pub(crate) type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// How files are cut into blobs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Chunks {
    /// At fixed offsets, so that a database costs little more than its changed pages.
    #[default]
    Small,
    /// At fewer fixed offsets, so that the index of a large library fits in memory.
    Large,
    /// By content, because a new row shifts the rest of a dump.
    Variable,
}

#[derive(Clone)]
pub(crate) struct Repository {
    pub(crate) store: Store,
    pub(crate) cipher: Cipher,
    key: MasterKey,
}

impl Repository {
    /// Opens a repository without a lock.
    pub(crate) fn open(store: Store, keys: &Keys) -> io::Result<Self> {
        let key = KeyFiles::read(&store, keys)?.master(&store)?;
        Ok(Self { store, cipher: Cipher::of(key.clone())?, key })
    }

    /// Opens a repository for writing, and creates or repairs its key files and its configuration.
    pub(crate) fn lock(store: Store, keys: &Keys, purpose: Purpose) -> io::Result<Self> {
        store.call(Call::Lock(purpose))?;
        let mut files = KeyFiles::read(&store, keys)?;
        let mut password = None;
        if purpose == Purpose::Backup {
            files.initialize(&store)?;
            password = Some(keys.current.as_deref().unwrap_or_default());
        }
        let key = files.master(&store)?;
        files.renew(&store, password)?;
        let cipher = Cipher::of(key.clone())?;
        let stored =
            store.read_path(CONFIG).and_then(|bytes| cipher.decrypt_json::<ConfigFile>(&bytes));
        if store.readable(stored)?.is_none() {
            store.write_path(CONFIG, cipher.encrypt_json(&plain_config())?)?;
        }
        Ok(Self { store, cipher, key })
    }

    pub(crate) fn index(&self, chunks: Chunks) -> io::Result<Indexed> {
        self.checked(self.handle(chunks)?.to_indexed())
    }

    pub(crate) fn handle(&self, chunks: Chunks) -> io::Result<rustic_core::Repository<OpenStatus>> {
        let backend = Backend {
            store: self.store.clone(),
            cipher: self.cipher.clone(),
            config: config(chunks),
        };
        let backends = RepositoryBackends::new(Arc::new(backend), None);
        let options = RepositoryOptions::default().no_cache(true);
        let closed = self.checked(rustic_core::Repository::new(&options, &backends))?;
        self.checked(closed.open(&Credentials::Masterkey(self.key.clone())))
    }

    /// Prefers the connection's error to rustic_core's account of it, and to its silence.
    pub(crate) fn checked<T>(&self, result: RusticResult<T>) -> io::Result<T> {
        self.store.connection.check()?;
        result.map_err(|error| io::Error::other(error.display_log()))
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, kind: FileType, id: &Id) -> io::Result<T> {
        self.cipher.decrypt_json(&self.store.read(kind, id)?)
    }

    pub(crate) fn snapshot(&self, id: &str) -> io::Result<SnapshotFile> {
        self.read(FileType::Snapshot, &id.parse().map_err(|_| damaged())?).or_else(|error| {
            let record = self.records()?.into_iter().find(|record| record.snapshot == id);
            self.cipher.decrypt_json(
                &self.store.read_path(&format!("{RECORDS}/{}", record.ok_or(error)?))?,
            )
        })
    }

    /// Replaces lost and damaged snapshot files with their second copies.
    pub(crate) fn repair_snapshots(&self) -> io::Result<()> {
        let store = &self.store;
        for record in self.records()? {
            let id = record.snapshot.parse().map_err(|_| damaged())?;
            if store.readable(store.read(FileType::Snapshot, &id))?.is_none()
                && let Some(copy) =
                    store.readable(store.read_path(&format!("{RECORDS}/{record}")))?
                && hash(&copy) == id
            {
                store.write(FileType::Snapshot, copy)?;
            }
        }
        Ok(())
    }

    /// The size of each pack and index file.
    pub(crate) fn files(&self) -> io::Result<BTreeMap<Id, u64>> {
        let mut files = self.store.list(FileType::Pack)?;
        files.append(&mut self.store.list(FileType::Index)?);
        Ok(files)
    }

    /// The listed backups, oldest first.
    pub(crate) fn records(&self) -> io::Result<Vec<Record>> {
        decode(&self.store.call(Call::Records)?)
    }
}

fn plain_config() -> ConfigFile {
    ConfigFile::new(2, Id::random().into(), POLYNOMIAL)
}

fn config(chunks: Chunks) -> ConfigFile {
    ConfigFile {
        chunker: Some(if chunks == Chunks::Variable { Chunker::Rabin } else { Chunker::FixedSize }),
        chunk_size: Some(if chunks == Chunks::Large {
            LARGE_CHUNK_BYTES
        } else {
            SMALL_CHUNK_BYTES
        }),
        chunk_min_size: Some(SMALL_CHUNK_BYTES / 2),
        chunk_max_size: Some(LARGE_CHUNK_BYTES),
        compression: Some(ZSTD_LEVEL),
        datapack_size: Some(PACK_BYTES),
        datapack_growfactor: Some(0),
        treepack_size: Some(PACK_BYTES),
        treepack_growfactor: Some(0),
        // Verification checks each blob as the disk returns it.
        extra_verify: Some(false),
        ..plain_config()
    }
}
