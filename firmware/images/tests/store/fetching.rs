//! Tests of fetching from other nodes.

use std::{
    collections::BTreeSet,
    fs, io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bramble_cluster::{Digest, ImageName, chain};
use bramble_images::{FetchError, ImageStore, Progress, StoredImage};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use crate::{
    archives::{Tar, descriptor, gzip, hex_of, image, image_for, oci, oci_of, plain},
    fixture::Fixture,
    nodes::{named, node, serve},
};

fn names() -> BTreeSet<ImageName> {
    BTreeSet::from(["app:1".parse().unwrap()])
}

fn noise(length: usize) -> Vec<u8> {
    let mut state = 7u64;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_le_bytes()[7]
    };
    std::iter::repeat_with(next).take(length).collect()
}

/// A store that holds an image of some hundred kilobytes.
pub(crate) fn holder() -> (Fixture, StoredImage) {
    let fixture = Fixture::new();
    let layers =
        [Tar::new().file("large", &noise(600_000)).end(), Tar::new().file("small", b"x").end()];
    let image = fixture.load(&oci(&image(&layers, plain), Some("app:1"))).unwrap().remove(0);
    (fixture, image)
}

/// Fetches with the nth stream interrupted after `cuts[n]` bytes. Also returns the numbers of bytes
/// and streams.
async fn fetch_with_cuts(
    from: &ImageStore,
    to: &ImageStore,
    image: Digest,
    cuts: &[u64],
) -> (Result<StoredImage, FetchError>, u64, usize) {
    let (source, traffic) = node(from, cuts);
    let result = to.fetch(image, names(), vec![source], |_| {}).await;
    (result, traffic.bytes(), traffic.streams())
}

#[tokio::test]
async fn a_fetch_reports_progress_and_names_the_image() {
    let (from, image) = holder();
    let to = Fixture::new();
    let events = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&events);
    let progress = move |progress| recorder.lock().unwrap().push(progress);
    let sources = vec![node(&from.store, &[]).0];
    let fetched = to.store.fetch(image.digest, names(), sources, progress).await.unwrap();
    assert_eq!(fetched.blobs, image.blobs);
    assert_eq!(fetched.names, image.names);
    assert_eq!(fetched.named_at.as_millis(), 0, "no user named the image on this node");
    let large = to.layer(image.layers[0]).join("large");
    assert_eq!(fs::read(large).unwrap(), noise(600_000));
    let events = events.lock().unwrap().clone();
    let last = events.iter().rev().find_map(|progress| match progress {
        Progress::Fetching { bytes, total } => Some((*bytes, *total)),
        _ => None,
    });
    let (bytes, total) = last.unwrap();
    assert_eq!(bytes, total);
    assert!(events.contains(&Progress::Unpacking { layer: 2, layers: 2 }));
    // A stored image needs no source.
    to.store.fetch(image.digest, names(), vec![], |_| {}).await.unwrap();
}

