//! Minisign-compatible image signatures (`FILE.minisig`).

use std::{
    fs::{self},
    io::{self},
    path::{Path, PathBuf},
};

use minisign_verify::{PublicKey, Signature};

use super::image::read_chunks;

/// The size limit of a key or signature file.
const TEXT_BYTES_MAX: u64 = 4 << 10;

/// An image is not signed by a trusted key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignatureError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// There is no signature.
    #[error(
        "{path} is missing: the image is not signed, or was modified after signing (for example \
         by `bramble card --out`); verify the original image, or omit --trust"
    )]
    Missing {
        /// The expected path of the signature.
        path: PathBuf,
    },
    /// The file is not a public key.
    #[error("{path} is not a minisign public key")]
    Key {
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: minisign_verify::Error,
    },
    /// The file is not a signature.
    #[error("{path} is not a minisign signature")]
    Signature {
        /// The affected path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: minisign_verify::Error,
    },
    /// The signature was made with an untrusted key.
    #[error("{path} was not signed by any key given with --trust")]
    Untrusted {
        /// The signature.
        path: PathBuf,
    },
    /// The signature does not match the image.
    #[error("{path} is corrupt or a different image: its signature does not match")]
    Mismatch {
        /// The image.
        path: PathBuf,
    },
}

/// The path of an image's signature file.
pub(crate) fn path_for(image: &Path) -> PathBuf {
    let mut name = image.as_os_str().to_owned();
    name.push(".minisig");
    name.into()
}

/// Verifies the image's signature and returns the matching key file. Calls `on_progress` for each chunk.
pub(crate) fn verify(
    image: &Path,
    trusted: &[PathBuf],
    mut on_progress: impl FnMut(u64),
) -> Result<PathBuf, SignatureError> {
    let mut keys = Vec::new();
    for path in trusted {
        let key = PublicKey::decode(&text(path)?);
        keys.push(key.map_err(|source| SignatureError::Key { path: path.clone(), source })?);
    }
    let path = path_for(image);
    if !path.exists() {
        return Err(SignatureError::Missing { path });
    }
    let invalid = |source| SignatureError::Signature { path: path.clone(), source };
    let signature = Signature::decode(&text(&path)?).map_err(invalid)?;
    // A signature identifies its key, so other keys need not hash the image.
    let mut verifiers = Vec::new();
    for (key, path) in keys.iter().zip(trusted) {
        match key.verify_stream(&signature) {
            Ok(verifier) => verifiers.push((verifier, path)),
            Err(minisign_verify::Error::UnexpectedKeyId) => {}
            Err(error) => return Err(invalid(error)),
        }
    }
    if verifiers.is_empty() {
        return Err(SignatureError::Untrusted { path });
    }
    let read = read_chunks(image, |chunk| {
        verifiers.iter_mut().for_each(|(verifier, _)| verifier.update(chunk));
        on_progress(chunk.len() as u64);
    });
    read.map_err(|source| SignatureError::Read { path: image.to_owned(), source })?;
    verifiers
        .into_iter()
        .find_map(|(mut verifier, key)| verifier.finalize().is_ok().then(|| key.clone()))
        .ok_or_else(|| SignatureError::Mismatch { path: image.to_owned() })
}

/// Reads a small text file.
fn text(path: &Path) -> Result<String, SignatureError> {
    let read = || {
        if fs::metadata(path)?.len() > TEXT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        fs::read_to_string(path)
    };
    read().map_err(|source| SignatureError::Read { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use minisign::KeyPair;

    use super::*;
    use crate::card::image::CHUNK_BYTES;

    /// A directory with an image, public keys `a` and `b`, and a signature by `a`.
    fn signed() -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("create the directory");
        let image = vec![7; (CHUNK_BYTES * 2) + 5];
        for name in ["b", "a"] {
            let pair = KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519)
                .expect("generate a key pair");
            let public = pair.pk.to_box().expect("encode the key").into_string();
            fs::write(directory.path().join(name), public).expect("write the file");
            let signature = minisign::sign(None, &pair.sk, Cursor::new(&image), None, None);
            let signature = signature.expect("sign the image").into_string();
            fs::write(directory.path().join("image.minisig"), signature).expect("write the file");
        }
        fs::write(directory.path().join("image"), image).expect("write the file");
        directory
    }

    #[test]
    fn the_key_that_signed_an_image_is_found() {
        let directory = signed();
        let path = |name: &str| directory.path().join(name);
        let mut seen = 0;
        let key = verify(&path("image"), &[path("b"), path("a")], |count| seen += count);
        assert_eq!(key.expect("verify the signature"), path("a"));
        assert_eq!(seen, CHUNK_BYTES as u64 * 2 + 5);
    }

    #[test]
    fn untrusted_mismatched_and_missing_signatures_are_refused() {
        let directory = signed();
        let path = |name: &str| directory.path().join(name);
        let refused = |keys: &[&str]| {
            let keys: Vec<_> = keys.iter().map(|name| path(name)).collect();
            verify(&path("image"), &keys, |_| {}).expect_err("invalid input")
        };
        assert!(matches!(refused(&["b"]), SignatureError::Untrusted { .. }));
        assert!(matches!(refused(&["a", "none"]), SignatureError::Read { .. }));
        assert!(matches!(refused(&["image.minisig"]), SignatureError::Key { .. }));
        fs::write(path("image"), "another").expect("write the file");
        assert!(matches!(refused(&["a"]), SignatureError::Mismatch { .. }));
        fs::write(path("image.minisig"), "rubbish").expect("write the file");
        assert!(matches!(refused(&["a"]), SignatureError::Signature { .. }));
        fs::remove_file(path("image.minisig")).expect("remove the file");
        assert!(matches!(refused(&["a"]), SignatureError::Missing { .. }));
    }
}
