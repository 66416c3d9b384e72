//! Tests of layers that are unpacked while they arrive.

use std::{collections::BTreeSet, fmt, fs, path::PathBuf, time::Duration};

use async_trait::async_trait;
use bramble_images::{BlobRef, BlobSource, OpenBlob, SourceError};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::time::{sleep, timeout};

use crate::{
    archives::{Tar, gzip, image, oci},
    fixture::Fixture,
    full_disk::noise,
};

/// Sends the second half of a large blob only once a file exists.
struct Halting {
    blobs: PathBuf,
    awaited: PathBuf,
    is_corrupt: bool,
}

impl fmt::Display for Halting {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("halting")
    }
}

#[async_trait]
impl BlobSource for Halting {
    async fn open(&mut self, wanted: BlobRef, offset: u64) -> Result<OpenBlob<'_>, SourceError> {
        let mut bytes = fs::read(self.blobs.join(wanted.digest().hex()))?;
        let size = bytes.len();
        let is_layer = size > 1 << 20;
        if is_layer && self.is_corrupt {
            bytes[size - 100] ^= 1;
        }
        let mut first = Bytes::from(bytes).split_off(usize::try_from(offset).unwrap());
        let second = first.split_off(first.len() / 2);
        let awaited = self.awaited.clone();
        let rest = stream::once(async move {
            while is_layer && !awaited.exists() {
                sleep(Duration::from_millis(10)).await;
            }
            Ok(second)
        });
        Ok(OpenBlob {
            size: Some(size as u64),
            chunks: stream::iter([Ok(first)]).chain(rest).boxed(),
        })
    }
}

#[tokio::test]
async fn a_layer_is_unpacked_before_its_end_has_arrived_and_again_if_that_is_corrupt() {
    let from = Fixture::new();
    let layer = Tar::new().file("first", b"early").file("last", &noise(3 << 20)).end();
    let stored = from.load(&oci(&image(&[layer], gzip), None)).unwrap().remove(0);
    let blobs = from.images().join("blobs/sha256");
    for is_corrupt in [false, true] {
        let to = Fixture::new();
        let awaited = to.images().join("unpacking").join(stored.layers[0].hex()).join("tree/first");
        let sources: Vec<Box<dyn BlobSource>> = vec![
            Box::new(Halting { blobs: blobs.clone(), awaited, is_corrupt }),
            Box::new(Halting { blobs: blobs.clone(), awaited: blobs.clone(), is_corrupt: false }),
        ];
        let fetch = to.store.fetch(stored.digest, BTreeSet::new(), sources, |_| {});
        timeout(Duration::from_secs(60), fetch).await.expect("unpacking begins early").unwrap();
        assert!(fs::read(to.layer(stored.layers[0]).join("last")).unwrap() == noise(3 << 20));
    }
}
