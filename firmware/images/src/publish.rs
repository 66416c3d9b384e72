//! Pushes an image to a registry, skipping blobs that it already has.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bramble_cluster::{Digest, ImageName};
use futures_util::{StreamExt, TryStreamExt};
use hyper::{Method, StatusCode, header};
use tokio_util::io::ReaderStream;

use crate::{
    Access, BlobError, Call, Content, Credentials, DocumentError, ImageStore, Limits,
    RegistryError, Session, StoredImage,
    blobs::BlobStore,
    manifest::{self, Document, INDEX_DEPTH},
    outline::Outline,
};

/// The upload chunk size.
const CHUNK_BYTES: usize = 64 * 1_024;

/// The state of one blob in a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushStep {
    /// Checking whether the registry has the blob.
    Preparing,
    /// The registry already has the blob.
    Known,
    /// Uploading.
    Sending {
        /// Bytes sent.
        bytes: u64,
        /// The blob's size.
        total: u64,
    },
    /// Uploaded.
    Sent,
}

/// A progress callback for a push.
pub type PushProgress = Arc<dyn Fn(Digest, PushStep) + Send + Sync>;

/// The result of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// The digest of the pushed manifest.
    pub digest: Digest,
    /// The manifest's size in bytes.
    pub size: u64,
    /// Whether only this node's platform of a multi-platform image was available and pushed.
    pub is_partial: bool,
}

