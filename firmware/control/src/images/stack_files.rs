//! Keeps the images that hold a stack's files from read-only credentials.
//!
//! The node that has an image recognizes it by its content, so the answer needs no cluster state and
//! outlives the stack.

use std::io::Read;

use bramble_cluster::{CONTENT_ROOT, Digest};
use bramble_images::{BlobError, ContentDigest};
use hyper::StatusCode;

use crate::{Control, ControlError};

/// The label and its value in every content image. They are part of its digest, so they are fixed.
const TITLE_LABEL: &str = "org.opencontainers.image.title";
const TITLE: &str = "Bramble stack files";

/// Fails if an image on this node holds a stack's files, or cannot be checked.
pub async fn refuse_image(control: &Control, digest: Digest) -> Result<(), ControlError> {
    if control.images.find(digest).is_none() {
        return Err(ControlError::NoSuchImage { name: digest.to_string() });
    }
    let config = control.images.config(digest).await;
    let config = config.map_err(|error| ControlError::internal(&error))?;
    if config.labels.get(TITLE_LABEL).is_some_and(|title| title == TITLE) {
        return Err(refusal(&digest.to_string()));
    }
    Ok(())
}

/// Fails if a blob on this node holds a stack's files, or cannot be checked.
pub async fn refuse_blob(control: &Control, digest: &ContentDigest) -> Result<(), ControlError> {
    let file = match control.images.open_blob(digest, 0).await {
        Ok((file, _)) => file,
        Err(BlobError::Missing { .. }) => return Ok(()),
        Err(error) => return Err(ControlError::internal(&error)),
    };
    // The layer is an uncompressed archive, which begins with the name of its first entry.
    let start = bramble_threads::blocking(move || {
        let mut start = Vec::new();
        file.take(CONTENT_ROOT.len() as u64).read_to_end(&mut start).map(|_| start)
    });
    let start = start.await.map_err(|error| ControlError::internal(&error))?;
    if start != CONTENT_ROOT.as_bytes() {
        return Ok(());
    }
    // An ordinary image may begin alike. A blob without an image is being fetched or removed.
    let mut images = control.images.list();
    images.retain(|image| image.blobs.keys().any(|blob| ContentDigest::from(*blob) == *digest));
    for image in &images {
        refuse_image(control, image.digest).await?;
    }
    if images.is_empty() { Err(refusal(&digest.to_string())) } else { Ok(()) }
}

/// The error for an image or a blob with a stack's files.
pub fn refusal(digest: &str) -> ControlError {
    let message = format!(
        "permission denied: {digest} holds a stack's files, and this client credential is read-only"
    );
    ControlError::Refused { status: StatusCode::FORBIDDEN, message }
}
