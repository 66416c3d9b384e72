//! Small private files, written atomically.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

/// A private file larger than this was not written by this crate.
const FILE_BYTES: u64 = 64 * 1_024;

/// A private file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An I/O operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt or has an unknown format.
    #[error("{} is corrupt: unrecognized file format", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
    },
}

/// Creates the directory and its parents with mode 0700.
pub(crate) fn create_directory(path: &Path) -> Result<(), StoreError> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| StoreError::Io { action: "create", path: path.to_owned(), source })
}

/// Reads a private file; `None` if there is none.
///
/// # Errors
/// Fails if the file is unreadable or exceeds the size limit.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    let error = |source| StoreError::Io { action: "read", path: path.to_owned(), source };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(error(source)),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES + 1).read_to_end(&mut bytes).map_err(error)?;
    if bytes.len() as u64 > FILE_BYTES {
        return Err(StoreError::Damaged { path: path.to_owned() });
    }
    Ok(Some(bytes))
}

/// Reads and decodes a file whose content the cluster can supply again. A corrupt file is reported
/// and treated as missing.
pub(crate) fn read_cached<T: serde::de::DeserializeOwned>(
    path: &Path,
) -> Result<Option<T>, StoreError> {
    let value = match read(path) {
        Ok(None) => return Ok(None),
        Ok(Some(bytes)) => postcard::from_bytes(&bytes).ok(),
        Err(StoreError::Damaged { .. }) => None,
        Err(error) => return Err(error),
    };
    if value.is_none() {
        bramble_durable::corruption::report(path, "it is ignored until the cluster replaces it");
    }
    Ok(value)
}

/// Writes a private file (mode 0600): after a power cut it holds the old bytes or the new ones.
///
/// # Errors
/// Fails on any file system error.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    bramble_durable::write_with_mode(path, bytes, 0o600).map_err(|source| StoreError::Io {
        action: "write",
        path: path.to_owned(),
        source,
    })
}

/// Encodes `value` with postcard and replaces the file with it.
pub(crate) fn save(path: &Path, value: &impl serde::Serialize) -> Result<(), StoreError> {
    let bytes = postcard::to_vec(value);
    write(path, &bytes.map_err(|_| StoreError::Damaged { path: path.to_owned() })?)
}

/// Removes a private file, if there is one.
pub(crate) fn remove(path: &Path) -> Result<(), StoreError> {
    bramble_durable::remove_file(path).map_err(|source| StoreError::Io {
        action: "remove",
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_written_file_reads_back_and_is_private() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("secret");
        assert_eq!(read(&path)?, None);
        write(&path, b"first")?;
        write(&path, b"second")?;
        assert_eq!(read(&path)?, Some(b"second".to_vec()));
        assert_eq!(fs::metadata(&path)?.permissions().mode() & 0o777, 0o600);
        remove(&path)?;
        remove(&path)?;
        assert_eq!(read(&path)?, None);
        Ok(())
    }

    #[test]
    fn a_leftover_of_a_power_cut_does_not_widen_permissions() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("secret");
        let leftover = directory.path().join("secret.new");
        fs::write(&leftover, b"half")?;
        fs::set_permissions(&leftover, fs::Permissions::from_mode(0o644))?;
        write(&path, b"whole")?;
        assert_eq!(fs::metadata(&path)?.permissions().mode() & 0o777, 0o600);
        assert!(!leftover.exists());
        Ok(())
    }

    #[test]
    fn an_oversized_file_is_reported_as_corrupt() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("secret");
        fs::write(&path, vec![0; 65 * 1_024])?;
        assert!(matches!(read(&path), Err(StoreError::Damaged { .. })));
        Ok(())
    }
}
