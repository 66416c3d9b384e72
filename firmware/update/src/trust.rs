//! The trusted update signing keys.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use minisign_verify::{PublicKey, Signature};

/// The maximum number of keys: enough for the current key, the recovery key and their successors.
const KEYS_MAX: usize = 8;
/// The maximum size of a key file.
const KEY_BYTES_MAX: u64 = 1024;

/// Key loading or signature verification failed.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The keys could not be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// One of the files is not a key.
    #[error("{} is not a minisign public key", .0.display())]
    Key(PathBuf, #[source] minisign_verify::Error),
    /// The directory contains no key.
    #[error("{} contains no public key: this OS image cannot accept updates", .0.display())]
    NoKeys(PathBuf),
    /// The signature is not in minisign's format.
    #[error("the update's signature is malformed")]
    Signature(#[source] minisign_verify::Error),
    /// The signature is from an untrusted key, or does not match the data.
    #[error("the update is not signed by a key that this node trusts")]
    Untrusted,
}

/// The public keys that may sign updates.
#[derive(Debug, Clone)]
pub struct Trust(Vec<String>);

impl Trust {
    /// Reads every `*.pub` in a directory.
    ///
    /// # Errors
    /// If there is none, or one is unreadable or invalid.
    pub fn read(directory: &Path) -> Result<Self, TrustError> {
        let read = |error| TrustError::Read(directory.to_owned(), error);
        let mut files: Vec<PathBuf> = fs::read_dir(directory)
            .map_err(read)?
            .take(64)
            .map(|entry| entry.map(|entry| entry.path()))
            .collect::<Result<_, _>>()
            .map_err(read)?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "pub"));
        files.sort();
        files.truncate(KEYS_MAX);
        let mut keys = Vec::new();
        for path in files {
            let read = |error| TrustError::Read(path.clone(), error);
            if fs::metadata(&path).map_err(read)?.len() > KEY_BYTES_MAX {
                return Err(read(io::Error::from(io::ErrorKind::FileTooLarge)));
            }
            let text = fs::read_to_string(&path).map_err(read)?;
            let key = PublicKey::decode(&text);
            key.map_err(|error| TrustError::Key(path.clone(), error))?;
            keys.push(text);
        }
        match keys.is_empty() {
            true => Err(TrustError::NoKeys(directory.to_owned())),
            false => Ok(Self(keys)),
        }
    }

    /// Trusts the keys that [`Self::into_keys`] returned on another node.
    pub fn from_keys(keys: &[String]) -> Self {
        Self(keys.iter().take(KEYS_MAX).cloned().collect())
    }

    /// The contents of the key files.
    pub fn into_keys(self) -> Vec<String> {
        self.0
    }

    /// Verifies that one of the keys signed the bytes.
    ///
    /// # Errors
    /// If none did.
    pub fn verify(&self, bytes: &[u8], signature: &str) -> Result<(), TrustError> {
        let signature = Signature::decode(signature).map_err(TrustError::Signature)?;
        let is_signed_by = |key: PublicKey| key.verify(bytes, &signature, false).is_ok();
        let mut keys = self.0.iter().filter_map(|text| PublicKey::decode(text).ok());
        keys.any(is_signed_by).then_some(()).ok_or(TrustError::Untrusted)
    }
}
