//! Tests that all archive formats load as the same image.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, Mutex},
};

use bramble_cluster::{Digest, chain};
use bramble_images::{FileContent, ImageBuilder, Progress, archive_directory};
use serde_json::json;

use crate::{
    archives::{
        Compress, Parts, Tar, descriptor, gzip, hex_of, image, image_for, oci, oci_of, plain,
        saved, saved_oci, zstd,
    },
    fixture::Fixture,
};

const NAME: &str = "docker.io/library/whoami:1";

fn layers() -> Vec<Vec<u8>> {
    vec![
        Tar::new().directory("etc/").file("etc/a", b"one").file("whoami", &[7; 100_000]).end(),
        Tar::new().file("etc/b", b"two").symlink("link", "/etc/a").end(),
        // A repeated layer, as builders produce with empty layers.
        Tar::new().file("etc/b", b"two").symlink("link", "/etc/a").end(),
    ]
}

fn digest(hex: &str) -> Digest {
    format!("sha256:{hex}").parse().unwrap()
}

#[test]
fn every_format_and_compression_gives_the_same_image() {
    let compressors: [Compress; 3] = [plain, gzip, zstd];
    for compress in compressors {
        let parts = image(&layers(), compress);
        let kinds =
            [saved(&parts, "whoami:1"), saved_oci(&parts, "whoami:1"), oci(&parts, Some(NAME))];
        for (kind, archive) in kinds.iter().enumerate() {
            for outer in compressors {
                let fixture = Fixture::new();
                let images = fixture.load(&outer(archive)).unwrap_or_else(|error| {
                    panic!("archive {kind}: {}", chain(&error));
                });
                assert_eq!(images.len(), 1);
                assert_eq!(images[0].id, digest(&parts.config));
                assert_eq!(images[0].names, BTreeSet::from([NAME.to_owned()]));
                assert_eq!(images[0].layers.len(), 3);
                assert!(images[0].named_at.as_millis() > 0);
                if kind > 0 {
                    assert_eq!(images[0].digest, digest(&parts.manifest));
                }
                let file = fixture.layer(images[0].layers[0]).join("whoami");
                assert_eq!(fs::read(file).unwrap(), [7; 100_000]);
            }
        }
    }
}

#[test]
fn a_generated_manifest_is_deterministic() {
    let archive = saved(&image(&layers(), plain), "whoami:1");
    let digests =
        [Fixture::new(), Fixture::new()].map(|fixture| fixture.load(&archive).unwrap()[0].digest);
    assert_eq!(digests[0], digests[1]);
}

#[tokio::test]
async fn a_stream_is_loaded_with_progress_and_its_configuration_read() {
    let fixture = Fixture::new();
    let archive = oci(&image(&layers(), gzip), Some(NAME));
    let length = archive.len() as u64;
    let events = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&events);
    let stream = std::io::Cursor::new(archive);
    let mut changes = fixture.store.changes();
    let images = fixture
        .store
        .load(stream, Some(length), move |progress| recorder.lock().unwrap().push(progress))
        .await
        .unwrap();
    assert!(changes.has_changed().unwrap());
    changes.mark_unchanged();
    let events = events.lock().unwrap().clone();
    assert!(events.contains(&Progress::Reading { bytes: length, total: Some(length) }));
    assert!(events.contains(&Progress::Unpacking { layer: 3, layers: 3 }));
    let config = fixture.store.config(images[0].digest).await.unwrap();
    assert_eq!(config.entrypoint, ["/whoami"]);
    assert!(fixture.store.config(Digest::default()).await.is_err());
}

#[test]
fn a_directory_can_be_sent_as_an_archive() {
    let fixture = Fixture::new();
    let parts = image(&layers(), gzip);
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("blobs/sha256")).unwrap();
    for (hex, bytes) in &parts.blobs {
        fs::write(directory.path().join("blobs/sha256").join(hex), bytes).unwrap();
    }
    let index = json!({"schemaVersion": 2, "manifests": [descriptor(&parts, Some(NAME))]});
    fs::write(directory.path().join("index.json"), index.to_string()).unwrap();
    let load = || {
        let mut archive = Vec::new();
        archive_directory(directory.path(), &mut archive).unwrap();
        fixture.load(&archive)
    };
    assert_eq!(load().unwrap()[0].digest, digest(&parts.manifest));
    fs::remove_file(directory.path().join("index.json")).unwrap();
    assert!(load().is_err());
}

