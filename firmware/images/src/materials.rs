//! Files that a build is given: archives that are no layers, unpacked into folders of its own.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use bramble_cluster::Digest;
use tokio::io::AsyncRead;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::{
    DownloadError, OverLimit, TarError, UnpackError, Workbench,
    compression::{CHUNK_BYTES, Decoded},
    space::{DiskFull, SpaceWatch},
    tar_stream::TarReader,
    unpack::Unpacker,
};

/// Archives that Docker unpacks and this cannot read: how they begin, and what they are called.
const UNREADABLE: [(&[u8], &str); 2] = [(b"\xfd7zXZ\0", "xz"), (b"BZh", "bzip2")];

/// An archive of files could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum MaterialError {
    /// It cannot be read.
    #[error("cannot read the archive")]
    Archive(#[source] TarError),
    /// It is compressed in a way that is not known here.
    #[error("unsupported compression {0}: expected gzip or zstd")]
    Compression(&'static str),
    /// One of its entries is not acceptable.
    #[error("`{path}` {reason}")]
    Entry {
        /// What the entry is called, shortened if need be.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// There is too much of something.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// There is no room for it.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// The file system refused.
    #[error("cannot write {}", path.display())]
    Io {
        /// What was written.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
}

impl From<UnpackError> for MaterialError {
    fn from(error: UnpackError) -> Self {
        match error {
            UnpackError::Archive { source, .. } => Self::Archive(source),
            UnpackError::Entry { path, reason, .. } => Self::Entry { path, reason },
            UnpackError::OverLimit { source, .. } => Self::OverLimit(source),
            UnpackError::DiskFull { source, .. } => Self::DiskFull(source),
            UnpackError::Io { path, source, .. } => Self::Io { path, source },
            UnpackError::WrongDigest { found, .. } => Self::Entry {
                path: found.to_string(),
                reason: "does not match the expected digest".into(),
            },
        }
    }
}

impl Workbench {
    /// Makes an empty folder. It is on the disk of the images, and goes when the build is cleaned.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn folder(&self) -> Result<PathBuf, MaterialError> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        // In a folder of its own: what an archive replaces is put beside it.
        let workshop = self.store.folder.join("unpacking").join(format!("files-{number}"));
        let folder = workshop.join("files");
        let failed = |source| MaterialError::Io { path: folder.clone(), source };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(failed)?;
        self.folders.lock().unwrap_or_else(PoisonError::into_inner).push(workshop);
        Ok(folder)
    }

    /// A folder that builds find again, by its name. Nothing but builds needs what is in it.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn cache_folder(&self, name: &str) -> Result<PathBuf, MaterialError> {
        let folder = self.store.folder.join("caches").join(name);
        let failed = |source| MaterialError::Io { path: folder.clone(), source };
        fs::create_dir_all(&folder).map_err(failed)?;
        Ok(folder)
    }

    /// Unpacks an archive, compressed or not, into a new folder.
    pub async fn unpack(
        self: &Arc<Self>,
        archive: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<PathBuf, MaterialError> {
        let archive = SyncIoBridge::new(archive);
        self.blocking(move |bench| bench.unpack_into_new(archive)).await
    }

    /// Fetches a file by its address into a new folder, by this name.
    ///
    /// # Errors
    /// If it is not to be had, or cannot be written.
    pub async fn download(
        self: &Arc<Self>,
        address: &str,
        name: &str,
    ) -> Result<PathBuf, DownloadError> {
        let answer = self.store.registries.download(address).await?;
        let modified = answer
            .header("last-modified")
            .and_then(|time| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(time).ok());
        let body = SyncIoBridge::new(StreamReader::new(answer.chunks()));
        let (name, address) = (name.to_owned(), address.to_owned());
        self.blocking(move |bench| {
            let failed = |source| DownloadError::Unreachable { address: address.clone(), source };
            let folder = bench.folder().map_err(|error| failed(io::Error::other(error)))?;
            let path = folder.join(name);
            bench.write_file(&path, body).map_err(failed)?;
            // Without a time of its own it is always the same: as old as can be.
            let time = modified.map_or(SystemTime::UNIX_EPOCH, SystemTime::from);
            File::open(&path).and_then(|file| file.set_modified(time)).map_err(failed)?;
            Ok(folder)
        })
        .await
    }

    /// Writes a new file, as long as there is room.
    fn write_file(&self, path: &Path, mut content: impl Read) -> io::Result<()> {
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let mut space = SpaceWatch::new(path, self.store.limits.reserve_bytes);
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            match content.read(&mut chunk)? {
                0 => return Ok(()),
                count => {
                    space.before_write(&file, count)?;
                    file.write_all(&chunk[..count])?;
                }
            }
        }
    }

    /// Unpacks a file into a new folder, if it is an archive. Blocks.
    ///
    /// # Errors
    /// If it is one and cannot be unpacked.
    pub fn unpack_file(&self, path: &Path) -> Result<Option<PathBuf>, MaterialError> {
        let failed = |source| MaterialError::Io { path: path.to_owned(), source };
        let open = || File::open(path).map_err(failed);
        let mut magic = Vec::new();
        open()?.take(8).read_to_end(&mut magic).map_err(failed)?;
        if let Some((_, name)) = UNREADABLE.iter().find(|(start, _)| magic.starts_with(start)) {
            return Err(MaterialError::Compression(name));
        }
        let limits = &self.store.limits;
        let first = Decoded::new(open()?, limits)
            .map(|decoded| TarReader::new(decoded, limits.layer_entries, limits).next_entry());
        if !matches!(first, Ok(Ok(Some(_)))) {
            return Ok(None);
        }
        self.unpack_into_new(open()?).map(Some)
    }

    /// Removes the build's own folders.
    pub async fn clean(self: &Arc<Self>) {
        self.blocking(|bench| {
            let folders =
                std::mem::take(&mut *bench.folders.lock().unwrap_or_else(PoisonError::into_inner));
            for folder in folders {
                if let Err(error) = bench.store.trash.discard(&folder) {
                    tracing::warn!(%error, "failed to remove a build's files; they will be removed at the next start");
                }
            }
        })
        .await;
    }

    fn unpack_into_new(&self, archive: impl Read) -> Result<PathBuf, MaterialError> {
        let folder = self.folder()?;
        let limits = &self.store.limits;
        let unpacker =
            Unpacker::new(Digest::default(), Some(&folder), limits, limits.unpacked_bytes)?;
        unpacker.unpack_files(archive)?;
        Ok(folder)
    }
}
