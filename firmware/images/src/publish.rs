//! Pushing: an image of this board to a registry. What the registry has is not sent again.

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

/// Bytes that are read and sent at a time.
const PIECE_BYTES: usize = 64 * 1_024;

/// How far a push is with one blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushStep {
    /// It is looked for there.
    Preparing,
    /// The registry has it.
    Known,
    /// It is sent.
    Sending {
        /// How much was.
        bytes: u64,
        /// How much there is.
        total: u64,
    },
    /// The registry has it now.
    Sent,
}

/// Tells how far a push is.
pub type TellPush = Arc<dyn Fn(Digest, PushStep) + Send + Sync>;

/// What a registry has now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// What the name means there.
    pub digest: Digest,
    /// Bytes of that manifest.
    pub size: u64,
    /// Whether the image is for several platforms, of which only this board's is here and was sent.
    pub is_partial: bool,
}

/// An image was not pushed, or not all of it.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// It is not here.
    #[error("image {digest} not found on this node")]
    Unknown {
        /// Which.
        digest: Digest,
    },
    /// A blob of it cannot be read.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// A document of it is not valid.
    #[error("a manifest of the image is not valid")]
    Document(#[from] DocumentError),
    /// The registry did not take it.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

/// What is sent: blobs, then manifests, each after those that it refers to.
#[derive(Debug, Default)]
struct Parts {
    blobs: BTreeMap<Digest, u64>,
    manifests: Vec<(Digest, String, Vec<u8>)>,
}

impl ImageStore {
    /// Pushes an image by a name.
    pub async fn publish(
        &self,
        image: Digest,
        name: &ImageName,
        credentials: Option<Credentials>,
        tell: TellPush,
    ) -> Result<Published, PublishError> {
        let stored = self.find(image).ok_or(PublishError::Unknown { digest: image })?;
        let (blobs, limits) = (self.inner.blobs.clone(), Arc::clone(&self.inner.limits));
        let root = stored.clone();
        let (parts, is_partial) = crate::blocking(move || collect(&blobs, &limits, &root)).await?;
        let mut session = self.registries().session(name, credentials, Access::Push);
        let from = sibling(&stored, name);
        if let Some(from) = &from {
            session.also(from, Access::Pull);
        }
        for blob in parts.blobs.keys() {
            tell(*blob, PushStep::Preparing);
        }
        for (blob, size) in parts.blobs {
            self.send(&mut session, (blob, size), from.as_deref(), &tell).await?;
        }
        let mut published = Published { digest: image, size: 0, is_partial };
        let last = parts.manifests.len().saturating_sub(1);
        for (place, (digest, kind, bytes)) in parts.manifests.into_iter().enumerate() {
            (published.digest, published.size) = (digest, bytes.len() as u64);
            let tag = name.tag().filter(|_| place == last).map(str::to_owned);
            let reference = tag.unwrap_or_else(|| digest.to_string());
            let call = Call::new(Method::PUT, format!("manifests/{reference}"));
            let call = call.header(header::CONTENT_TYPE, &kind);
            session.send(call.content(Content::Bytes(bytes.into()))).await?;
        }
        Ok(published)
    }

    /// Sends a blob unless the registry has it, or takes it over from another of its repositories.
    async fn send(
        &self,
        session: &mut Session,
        (blob, total): (Digest, u64),
        from: Option<&str>,
        tell: &TellPush,
    ) -> Result<(), PublishError> {
        let look = Call::new(Method::HEAD, format!("blobs/{blob}"));
        let looked = session.send(look.allowing(StatusCode::NOT_FOUND)).await?;
        if looked.status() != StatusCode::NOT_FOUND {
            tell(blob, PushStep::Known);
            return Ok(());
        }
        let place = match from {
            Some(from) => format!("blobs/uploads/?mount={blob}&from={from}"),
            None => "blobs/uploads/".to_owned(),
        };
        let begun = session.send(Call::new(Method::POST, place)).await?;
        if begun.status() == StatusCode::CREATED {
            tell(blob, PushStep::Known);
            return Ok(());
        }
        let location = begun.header(header::LOCATION).unwrap_or_default().to_owned();
        drop(begun.bytes(PIECE_BYTES).await?);
        let joint = if location.contains('?') { '&' } else { '?' };
        let (file, _) = self.open_blob(&blob.into(), 0).await?;
        let pieces = ReaderStream::with_capacity(tokio::fs::File::from_std(file), PIECE_BYTES);
        let (told, mut bytes) = (Arc::clone(tell), 0);
        let chunks = pieces.inspect_ok(move |piece| {
            bytes += piece.len() as u64;
            told(blob, PushStep::Sending { bytes, total });
        });
        let call = Call::new(Method::PUT, format!("{location}{joint}digest={blob}"));
        let call = call.header(header::CONTENT_TYPE, "application/octet-stream");
        let content = Content::Stream { length: total, chunks: chunks.boxed() };
        session.send(call.content(content)).await?;
        tell(blob, PushStep::Sent);
        Ok(())
    }
}

/// Another repository of the registry that has the image: its blobs need not be sent again.
fn sibling(image: &StoredImage, name: &ImageName) -> Option<String> {
    let (registry, path) = name.repository().split_once('/')?;
    let others = image.names.iter().filter_map(|other| other.parse::<ImageName>().ok());
    let mut paths = others.filter_map(|other| {
        let (known, other) = other.repository().split_once('/')?;
        (known == registry && other != path).then(|| other.to_owned())
    });
    paths.next()
}

/// The parts of an image; if those of other platforms are not here, of this board's alone.
fn collect(
    blobs: &BlobStore,
    limits: &Limits,
    image: &StoredImage,
) -> Result<(Parts, bool), PublishError> {
    let mut parts = Parts::default();
    let is_whole = gather(blobs, limits, image.digest, 0, &mut parts)?;
    if is_whole {
        return Ok((parts, false));
    }
    let mut parts = Parts::default();
    gather(blobs, limits, image.manifest, 0, &mut parts)?;
    Ok((parts, true))
}

/// Gathers what hangs on a manifest; whether all of it is here.
fn gather(
    blobs: &BlobStore,
    limits: &Limits,
    digest: Digest,
    depth: usize,
    parts: &mut Parts,
) -> Result<bool, PublishError> {
    if parts.manifests.iter().any(|(known, ..)| *known == digest) {
        return Ok(true);
    }
    if blobs.size(digest).is_none() || depth > INDEX_DEPTH {
        return Ok(false);
    }
    let bytes = blobs.read_document(digest)?;
    let kind = Outline::parse(&bytes, limits)?.media_type().to_owned();
    let mut is_whole = true;
    match manifest::parse(&bytes, limits)? {
        Document::Manifest(manifest) => {
            for blob in manifest.layers.iter().chain([&manifest.config]) {
                is_whole &= blobs.size(blob.digest) == Some(blob.size);
                parts.blobs.insert(blob.digest, blob.size);
            }
        }
        Document::Index(manifests) => {
            let wanted: BTreeSet<Digest> = manifests.iter().map(|it| it.digest).collect();
            for manifest in wanted {
                is_whole &= gather(blobs, limits, manifest, depth + 1, parts)?;
            }
        }
    }
    parts.manifests.push((digest, kind, bytes));
    Ok(is_whole)
}
