//! The startup check of stored blobs.

use bramble_cluster::Digest;

use crate::{BlobError, StoredImage, blobs::BlobStore};

/// Reports blobs of the wrong size, and manifests and configurations with the wrong digest. Layers
/// are not hashed, because that would take minutes on an SD card.
pub(super) fn report_corrupt_blobs(blobs: &BlobStore, image: &StoredImage) {
    let is_corrupt = |digest: Digest, size: u64| {
        let is_document = [image.digest, image.manifest, image.id].contains(&digest);
        blobs.size(digest) != Some(size)
            || is_document
                && matches!(blobs.read_document(digest), Err(BlobError::WrongDigest { .. }))
    };
    if let Some((digest, _)) = image.blobs.iter().find(|(it, size)| is_corrupt(**it, **size)) {
        let name = image.names.first().cloned().unwrap_or_else(|| image.digest.to_string());
        let advice = format!("remove image {name}, then pull, load or build it again");
        bramble_durable::corruption::report(&blobs.path(*digest), &advice);
    }
}
