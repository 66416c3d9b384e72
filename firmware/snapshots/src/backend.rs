//! A repository as rustic_core sees it. Only its packs and its index are the stored ones.
//!
//! The configuration is made up for each job, because the chunker depends on the data. Snapshot
//! files are discarded, because no pass may be visible before it is verified. To name a parent, the
//! ID of a tree stands for a snapshot of that tree.

use std::io;

use bytes::Bytes;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend,
    repofile::{ConfigFile, IndexFile, SnapshotFile},
};

use crate::{
    cipher::Cipher,
    protocol::Call,
    store::{Store, path_of},
};

pub(crate) struct Backend {
    pub(crate) store: Store,
    pub(crate) cipher: Cipher,
    pub(crate) config: ConfigFile,
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.store.repository.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            return Ok(vec![(Id::default(), 0)]);
        }
        let files = self.store.list(kind).map_err(to_rustic)?.into_iter();
        Ok(files.map(|(id, bytes)| (id, bytes.try_into().unwrap_or(u32::MAX))).collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let bytes = match kind {
            FileType::Config => self.cipher.encrypt_json(&self.config),
            FileType::Snapshot => self
                .cipher
                .encrypt_json(&SnapshotFile { tree: (*id).into(), ..SnapshotFile::default() }),
            // One damaged index file must not hide the blobs of the others.
            FileType::Index => self.store.read(kind, id).or_else(|_| {
                self.store.connection.check()?;
                self.cipher.encrypt_json(&IndexFile::default())
            }),
            FileType::Key | FileType::Pack => self.store.read(kind, id),
        };
        bytes.map(Bytes::from).map_err(to_rustic)
    }

    fn read_partial(
        &self,
        _: FileType,
        id: &Id,
        _: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let start = u64::from(offset);
        self.store
            .read_range(id, start..start + u64::from(length))
            .map(Bytes::from)
            .map_err(to_rustic)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path_of(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, data: BytesList) -> RusticResult<()> {
        if kind != FileType::Snapshot {
            self.store
                .upload(Call::Write(path_of(kind, id)), data.into_vec())
                .map_err(to_rustic)?;
        }
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.store.remove(kind, id).map_err(to_rustic)
    }
}

pub(crate) fn to_rustic(error: io::Error) -> Box<RusticError> {
    RusticError::new(ErrorKind::Backend, error.to_string())
}