fn index_of(images: &[(&str, &Parts)]) -> (Vec<u8>, serde_json::Value) {
    let mut manifests: Vec<_> = images
        .iter()
        .map(|(architecture, parts)| {
            let mut one = descriptor(parts, None);
            one["platform"] = json!({"os": "linux", "architecture": architecture});
            one
        })
        .collect();
    // BuildKit adds attestation manifests, which are not images.
    manifests.push(json!({"mediaType": "application/vnd.oci.image.manifest.v1+json",
        "digest": format!("sha256:{}", "0".repeat(64)), "size": 10,
        "platform": {"os": "unknown", "architecture": "unknown"}}));
    let index = json!({"schemaVersion": 2, "manifests": manifests}).to_string().into_bytes();
    let root = json!({"mediaType": "application/vnd.oci.image.index.v1+json",
        "digest": format!("sha256:{}", hex_of(&index)), "size": index.len(),
        "annotations": {"io.containerd.image.name": NAME}});
    (index, root)
}

#[test]
fn the_native_platform_is_selected_and_others_may_be_missing() {
    let native = bramble_images::native_platform().architecture;
    let native_image = image_for(&layers(), gzip, &native);
    let other = image_for(&[Tar::new().file("other", b"x").end()], gzip, "riscv64");
    let (index, root) = index_of(&[("riscv64", &other), (&native, &native_image)]);
    // All platforms are present.
    let mut blobs = native_image.blobs.clone();
    blobs.extend(other.blobs.clone());
    blobs.insert(hex_of(&index), index.clone());
    let fixture = Fixture::new();
    let images = fixture.load(&oci_of(&blobs, std::slice::from_ref(&root)).end()).unwrap();
    assert_eq!((images.len(), images[0].digest), (1, digest(&hex_of(&index))));
    assert_eq!(images[0].manifest, digest(&native_image.manifest));
    assert_eq!(images[0].blobs.len(), blobs.len());
    // Only the native platform is present, as after a pull. Then add part of another.
    let mut blobs = native_image.blobs.clone();
    blobs.insert(hex_of(&index), index.clone());
    for _ in 0..2 {
        let fixture = Fixture::new();
        let images = fixture.load(&oci_of(&blobs, std::slice::from_ref(&root)).end()).unwrap();
        assert_eq!(images[0].manifest, digest(&native_image.manifest));
        assert_eq!(images[0].blobs.len(), native_image.blobs.len() + 1);
        let kept = fs::read_dir(fixture.images().join("blobs/sha256")).unwrap().count();
        assert!(kept <= blobs.len());
        blobs.insert(other.manifest.clone(), other.blobs[&other.manifest].clone());
    }
    // No platform is present.
    blobs.retain(|hex, _| *hex == hex_of(&index));
    let fixture = Fixture::new();
    let before = fixture.fingerprint();
    let error = fixture.load(&oci_of(&blobs, &[root]).end()).unwrap_err();
    assert!(chain(&error).contains("multi-platform"), "{}", chain(&error));
    assert_eq!(fixture.fingerprint(), before);
}

#[tokio::test]
async fn images_share_common_layers() {
    let fixture = Fixture::new();
    let base = layers().remove(0);
    let one = image(std::slice::from_ref(&base), gzip);
    let two = image(&[base, Tar::new().file("two", b"2").end()], gzip);
    let mut blobs = one.blobs.clone();
    blobs.extend(two.blobs.clone());
    let archive = oci_of(&blobs, &[descriptor(&one, Some("one")), descriptor(&two, Some("two:2"))]);
    let mut images = fixture.load(&archive.end()).unwrap();
    images.sort_by_key(|image| image.layers.len());
    assert_eq!(fixture.store.images().len(), 2);
    let shared = fixture.layer(images[0].layers[0]);
    assert!(shared.exists());
    fixture.remove("one").await;
    assert!(shared.exists(), "the other image needs it");
    assert_eq!(
        fs::read_dir(fixture.images().join("blobs/sha256")).unwrap().count(),
        two.blobs.len()
    );
    fixture.remove("two:2").await;
    for directory in ["blobs/sha256", "layers", "incoming", "unpacking", "trash", "partial"] {
        let count = fs::read_dir(fixture.images().join(directory)).unwrap().count();
        assert_eq!(count, 0, "{directory}");
    }
}

