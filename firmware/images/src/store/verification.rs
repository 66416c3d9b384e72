//! The startup check of stored blobs. It compares all sizes, and the digests of manifests and
//! configurations. Layers are not hashed, because that would take minutes on an SD card.

use std::collections::BTreeMap;

use bramble_cluster::Digest;

use crate::{BlobError, StoredImage, blobs::BlobStore, pushed::Pushed};

/// Reports an image's first corrupt blob.
pub(super) fn report_corrupt_blobs(blobs: &BlobStore, image: &StoredImage) {
    let documents = [image.digest, image.manifest, image.id];
    if let Some(digest) = find_corrupt(blobs, &image.blobs, &documents) {
        let name = image.names.first().cloned().unwrap_or_else(|| image.digest.to_string());
        let advice = format!("remove image {name}, then pull, load or build it again");
        bramble_durable::corruption::report(&blobs.path(digest), &advice);
    }
}

/// Reports the first corrupt blob of each pushed or mirrored artifact.
pub(super) fn report_corrupt_artifacts(blobs: &BlobStore, pushed: &Pushed) {
    for (manifest, artifact) in &pushed.artifacts {
        // The blobs of a mirrored manifest are fetched on demand, so a missing one is normal.
        let mut present = artifact.blobs.clone();
        present.retain(|digest, _| blobs.size(*digest).is_some());
        if let Some(digest) = find_corrupt(blobs, &present, &[*manifest]) {
            let name = artifact.names.first().cloned().unwrap_or_else(|| manifest.to_string());
            let advice = format!("delete {name} from the cluster's registry, then push or pull it");
            bramble_durable::corruption::report(&blobs.path(digest), &advice);
        }
    }
}

fn find_corrupt(
    blobs: &BlobStore,
    sizes: &BTreeMap<Digest, u64>,
    documents: &[Digest],
) -> Option<Digest> {
    let is_corrupt = |digest: Digest, size: u64| {
        blobs.size(digest) != Some(size)
            || documents.contains(&digest)
                && matches!(blobs.read_document(digest), Err(BlobError::WrongDigest { .. }))
    };
    sizes.iter().find(|(digest, size)| is_corrupt(**digest, **size)).map(|(digest, _)| *digest)
}
