//! Build inputs: archives and downloads, unpacked into temporary directories.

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
    BuildWorkspace, DownloadError, OverLimit, TarError, UnpackError,
    compression::{CHUNK_BYTES, Decoder},
    space::{DiskFull, SpaceMonitor},
    tar_stream::TarReader,
    unpack::Unpacker,
};

/// Magic bytes and names of compression formats that Docker supports and Bramble does not.
const UNSUPPORTED_FORMATS: [(&[u8], &str); 2] = [(b"\xfd7zXZ\0", "xz"), (b"BZh", "bzip2")];

/// An archive of files could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum BuildInputError {
    /// The archive cannot be read.
    #[error("cannot read the archive")]
    Archive(#[source] TarError),
    /// The compression format is unsupported.
    #[error("unsupported compression {0}: expected gzip or zstd")]
    Compression(&'static str),
    /// An entry was rejected.
    #[error("`{path}` {reason}")]
    Entry {
        /// The entry's path, possibly truncated.
        path: String,
        /// The cause.
        reason: String,
    },
    /// A limit was exceeded.
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    /// The disk is full.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// A file system operation failed.
    #[error("cannot write {}", path.display())]
    Io {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl From<UnpackError> for BuildInputError {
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

impl BuildWorkspace {
    /// Creates an empty directory on the store's disk, which is removed when the build is cleaned.
    ///
    /// # Errors
    /// Fails on a file system error.
    pub fn directory(&self) -> Result<PathBuf, BuildInputError> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        // It needs its own parent, because unpacking moves replaced entries beside it.
        let work_dir = self.store.directory.join("unpacking").join(format!("files-{number}"));
        let directory = work_dir.join("files");
        let failed = |source| BuildInputError::Io { path: directory.clone(), source };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(failed)?;
        self.directories.lock().unwrap_or_else(PoisonError::into_inner).push(work_dir);
        Ok(directory)
    }

    /// Returns a named cache directory that persists across builds. Only builds use its content.
    ///
    /// # Errors
    /// Fails on a file system error.
    pub fn cache_directory(&self, name: &str) -> Result<PathBuf, BuildInputError> {
        let directory = self.store.directory.join("caches").join(name);
        let failed = |source| BuildInputError::Io { path: directory.clone(), source };
        fs::create_dir_all(&directory).map_err(failed)?;
        Ok(directory)
    }

    /// Unpacks an archive, compressed or not, into a new directory.
    pub async fn unpack(
        self: &Arc<Self>,
        archive: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<PathBuf, BuildInputError> {
        let archive = SyncIoBridge::new(archive);
        self.blocking(move |workspace| workspace.unpack_into_new(archive)).await
    }

    /// Downloads a URL to the file `name` in a new directory.
    ///
    /// # Errors
    /// Fails if the download or the write fails.
    pub async fn download(
        self: &Arc<Self>,
        address: &str,
        name: &str,
    ) -> Result<PathBuf, DownloadError> {
        let response = self.store.registries.download(address).await?;
        let modified = response
            .header("last-modified")
            .and_then(|time| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(time).ok());
        let body = SyncIoBridge::new(StreamReader::new(response.chunks()));
        let (name, address) = (name.to_owned(), address.to_owned());
        self.blocking(move |workspace| {
            let failed = |source| DownloadError::Unreachable { address: address.clone(), source };
            let directory =
                workspace.directory().map_err(|error| failed(io::Error::other(error)))?;
            let path = directory.join(name);
            workspace.write_file(&path, body).map_err(failed)?;
            // Without Last-Modified, the epoch keeps the result reproducible.
            let time =
                modified.and_then(|time| time.try_into().ok()).unwrap_or(SystemTime::UNIX_EPOCH);
            File::open(&path).and_then(|file| file.set_modified(time)).map_err(failed)?;
            Ok(directory)
        })
        .await
    }

    /// Writes a new file while checking free space.
    fn write_file(&self, path: &Path, mut content: impl Read) -> io::Result<()> {
        let mut file =
            fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let mut space = SpaceMonitor::new(path, self.store.limits.reserve_bytes);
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

    /// Unpacks a file into a new directory, if it is an archive. Blocks.
    ///
    /// # Errors
    /// Fails if the file is an archive and cannot be unpacked.
    pub fn unpack_file(&self, path: &Path) -> Result<Option<PathBuf>, BuildInputError> {
        let failed = |source| BuildInputError::Io { path: path.to_owned(), source };
        let open = || File::open(path).map_err(failed);
        let mut magic = Vec::new();
        open()?.take(8).read_to_end(&mut magic).map_err(failed)?;
        if let Some((_, name)) =
            UNSUPPORTED_FORMATS.iter().find(|(start, _)| magic.starts_with(start))
        {
            return Err(BuildInputError::Compression(name));
        }
        let limits = &self.store.limits;
        let first = Decoder::new(open()?, limits)
            .map(|decoded| TarReader::new(decoded, limits.layer_entries, limits).next_entry());
        if !matches!(first, Ok(Ok(Some(_)))) {
            return Ok(None);
        }
        self.unpack_into_new(open()?).map(Some)
    }

    /// Removes the build's own directories.
    pub async fn clean(self: &Arc<Self>) {
        self.blocking(|workspace| {
            let directories = std::mem::take(
                &mut *workspace.directories.lock().unwrap_or_else(PoisonError::into_inner),
            );
            for directory in directories {
                if let Err(error) = workspace.store.trash.discard(&directory) {
                    tracing::warn!(%error, "failed to remove a build's files; they will be removed at the next start");
                }
            }
        })
        .await;
    }

    fn unpack_into_new(&self, archive: impl Read) -> Result<PathBuf, BuildInputError> {
        let directory = self.directory()?;
        let limits = &self.store.limits;
        let unpacker =
            Unpacker::new(Digest::default(), Some(&directory), limits, limits.unpacked_bytes)?;
        unpacker.unpack_files(archive)?;
        Ok(directory)
    }
}