#[tokio::test]
async fn a_tag_moves_to_the_latest_image() {
    let mut fixture = Fixture::new();
    let first = fixture.load(&oci(&image(&layers(), plain), Some(NAME))).unwrap().remove(0);
    let other = image(&[Tar::new().file("x", b"y").end()], plain);
    let second = fixture.load(&oci(&other, Some(NAME))).unwrap().remove(0);
    fixture.reopen();
    assert_eq!(fixture.store.resolve("whoami:1").unwrap().digest, second.digest);
    assert!(fixture.store.find(first.digest).unwrap().names.is_empty());
    fixture.store.tag(first.digest, "me/app".parse().unwrap()).await.unwrap();
    fixture.store.tag(first.digest, "me/app:2".parse().unwrap()).await.unwrap();
    for name in [
        "me/app",
        "docker.io/me/app:2",
        &format!("me/app@{}", first.digest),
        &first.digest.to_string(),
        &first.id.hex(),
        &first.id.hex()[..12],
    ] {
        assert_eq!(fixture.store.resolve(name).unwrap().digest, first.digest, "{name}");
    }
    for name in ["", "nothing", "whoami:2", "abc", "sha256:", "../../etc", &"f".repeat(64)] {
        let error = fixture.store.resolve(name).unwrap_err();
        assert!(error.to_string().contains("no such image"), "{error}");
    }
    let untagged = ["docker.io/me/app:2".to_owned()].into();
    fixture.store.untag_or_remove(first.digest, &untagged, false).await.unwrap();
    assert!(fixture.store.resolve("me/app:2").is_err());
    fixture.remove("me/app").await;
    assert!(fixture.store.find(first.digest).is_none());
    assert!(fixture.store.resolve("me/app").is_err());
}

#[tokio::test]
async fn a_built_image_is_reproducible_and_loadable() {
    let fixture = Fixture::new();
    let builder = ImageBuilder::new()
        .file("/whoami", FileContent::Copy("/proc/self/exe".into()), 0o755)
        .entrypoint(["/whoami"])
        .expose("80/tcp");
    let name: bramble_cluster::ImageName = "whoami".parse().unwrap();
    let mut archive = Vec::new();
    let built = builder.write_archive(&name, &mut archive).unwrap();
    assert_eq!(builder.write_archive(&name, Vec::new()).unwrap(), built);
    let loaded = fixture.load(&archive).unwrap().remove(0);
    assert_eq!((loaded.digest, &loaded.names), (built, &[name.full()].into()));
    let binary = fixture.layer(loaded.layers[0]).join("whoami");
    assert_eq!(fs::read(binary).unwrap(), fs::read("/proc/self/exe").unwrap());
    let config = fixture.store.config(loaded.digest).await.unwrap();
    assert!(config.exposed_ports.contains("80/tcp"));
}

#[test]
fn a_crash_half_way_leaves_nothing_behind() {
    let mut fixture = Fixture::new();
    let images = fixture.images();
    let image = fixture.load(&oci(&image(&layers(), gzip), Some(NAME))).unwrap().remove(0);
    for path in ["incoming/3", "blobs/sha256/not-a-blob", "index.new"] {
        fs::write(images.join(path), "x").unwrap();
    }
    let orphan = digest(&"1".repeat(64));
    fs::write(images.join("blobs/sha256").join(orphan.hex()), "x").unwrap();
    for path in ["unpacking/x/tree/a", "trash/4/tree/b", &format!("layers/{}", orphan.hex())] {
        fs::create_dir_all(images.join(path)).unwrap();
    }
    fixture.reopen();
    assert_eq!(fixture.store.list(), [image]);
    for directory in ["incoming", "unpacking", "trash"] {
        assert_eq!(fs::read_dir(images.join(directory)).unwrap().count(), 0, "{directory}");
    }
    assert!(!fixture.layer(orphan).exists());
    assert!(!images.join("blobs/sha256").join(orphan.hex()).exists());
}
