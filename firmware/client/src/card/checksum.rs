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
    Mismatch {
        /// The image.
        path: PathBuf,
        /// The computed checksum.
        found: String,
        /// The recorded checksum.
        expected: String,
    },
}

/// The path of an image's checksum file.
pub(crate) fn path_for(image: &Path) -> PathBuf {
    let mut name = image.as_os_str().to_owned();
    name.push(".sha256");
    name.into()
}

/// Reads the image's checksum file, if it exists.
pub(crate) fn expected(image: &Path) -> Result<Option<String>, ChecksumError> {
    let path = path_for(image);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(ChecksumError::File { path, source }),
    };
    let checksum = text.split_ascii_whitespace().next().unwrap_or_default().to_ascii_lowercase();
    match checksum.len() == 64 && checksum.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(Some(checksum)),
        false => Err(ChecksumError::NoChecksum { path }),
    }
}

/// Verifies the image against its checksum file. Returns whether that file exists.
pub(crate) fn verify(image: &Path, on_progress: impl FnMut(u64)) -> Result<bool, ChecksumError> {
    let Some(expected) = expected(image)? else { return Ok(false) };
    let found = checksum_of(image, on_progress)?;
    match found == expected {
        true => Ok(true),
        false => Err(ChecksumError::Mismatch { path: image.to_owned(), found, expected }),
    }
}

/// Writes the image's checksum file.
pub(crate) fn write_file(image: &Path) -> Result<(), ChecksumError> {
    let name = image.file_name().unwrap_or_default().to_string_lossy();
    let line = format!("{}  {name}\n", checksum_of(image, |_| {})?);
    let path = path_for(image);
    fs::write(&path, line).map_err(|source| ChecksumError::File { path, source })
}

/// Returns a file's checksum in hex. Calls `on_progress` with the size of each chunk.
fn checksum_of(path: &Path, mut on_progress: impl FnMut(u64)) -> Result<String, ChecksumError> {
    let mut context = Context::new(&SHA256);
    let read = read_chunks(path, |chunk| {
        context.update(chunk);
        on_progress(chunk.len() as u64);
    });
    read.map_err(|source| ChecksumError::File { path: path.to_owned(), source })?;
    Ok(hex::encode(context.finish()))
}
