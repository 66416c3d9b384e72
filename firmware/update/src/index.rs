//! The update index: `MAGIC`, one line of JSON, and the minisign signature of both.
//!
//! The signature is in the same file, so that a download during a release cannot mix two versions.

use std::{collections::BTreeMap, io};

use semver::Version;
use serde::{Deserialize, Serialize};

use crate::{file::Content, trust::Trust};

const MAGIC: &str = "BRMBIX1\n";
/// A full slot that does not compress, and its header.
const FILE_BYTES_MAX: u64 = 129 << 20;

/// The latest release. Unknown fields are ignored, so that later releases can add some.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Its version.
    pub version: Version,
    /// Its release notes, as plain text.
    pub notes: String,
    /// Its update files, by board.
    pub boards: BTreeMap<String, IndexEntry>,
}

/// An update file in the directory of the index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    /// Its name.
    pub file: String,
    /// The size and digest of the whole file.
    pub content: Content,
}

/// An index is invalid or untrusted.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The file is not an update index.
    #[error("the file is not a Bramble update index")]
    Magic,
    /// The file exceeds [`Index::BYTES_MAX`].
    #[error("the update index is larger than {} bytes", Index::BYTES_MAX)]
    Size,
    /// No trusted key signed it.
    #[error("the update index is not signed by a key that the OS image trusts")]
    Untrusted,
    /// Its JSON could not be parsed or written.
    #[error("unsupported update index")]
    Json(#[from] serde_json::Error),
    /// An entry is unusable.
    #[error("invalid update file {0:?}: expected a URL-safe name and at most 129 MiB")]
    Entry(String),
    /// It could not be signed.
    #[error("failed to sign the update index")]
    Sign(#[source] io::Error),
}

impl Index {
    /// Its file name in every release.
    pub const NAME: &str = "bramble-updates.index";
    /// The maximum size of the file.
    pub const BYTES_MAX: usize = 32 << 10;

    /// Verifies a file, and then parses it.
    ///
    /// # Errors
    /// If it is not a valid index, or no trusted key signed it.
    pub fn read(file: &[u8], trust: &Trust) -> Result<Self, IndexError> {
        let text = String::from_utf8_lossy(file);
        let text = text.strip_prefix(MAGIC).ok_or(IndexError::Magic)?;
        if file.len() > Self::BYTES_MAX {
            return Err(IndexError::Size);
        }
        let (json, signature) = text.split_once('\n').ok_or(IndexError::Untrusted)?;
        let signed = format!("{MAGIC}{json}\n");
        trust.verify(signed.as_bytes(), signature).map_err(|_| IndexError::Untrusted)?;
        let index: Self = serde_json::from_str(json)?;
        index.validate().map(|()| index)
    }

    /// Returns the file. `sign` makes a minisign signature of the bytes it is given.
    ///
    /// # Errors
    /// If nodes would reject it, or `sign` fails.
    pub fn write(
        &self,
        sign: impl FnOnce(&[u8]) -> io::Result<String>,
    ) -> Result<String, IndexError> {
        self.validate()?;
        let signed = format!("{MAGIC}{}\n", serde_json::to_string(self)?);
        let signature = sign(signed.as_bytes()).map_err(IndexError::Sign)?;
        Some(signed + &signature)
            .filter(|file| file.len() <= Self::BYTES_MAX)
            .ok_or(IndexError::Size)
    }

    fn validate(&self) -> Result<(), IndexError> {
        let is_invalid = |IndexEntry { file, content }: &&IndexEntry| {
            content.bytes > FILE_BYTES_MAX
                || !file.starts_with(char::is_alphanumeric)
                || !file.chars().all(|it| it.is_ascii_alphanumeric() || "._+-".contains(it))
        };
        self.boards
            .values()
            .find(is_invalid)
            .map_or(Ok(()), |entry| Err(IndexError::Entry(entry.file.clone())))
    }
}