/// A push failed, possibly after uploading some blobs.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The image is not in the store.
    #[error("image {digest} not found on this node")]
    Unknown {
        /// The digest.
        digest: Digest,
    },
    /// A blob cannot be read.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// A manifest is invalid.
    #[error("a manifest of the image is not valid")]
    Document(#[from] DocumentError),
    /// A registry request failed.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

/// The upload order: blobs, then manifests, each after those that it references.
#[derive(Debug, Default)]
struct PushPlan {
    blobs: BTreeMap<Digest, u64>,
    manifests: Vec<(Digest, String, Vec<u8>)>,
}

impl ImageStore {
    /// Pushes an image as `name`.
    pub async fn publish(
        &self,
        image: Digest,
        name: &ImageName,
        credentials: Option<Credentials>,
        report: PushProgress,
    ) -> Result<Published, PublishError> {
        let stored = self.find(image).ok_or(PublishError::Unknown { digest: image })?;
        let (blobs, limits) = (self.inner.blobs.clone(), Arc::clone(&self.inner.limits));
        let root = stored.clone();
        let (parts, is_partial) = crate::blocking(move || collect(&blobs, &limits, &root)).await?;
        let mut session = self.registries().session(name, credentials, Access::Push);
        let from = sibling(&stored, name);
        if let Some(from) = &from {
            session.add_scope(from, Access::Pull);
        }
        for blob in parts.blobs.keys() {
            report(*blob, PushStep::Preparing);
        }
        for (blob, size) in parts.blobs {
            self.send(&mut session, (blob, size), from.as_deref(), &report).await?;
        }
        let mut published = Published { digest: image, size: 0, is_partial };
        let last = parts.manifests.len().saturating_sub(1);
        for (index, (digest, kind, bytes)) in parts.manifests.into_iter().enumerate() {
            (published.digest, published.size) = (digest, bytes.len() as u64);
            let tag = name.tag().filter(|_| index == last).map(str::to_owned);
            let reference = tag.unwrap_or_else(|| digest.to_string());
            let call = Call::new(Method::PUT, format!("manifests/{reference}"));
            let call = call.header(header::CONTENT_TYPE, &kind);
            session.send(call.content(Content::Bytes(bytes.into()))).await?;
        }
        Ok(published)
    }

    /// Uploads a blob, unless the registry has it or can mount it from the repository `from`.
    async fn send(
        &self,
        session: &mut Session,
        (blob, total): (Digest, u64),
        from: Option<&str>,
        report: &PushProgress,
    ) -> Result<(), PublishError> {
        let head = Call::new(Method::HEAD, format!("blobs/{blob}"));
        let existing = session.send(head.allowing(StatusCode::NOT_FOUND)).await?;
        if existing.status() != StatusCode::NOT_FOUND {
            report(blob, PushStep::Known);
            return Ok(());
        }
        let target = match from {
            Some(from) => format!("blobs/uploads/?mount={blob}&from={from}"),
            None => "blobs/uploads/".to_owned(),
        };
        let started = session.send(Call::new(Method::POST, target)).await?;
        if started.status() == StatusCode::CREATED {
            report(blob, PushStep::Known);
            return Ok(());
        }
        let location = started.header(header::LOCATION).unwrap_or_default().to_owned();
        drop(started.bytes(CHUNK_BYTES).await?);
        let separator = if location.contains('?') { '&' } else { '?' };
        let (file, _) = self.open_blob(&blob.into(), 0).await?;
        let reader = ReaderStream::with_capacity(tokio::fs::File::from_std(file), CHUNK_BYTES);
        let (report_chunk, mut bytes) = (Arc::clone(report), 0);
        let chunks = reader.inspect_ok(move |chunk| {
            bytes += chunk.len() as u64;
            report_chunk(blob, PushStep::Sending { bytes, total });
        });
        let call = Call::new(Method::PUT, format!("{location}{separator}digest={blob}"));
        let call = call.header(header::CONTENT_TYPE, "application/octet-stream");
        let content = Content::Stream { length: total, chunks: chunks.boxed() };
        session.send(call.content(content)).await?;
        report(blob, PushStep::Sent);
        Ok(())
    }
}

/// Another repository in the same registry that has the image, for cross-repository mounts.
fn sibling(image: &StoredImage, name: &ImageName) -> Option<String> {
    let (registry, path) = name.repository().split_once('/')?;
    let others = image.names.iter().filter_map(|other| other.parse::<ImageName>().ok());
    let mut paths = others.filter_map(|other| {
        let (known, other) = other.repository().split_once('/')?;
        (known == registry && other != path).then(|| other.to_owned())
    });
    paths.next()
}

/// Collects an image's parts, or only this node's platform if others are missing.
fn collect(
    blobs: &BlobStore,
    limits: &Limits,
    image: &StoredImage,
) -> Result<(PushPlan, bool), PublishError> {
    let mut parts = PushPlan::default();
    let is_complete = gather(blobs, limits, image.digest, 0, &mut parts)?;
    if is_complete {
        return Ok((parts, false));
    }
    let mut parts = PushPlan::default();
    gather(blobs, limits, image.manifest, 0, &mut parts)?;
    Ok((parts, true))
}

/// Collects everything that a manifest references. Returns whether all of it is present.
fn gather(
    blobs: &BlobStore,
    limits: &Limits,
    digest: Digest,
    depth: usize,
    parts: &mut PushPlan,
) -> Result<bool, PublishError> {
    if parts.manifests.iter().any(|(known, ..)| *known == digest) {
        return Ok(true);
    }
    if blobs.size(digest).is_none() || depth > INDEX_DEPTH {
        return Ok(false);
    }
    let bytes = blobs.read_document(digest)?;
    let kind = Outline::parse(&bytes, limits)?.media_type().to_owned();
    let mut is_complete = true;
    match manifest::parse(&bytes, limits)? {
        Document::Manifest(manifest) => {
            for blob in manifest.layers.iter().chain([&manifest.config]) {
                is_complete &= blobs.size(blob.digest) == Some(blob.size);
                parts.blobs.insert(blob.digest, blob.size);
            }
        }
        Document::Index(manifests) => {
            let children: BTreeSet<Digest> = manifests.iter().map(|it| it.digest).collect();
            for manifest in children {
                is_complete &= gather(blobs, limits, manifest, depth + 1, parts)?;
            }
        }
    }
    parts.manifests.push((digest, kind, bytes));
    Ok(is_complete)
}
