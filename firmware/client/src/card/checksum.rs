//! SHA-256 checksums and an image's `FILE.sha256`.

use std::{
    fs::{self},
    io,
    path::{Path, PathBuf},
};

use ring::digest::{Context, SHA256};

use super::image::read_chunks;

/// A checksum could not be verified or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChecksumError {
    /// A file cannot be read or written.
    #[error("cannot use {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The checksum file does not contain a checksum.
    #[error("{path} contains no SHA-256 checksum")]
    NoChecksum {
        /// The checksum file.
        path: PathBuf,
    },
    /// The checksums differ.
    #[error(
        "{path} is corrupt or a different image: its SHA-256 checksum is {found}, expected \
         {expected}"
    )]
    Differs {
        /// The image.
        path: PathBuf,
        /// The computed checksum.
        found: String,
        /// The recorded checksum.
        expected: String,
    },
}

/// The path of an image's checksum file.
pub(crate) fn beside(image: &Path) -> PathBuf {
    let mut name = image.as_os_str().to_owned();
    name.push(".sha256");
    name.into()
}

/// Reads the image's checksum file, if it exists.
pub(crate) fn expected(image: &Path) -> Result<Option<String>, ChecksumError> {
    let path = beside(image);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(ChecksumError::File { path, source }),
    };
    let sum = text.split_ascii_whitespace().next().unwrap_or_default().to_ascii_lowercase();
    match sum.len() == 64 && sum.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(Some(sum)),
        false => Err(ChecksumError::NoChecksum { path }),
    }
}

/// Verifies the image against its checksum file. Returns whether that file exists.
pub(crate) fn verify(image: &Path, tell: impl FnMut(u64)) -> Result<bool, ChecksumError> {
    let Some(expected) = expected(image)? else { return Ok(false) };
    let found = checksum_of(image, tell)?;
    match found == expected {
        true => Ok(true),
        false => Err(ChecksumError::Differs { path: image.to_owned(), found, expected }),
    }
}

/// Writes the image's checksum file.
pub(crate) fn renew(image: &Path) -> Result<(), ChecksumError> {
    let name = image.file_name().unwrap_or_default().to_string_lossy();
    let line = format!("{}  {name}\n", checksum_of(image, |_| {})?);
    let path = beside(image);
    fs::write(&path, line).map_err(|source| ChecksumError::File { path, source })
}

/// Returns a file's checksum in hex. Calls `tell` with the size of each chunk.
fn checksum_of(path: &Path, mut tell: impl FnMut(u64)) -> Result<String, ChecksumError> {
    let mut context = Context::new(&SHA256);
    let read = read_chunks(path, |chunk| {
        context.update(chunk);
        tell(chunk.len() as u64);
    });
    read.map_err(|source| ChecksumError::File { path: path.to_owned(), source })?;
    Ok(hex::encode(context.finish()))
}
