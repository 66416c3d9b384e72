//! The contract of image sources, which [`check`] tests for each of them.

use std::fs;

use bramble_cluster::Digest;
use bramble_images::{BlobSource, SourceError, StoredImage, Wanted};
use futures_util::{FutureExt, StreamExt, future::BoxFuture};

use crate::{fetching::holder, nodes::node, registry::Registry, scene::Fixture};

/// Creates a source for a stored image. Its nth transfer is interrupted after `cuts[n]` bytes.
type MakeSource =
    dyn for<'a> Fn(&'a Fixture, &'a StoredImage, &'a [u64]) -> BoxFuture<'a, Box<dyn BlobSource>>;

#[tokio::test]
async fn a_node_is_a_source() {
    check(&|scene, _, cuts| async move { node(&scene.store, cuts).0 }.boxed()).await;
}

#[tokio::test]
async fn a_registry_is_a_source() {
    check(&start_registry).await;
}

fn start_registry<'a>(
    scene: &'a Fixture,
    image: &'a StoredImage,
    cuts: &'a [u64],
) -> BoxFuture<'a, Box<dyn BlobSource>> {
    async move {
        let registry = Registry::start(&scene.images(), image, &[], cuts).await;
        let source: Box<dyn BlobSource> = Box::new(registry.source());
        source
    }
    .boxed()
}

async fn check(make: &MakeSource) {
    let (scene, image) = holder();
    let mut source = make(&scene, &image, &[]).await;
    serves_every_blob_from_any_offset(&mut *source, &scene, &image).await;
    reports_a_missing_blob_and_stays_usable(&mut *source, &scene, &image).await;
    stays_usable_after_a_partial_read(&mut *source, &scene, &image).await;
    let source = make(&scene, &image, &[300_000]).await;
    reports_an_interruption_and_resumes(source, &scene, &image).await;
}

async fn serves_every_blob_from_any_offset(
    source: &mut dyn BlobSource,
    scene: &Fixture,
    image: &StoredImage,
) {
    for &blob in image.blobs.keys() {
        let whole = bytes_of(scene, blob);
        let is_manifest = [image.digest, image.manifest].contains(&blob);
        let wanted = if is_manifest { Wanted::Manifest(blob) } else { Wanted::Blob(blob) };
        for offset in [0, 1, whole.len() / 2, whole.len() - 1, whole.len()] {
            let (came, result) = read(source, wanted, offset).await;
            result.unwrap();
            assert!(came == whole[offset..], "{blob} from {offset}: {} bytes", came.len());
        }
    }
}

async fn reports_a_missing_blob_and_stays_usable(
    source: &mut dyn BlobSource,
    scene: &Fixture,
    image: &StoredImage,
) {
    for wanted in [Wanted::Manifest(Digest::default()), Wanted::Blob(Digest::default())] {
        let (_, result) = read(source, wanted, 0).await;
        assert!(matches!(result, Err(SourceError::Missing)), "{result:?}");
    }
    let (_, result) = read(source, Wanted::Blob(image.id), 1 << 40).await;
    assert!(result.is_err(), "there is nothing beyond the end");
    let (came, result) = read(source, Wanted::Blob(image.id), 0).await;
    result.unwrap();
    assert_eq!(came, bytes_of(scene, image.id));
}

async fn stays_usable_after_a_partial_read(
    source: &mut dyn BlobSource,
    scene: &Fixture,
    image: &StoredImage,
) {
    let mut open = source.open(Wanted::Blob(largest(image)), 0).await.unwrap();
    open.chunks.next().await.unwrap().unwrap();
    drop(open);
    let (came, result) = read(source, Wanted::Blob(image.id), 0).await;
    result.unwrap();
    assert_eq!(came, bytes_of(scene, image.id));
}

async fn reports_an_interruption_and_resumes(
    mut source: Box<dyn BlobSource>,
    scene: &Fixture,
    image: &StoredImage,
) {
    let blob = largest(image);
    let (mut came, result) = read(&mut *source, Wanted::Blob(blob), 0).await;
    result.unwrap_err();
    assert!(!came.is_empty(), "the interruption comes later");
    let (rest, result) = read(&mut *source, Wanted::Blob(blob), came.len()).await;
    result.unwrap();
    came.extend(rest);
    assert!(came == bytes_of(scene, blob));
}

/// Reads a blob from a source. Returns the bytes received and the outcome.
async fn read(
    source: &mut dyn BlobSource,
    wanted: Wanted,
    offset: usize,
) -> (Vec<u8>, Result<(), SourceError>) {
    let mut came = Vec::new();
    let mut open = match source.open(wanted, offset as u64).await {
        Ok(open) => open,
        Err(error) => return (came, Err(error)),
    };
    while let Some(chunk) = open.chunks.next().await {
        match chunk {
            Ok(chunk) => came.extend(chunk),
            Err(error) => return (came, Err(error)),
        }
    }
    assert_eq!(open.size, Some((offset + came.len()) as u64), "the size is the whole blob's");
    (came, Ok(()))
}

fn bytes_of(scene: &Fixture, blob: Digest) -> Vec<u8> {
    fs::read(scene.images().join("blobs/sha256").join(blob.hex())).unwrap()
}

fn largest(image: &StoredImage) -> Digest {
    *image.blobs.iter().max_by_key(|(_, size)| **size).unwrap().0
}
