//! Encrypts and decrypts the manifests and images of stack backups.

use std::io::{self, Read, Write};

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::stack_backup::{StackContents, StackManifest};
use bramble_cluster::{BackupKeys, Digest};
use bramble_recovery::{ReadError, RecoveryKey, decrypt, encrypt};
use bramble_storage::backup::{MANIFEST_BYTES, StackFile};
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError, peer,
    transfers::{Chunks, reader, written},
};

/// The format of an encrypted manifest. Earlier releases report it as made by a newer one.
pub(super) const ENCRYPTED_FORMAT: u32 = 2;

/// The outer part of a manifest in either format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Envelope {
    format: u32,
    contents: StackContents,
    /// The whole manifest as an age file, in Base64.
    #[serde(default)]
    encrypted: String,
}

/// The key of new backups; `None` if they are not encrypted.
pub(super) fn current_key(keys: &BackupKeys) -> Result<Option<RecoveryKey>, ControlError> {
    let parsed = keys.current.as_ref().map(|key| key.0.parse::<RecoveryKey>());
    parsed.transpose().map_err(|error| ControlError::internal(&error))
}

/// The keys that this node has. A manager's state may be ahead of its map.
pub(super) fn reading_keys(control: &Control) -> Vec<RecoveryKey> {
    let state = control.cluster.state();
    let map = control.node.network_map();
    let keys = state.backup_keys().all().chain(map.backup_keys.all());
    keys.filter_map(|key| key.0.parse().ok()).collect()
}

/// Encrypts a manifest, and leaves readable only what listings and retention need. One that is
/// encrypted already is returned unchanged. Blocks.
pub(super) fn encrypt_manifest(key: &RecoveryKey, manifest: &[u8]) -> io::Result<Vec<u8>> {
    // The parser's message could quote a secret.
    let Envelope { format, mut contents, .. } = serde_json::from_slice(manifest)
        .map_err(|_| io::Error::other("the manifest is damaged"))?;
    if format >= ENCRYPTED_FORMAT {
        return Ok(manifest.to_vec());
    }
    contents.services.clear();
    contents.volumes.iter_mut().for_each(|volume| volume.labels.clear());
    contents.images.iter_mut().for_each(|image| image.names.clear());
    let mut writer = encrypt(key, Vec::<u8>::new())?;
    writer.write_all(manifest)?;
    let encrypted = BASE64_STANDARD.encode(writer.finish()?);
    let bytes = serde_json::to_vec(&Envelope { format: ENCRYPTED_FORMAT, contents, encrypted })?;
    if bytes.len() as u64 > MANIFEST_BYTES {
        return Err(io::Error::other("the stack's definition is too long"));
    }
    Ok(bytes)
}

/// Parses a manifest in either format. No error quotes it. Blocks.
pub(super) fn parse_manifest(
    keys: &[RecoveryKey],
    bytes: &[u8],
) -> Result<StackManifest, ReadError> {
    let envelope: Envelope = serde_json::from_slice(bytes).map_err(|_| ReadError::Damaged)?;
    if envelope.format < ENCRYPTED_FORMAT {
        return serde_json::from_slice(bytes).map_err(|_| ReadError::Damaged);
    }
    let encrypted = BASE64_STANDARD.decode(envelope.encrypted).map_err(|_| ReadError::Damaged)?;
    for key in keys {
        let mut input = match decrypt(key, encrypted.as_slice()) {
            Err(ReadError::WrongKey) => continue,
            opened => opened?,
        };
        let mut manifest = Vec::new();
        input.read_to_end(&mut manifest)?;
        return serde_json::from_slice(&manifest).map_err(|_| ReadError::Damaged);
    }
    Err(ReadError::WrongKey)
}

/// The file of an image. Each key has its own, so that a new backup needs no earlier key.
pub(super) fn image_file(digest: Digest, key: Option<&RecoveryKey>) -> StackFile {
    match key {
        Some(key) => StackFile::encrypted_image(digest, key.id()),
        None => StackFile::image(digest),
    }
}

/// Encrypts a stream, if there is a key.
pub(super) fn encrypt_image(key: Option<RecoveryKey>, archive: Chunks) -> Chunks {
    let Some(key) = key else { return archive };
    let mut input = reader(peer::stream_body(archive));
    written(move |output| -> io::Result<()> {
        let mut writer = encrypt(&key, output)?;
        io::copy(&mut input, &mut writer)?;
        writer.finish()?.flush()
    })
}

/// Decrypts a stream, if there is a key.
pub(super) fn decrypt_image(key: Option<RecoveryKey>, stored: Chunks) -> Chunks {
    let Some(key) = key else { return stored };
    let input = reader(peer::stream_body(stored));
    written(move |mut output| -> io::Result<()> {
        let mut archive = decrypt(&key, input).map_err(io::Error::other)?;
        io::copy(&mut archive, &mut output)?;
        output.flush()
    })
}

#[cfg(test)]
mod tests {
    use bramble_api_types::stack_backup::{MANIFEST_FORMAT, StackVolume};

    use super::*;

    fn manifest() -> Vec<u8> {
        let labels = [("command".to_owned(), "dump -p open.sesame".to_owned())].into();
        let volume = StackVolume { file: "db.tar.zst".to_owned(), labels, ..Default::default() };
        let contents = StackContents { volumes: vec![volume], ..Default::default() };
        let manifest = StackManifest { format: MANIFEST_FORMAT, contents, ..Default::default() };
        serde_json::to_vec(&manifest).unwrap()
    }

    #[test]
    fn an_encrypted_manifest_lists_its_files_and_opens_only_with_its_key() {
        let keys = [RecoveryKey::generate().unwrap(), RecoveryKey::generate().unwrap()];
        let stored = encrypt_manifest(&keys[1], &manifest()).unwrap();
        let text = String::from_utf8_lossy(&stored);
        assert!(!text.contains("open.sesame") && !text.contains("\"Spec\""), "{text}");
        let mut envelope: Envelope = serde_json::from_slice(&stored).unwrap();
        assert!(envelope.format > MANIFEST_FORMAT);
        assert_eq!(envelope.contents.volumes[0].file, "db.tar.zst");
        assert_eq!(encrypt_manifest(&keys[0], &stored).unwrap(), stored);

        for known in [&keys[..0], &keys[..1]] {
            assert!(matches!(parse_manifest(known, &stored), Err(ReadError::WrongKey)));
        }
        for bytes in [stored, manifest()] {
            let parsed = parse_manifest(&keys, &bytes).unwrap();
            assert_eq!(serde_json::to_vec(&parsed).unwrap(), manifest());
        }
        envelope.encrypted.truncate(envelope.encrypted.len() - 4);
        let truncated = serde_json::to_vec(&envelope).unwrap();
        assert!(matches!(parse_manifest(&keys, &truncated), Err(ReadError::Damaged)));
    }

    #[test]
    fn each_key_has_its_own_image_file_which_targets_recognize() {
        let digest = Digest::from_bytes([1; 32]);
        let file = || image_file(digest, Some(&RecoveryKey::generate().unwrap()));
        let first = file();
        assert_ne!(first, file());
        assert_eq!(StackFile::parse(&first.to_string()), Some(first));
    }
}
