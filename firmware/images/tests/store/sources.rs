//! The contract of image sources, which [`check`] tests for each of them.

use std::fs;

use bramble_cluster::Digest;
use bramble_images::{BlobRef, BlobSource, SourceError, StoredImage};
use futures_util::{FutureExt, StreamExt, future::BoxFuture};

use crate::{fetching::holder, fixture::Fixture, nodes::node, registry::Registry};

/// Creates a source for a stored image. Its nth transfer is interrupted after `cuts[n]` bytes.
type MakeSource =
    dyn for<'a> Fn(&'a Fixture, &'a StoredImage, &'a [u64]) -> BoxFuture<'a, Box<dyn BlobSource>>;

#[tokio::test]
async fn a_node_is_a_source() {
    check(&|fixture, _, cuts| async move { node(&fixture.store, cuts).0 }.boxed()).await;
}

#[tokio::test]
async fn a_registry_is_a_source() {
    check(&start_registry).await;
}

fn start_registry<'a>(
    fixture: &'a Fixture,
    image: &'a StoredImage,
    cuts: &'a [u64],
) -> BoxFuture<'a, Box<dyn BlobSource>> {
    async move {
        let registry = Registry::start(&fixture.images(), image, &[], cuts).await;
        let source: Box<dyn BlobSource> = Box::new(registry.source());
        source
    }
    .boxed()
}

async fn check(make: &MakeSource) {
    let (fixture, image) = holder();
    let mut source = make(&fixture, &image, &[]).await;
    serves_every_blob_from_any_offset(&mut *source, &fixture, &image).await;
    reports_a_missing_blob_and_stays_usable(&mut *source, &fixture, &image).await;
    stays_usable_after_a_partial_read(&mut *source, &fixture, &image).await;
    let source = make(&fixture, &image, &[300_000]).await;
    reports_an_interruption_and_resumes(source, &fixture, &image).await;
}

async fn serves_every_blob_from_any_offset(
    source: &mut dyn BlobSource,
    fixture: &Fixture,
    image: &StoredImage,
) {
    for &blob in image.blobs.keys() {
        let whole = bytes_of(fixture, blob);
        let is_manifest = [image.digest, image.manifest].contains(&blob);
        let blob_ref = if is_manifest { BlobRef::Manifest(blob) } else { BlobRef::Blob(blob) };
        for offset in [0, 1, whole.len() / 2, whole.len() - 1, whole.len()] {
            let (received, result) = read(source, blob_ref, offset).await;
            result.unwrap();
            assert!(received == whole[offset..], "{blob} from {offset}: {} bytes", received.len());
        }
    }
}

async fn reports_a_missing_blob_and_stays_usable(
    source: &mut dyn BlobSource,
    fixture: &Fixture,
    image: &StoredImage,
) {
    for blob_ref in [BlobRef::Manifest(Digest::default()), BlobRef::Blob(Digest::default())] {
        let (_, result) = read(source, blob_ref, 0).await;
        assert!(matches!(result, Err(SourceError::Missing)), "{result:?}");
    }
    let (_, result) = read(source, BlobRef::Blob(image.id), 1 << 40).await;
    assert!(result.is_err(), "there is nothing beyond the end");
    let (received, result) = read(source, BlobRef::Blob(image.id), 0).await;
    result.unwrap();
    assert_eq!(received, bytes_of(fixture, image.id));
}

async fn stays_usable_after_a_partial_read(
    source: &mut dyn BlobSource,
    fixture: &Fixture,
    image: &StoredImage,
) {
    let mut open = source.open(BlobRef::Blob(largest(image)), 0).await.unwrap();
    open.chunks.next().await.unwrap().unwrap();
    drop(open);
    let (received, result) = read(source, BlobRef::Blob(image.id), 0).await;
    result.unwrap();
    assert_eq!(received, bytes_of(fixture, image.id));
}

async fn reports_an_interruption_and_resumes(
    mut source: Box<dyn BlobSource>,
    fixture: &Fixture,
    image: &StoredImage,
) {
    let blob = largest(image);
    let (mut received, result) = read(&mut *source, BlobRef::Blob(blob), 0).await;
    result.unwrap_err();
    assert!(!received.is_empty(), "the interruption comes later");
    let (rest, result) = read(&mut *source, BlobRef::Blob(blob), received.len()).await;
    result.unwrap();
    received.extend(rest);
    assert!(received == bytes_of(fixture, blob));
}

/// Reads a blob from a source. Returns the bytes received and the outcome.
async fn read(
    source: &mut dyn BlobSource,
    blob_ref: BlobRef,
    offset: usize,
) -> (Vec<u8>, Result<(), SourceError>) {
    let mut received = Vec::new();
    let mut open = match source.open(blob_ref, offset as u64).await {
        Ok(open) => open,
        Err(error) => return (received, Err(error)),
    };
    while let Some(chunk) = open.chunks.next().await {
        match chunk {
            Ok(chunk) => received.extend(chunk),
            Err(error) => return (received, Err(error)),
        }
    }
    assert_eq!(open.size, Some((offset + received.len()) as u64), "the size is the whole blob's");
    (received, Ok(()))
}

fn bytes_of(fixture: &Fixture, blob: Digest) -> Vec<u8> {
    fs::read(fixture.images().join("blobs/sha256").join(blob.hex())).unwrap()
}

fn largest(image: &StoredImage) -> Digest {
    *image.blobs.iter().max_by_key(|(_, size)| **size).unwrap().0
}