#[tokio::test]
async fn a_transfer_resumes_after_an_interruption_at_any_point() {
    let (from, image) = holder();
    let whole = {
        let to = Fixture::new();
        let (result, whole, streams) =
            fetch_with_cuts(&from.store, &to.store, image.digest, &[]).await;
        result.unwrap();
        assert_eq!(streams, 1);
        whole
    };
    // Frame boundaries: after each length, begin, chunk and end, of every blob.
    let mut boundaries = BTreeSet::from([0, 1, 3]);
    let mut at = 0;
    let mut sizes = vec![image.blobs[&image.manifest], image.blobs[&image.id]];
    sizes.extend(image.blobs.values().filter(|size| **size > 1_000).copied());
    for size in sizes {
        at += 4 + postcard::to_vec(&(0u8, size)).unwrap().len() as u64;
        boundaries.insert(at);
        for start in (0..size).step_by(128 * 1024) {
            let length = (size - start).min(128 * 1024);
            at += 4 + 1 + postcard::to_vec(&length).unwrap().len() as u64 + length;
            boundaries.extend([at - length, at - length / 2, at]);
        }
        at += 5;
        boundaries.extend([at - 1, at]);
    }
    boundaries.retain(|boundary| *boundary < whole);
    assert!(boundaries.len() > 20, "{boundaries:?}");
    for cut in boundaries {
        let to = Fixture::new();
        let (result, transferred, streams) =
            fetch_with_cuts(&from.store, &to.store, image.digest, &[cut]).await;
        let text = |error| format!("cut at {cut}: {}", chain(&error));
        assert_eq!(result.map_err(text).unwrap().blobs, image.blobs);
        assert_eq!(streams, 2, "cut at {cut}");
        // Only the interrupted frame was transferred twice.
        assert!(transferred <= whole + 128 * 1024 + 200, "cut at {cut}: {transferred} of {whole}");
        assert_eq!(fs::read_dir(to.images().join("partial")).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_failed_fetch_resumes_after_a_restart() {
    let (from, image) = holder();
    let mut to = Fixture::new();
    let cuts = [400_000, 0, 0, 0, 0];
    let (result, first, _) = fetch_with_cuts(&from.store, &to.store, image.digest, &cuts).await;
    let error = chain(&result.unwrap_err());
    assert!(error.contains("holder: the connection was interrupted"), "{error}");
    assert!(to.store.list().is_empty());
    to.reopen();
    let (result, second, _) = fetch_with_cuts(&from.store, &to.store, image.digest, &[]).await;
    result.unwrap();
    let whole: u64 = image.size();
    assert!(first + second < whole + 200_000, "{first} + {second} of {whole}");
}

/// A peer that answers every request with the same frames.
fn faulty_peer(frames: Vec<Vec<u8>>) -> DuplexStream {
    let (client, mut server) = duplex(1 << 20);
    tokio::spawn(async move {
        let mut request = [0; 200];
        while server.read(&mut request).await.is_ok_and(|count| count > 0) {
            for frame in &frames {
                let length = u32::try_from(frame.len()).unwrap().to_be_bytes();
                if server.write_all(&[&length[..], frame].concat()).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    });
    client
}

#[tokio::test]
async fn misbehaving_peers_are_skipped() {
    let (from, image) = holder();
    let begin = |size: u64| postcard::to_vec(&(0u8, size)).unwrap();
    let chunk = |bytes: &[u8]| postcard::to_vec(&(1u8, bytes)).unwrap();
    let (end, missing) = (vec![2], vec![3]);
    let failed = postcard::to_vec(&(4u8, "broken card")).unwrap();
    let cases = [
        (vec![begin(5), chunk(b"other"), end.clone()], "does not match the digest"),
        (vec![begin(u64::MAX), chunk(b"other")], "unexpected blob size"),
        (vec![begin(3), chunk(b"more than three")], "the announced 3 bytes"),
        (vec![begin(30), chunk(b"less"), end.clone()], "the announced 30 bytes"),
        (vec![chunk(b"at once")], "protocol"),
        (vec![end], "protocol"),
        (vec![missing], "does not have the blob"),
        (vec![failed], "broken card"),
        (vec![vec![99, 1, 2]], "invalid message"),
        (vec![vec![0; 300_000]], "a frame of 300000 bytes"),
    ];
    for (frames, reason) in cases {
        let to = Fixture::new();
        let before = to.fingerprint();
        let bad = || {
            let frames = frames.clone();
            let gone = || Err::<DuplexStream, _>(io::Error::other("no route"));
            vec![named("gone", gone), named("liar", move || Ok(faulty_peer(frames.clone())))]
        };
        let result = to.store.fetch(image.digest, names(), bad(), |_| {}).await;
        let error = chain(&result.unwrap_err());
        assert!(error.contains(reason) && error.contains("gone: no route"), "{error}");
        assert!(to.store.list().is_empty(), "invalid data was accepted");
        assert!(to.fingerprint().len() <= before.len() + 1, "at most a partial download stays");
        let mut sources = bad();
        let good_store = from.store.clone();
        sources.push(named("honest", move || Ok(serve(&good_store))));
        let fetched = to.store.fetch(image.digest, names(), sources, |_| {}).await;
        assert_eq!(fetched.unwrap().blobs, image.blobs);
    }
}

#[tokio::test]
async fn the_server_survives_invalid_requests() {
    let (from, _) = holder();
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 1, 9], &[0xff; 100], &[0, 0, 0, 0]] {
        let (mut client, server) = duplex(1 << 16);
        let store = from.store.clone();
        let served = tokio::spawn(async move { store.serve(server).await });
        client.write_all(bytes).await.unwrap();
        client.shutdown().await.unwrap();
        assert!(served.await.unwrap().is_err());
    }
    // An offset beyond the end and a missing blob, on one stream.
    let (mut client, server) = duplex(1 << 16);
    let store = from.store.clone();
    let served = tokio::spawn(async move { store.serve(server).await });
    let manifest = from.store.list()[0].manifest;
    for (digest, offset, response) in [(manifest, u64::MAX, 4), (Digest::default(), 0, 3)] {
        let request = postcard::to_vec(&(0u8, digest, offset)).unwrap();
        let length = u32::try_from(request.len()).unwrap().to_be_bytes();
        client.write_all(&[&length[..], &request].concat()).await.unwrap();
        let length = client.read_u32().await.unwrap();
        let mut reply = vec![0; length as usize];
        client.read_exact(&mut reply).await.unwrap();
        assert_eq!(reply[0], response);
    }
    drop(client);
    served.await.unwrap().unwrap();
}

#[tokio::test]
async fn only_the_native_platform_is_fetched() {
    let native = bramble_images::native_platform().architecture;
    let layer = |text: &str| vec![Tar::new().file("file", text.as_bytes()).end()];
    let native_image = image_for(&layer("mine"), gzip, &native);
    let other = image_for(&layer("other"), gzip, "riscv64");
    let platforms = [("riscv64", &other), (native.as_str(), &native_image)].map(|(name, parts)| {
        let mut one = descriptor(parts, None);
        one["platform"] = json!({"os": "linux", "architecture": name});
        one
    });
    let index = json!({"schemaVersion": 2, "manifests": platforms}).to_string().into_bytes();
    let root = json!({"digest": format!("sha256:{}", hex_of(&index)), "size": index.len()});
    let mut blobs = native_image.blobs.clone();
    blobs.extend(other.blobs.clone());
    blobs.insert(hex_of(&index), index);
    let (from, to) = (Fixture::new(), Fixture::new());
    let image = from.load(&oci_of(&blobs, &[root]).end()).unwrap().remove(0);
    assert_eq!(image.blobs.len(), blobs.len());
    let (fetched, _, _) = fetch_with_cuts(&from.store, &to.store, image.digest, &[]).await;
    let fetched = fetched.unwrap();
    assert_eq!((fetched.digest, fetched.manifest), (image.digest, image.manifest));
    assert_eq!(fetched.blobs.len(), native_image.blobs.len() + 1);
}

#[tokio::test]
async fn concurrent_fetches_share_one_transfer() {
    let (from, image) = holder();
    let to = Fixture::new();
    let mut tasks = tokio::task::JoinSet::new();
    let count = Arc::new(AtomicUsize::new(0));
    for _ in 0..10 {
        let (from, to, count) = (from.store.clone(), to.store.clone(), Arc::clone(&count));
        tasks.spawn(async move {
            let source = named("holder", move || {
                count.fetch_add(1, Ordering::Relaxed);
                Ok(serve(&from))
            });
            to.fetch(image.digest, names(), vec![source], |_| {}).await.unwrap();
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
    assert_eq!(count.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_fetch_does_not_take_a_tag_that_a_user_assigned() {
    let (from, old) = holder();
    let to = Fixture::new();
    let new = image(&[Tar::new().file("new", b"x").end()], plain);
    let new = to.load(&oci(&new, Some("app:1"))).unwrap().remove(0);
    let (fetched, _, _) = fetch_with_cuts(&from.store, &to.store, old.digest, &[]).await;
    assert!(fetched.unwrap().names.is_empty());
    assert_eq!(to.store.resolve("app:1").unwrap().digest, new.digest);
    // A fetch can add an unused name, and a user can move a tag.
    let names = BTreeSet::from(["app:old".parse().unwrap()]);
    to.store.fetch(old.digest, names, vec![], |_| {}).await.unwrap();
    assert_eq!(to.store.resolve("app:old").unwrap().digest, old.digest);
    to.store.tag(old.digest, "app:1".parse().unwrap()).await.unwrap();
    assert_eq!(to.store.resolve("app:1").unwrap().digest, old.digest);
}
