//! Tests with a full or nearly full disk.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
    time::{Duration, SystemTime},
};

use bramble_cluster::{NetworkMap, ServiceId, chain};
use bramble_images::{Limits, StoredImage};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::{
    archives::{Tar, gzip, image, oci, plain},
    fixture::{Fixture, open},
    nodes::node,
};

/// A file system of 8 MiB.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("create the directory");
        let options = c"size=8m,nr_inodes=400,mode=700";
        mount("tmpfs", directory.path(), "tmpfs", MountFlags::empty(), options)
            .expect("mounting requires root");
        Self(directory)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn free(&self) -> u64 {
        let stat = rustix::fs::statvfs(self.path()).unwrap();
        stat.f_bavail * stat.f_frsize
    }

    fn entries(&self) -> usize {
        let directories = ["blobs/sha256", "layers", "incoming", "unpacking", "trash", "partial"];
        directories.iter().map(|name| fs::read_dir(self.path().join(name)).unwrap().count()).sum()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount(self.path(), UnmountFlags::DETACH).expect("the disk is unmounted");
    }
}

/// Incompressible bytes.
pub(crate) fn noise(length: usize) -> Vec<u8> {
    let mut state = 1u64;
    std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_le_bytes()[7]
    })
    .take(length)
    .collect()
}

#[test]
fn a_full_disk_is_reported_and_cleaned_up() {
    for reserve_bytes in [0, 1 << 20] {
        let disk = SmallDisk::new();
        let store = open(disk.path(), Limits { reserve_bytes, ..Limits::default() });
        let before = disk.free();
        let small = image(&[Tar::new().file("small", &noise(100_000)).end()], gzip);
        let many_entries: Vec<u8> =
            (0..500).fold(Tar::new(), |tar, n| tar.directory(&n.to_string())).end();
        for archive in [
            // Too large to spool.
            oci(&image(&[Tar::new().file("a", &noise(9 << 20)).end()], plain), None),
            // The blob fits, but its unpacked content does not.
            oci(&image(&[Tar::new().file("a", &noise(5 << 20)).end()], plain), None),
            oci(&image(&[Tar::new().file("a", &[7; 9 << 20]).end()], gzip), None),
            // Enough bytes, but too few inodes.
            oci(&image(std::slice::from_ref(&many_entries), gzip), None),
        ] {
            let error = store.load_from(&archive[..], None, |_| {}).unwrap_err();
            assert!(chain(&error).contains("disk is full"), "{}", chain(&error));
            assert_eq!((disk.entries(), disk.free()), (0, before), "all space was freed");
        }
        let images = store.load_from(&oci(&small, None)[..], None, |_| {}).unwrap();
        assert_eq!(images.len(), 1, "a smaller image still loads");
        assert!(disk.free() >= reserve_bytes);
    }
}

#[test]
fn a_store_opens_without_space_for_a_new_directory() {
    let disk = SmallDisk::new();
    drop(open(disk.path(), Limits::default()));
    // Deleting an open directory frees nothing, as on ext4 before a journal commit.
    let _guard =
        ["incoming", "making", "unpacking"].map(|it| File::open(disk.path().join(it)).unwrap());
    assert!((0..400).any(|number| fs::create_dir(disk.path().join(number.to_string())).is_err()));
    assert!(open(disk.path(), Limits::default()).list().is_empty());
}

#[tokio::test]
async fn a_services_rollback_image_is_not_evicted() {
    let from = Fixture::new();
    let load = |name: &str, byte: usize| {
        let layer = Tar::new().file(name, &noise(900_000 + byte)).end();
        from.load(&oci(&image(&[layer], gzip), Some(name))).unwrap().remove(0).digest
    };
    let [before, other, next] =
        [("before:1", 1), ("other:1", 2), ("next:1", 3)].map(|(a, b)| load(a, b));
    let disk = SmallDisk::new();
    // Each image is stored twice: as a blob and unpacked.
    let reserve_bytes = disk.free() - 4_500_000;
    let store = open(disk.path(), Limits { reserve_bytes, ..Limits::default() });
    let fetch = async |digest| {
        store.fetch(digest, BTreeSet::new(), vec![node(&from.store, &[]).0], |_| {}).await
    };
    for digest in [before, other] {
        fetch(digest).await.unwrap();
        let manifest = store.find(digest).unwrap().manifest;
        let file =
            File::options().write(true).open(disk.path().join("blobs/sha256").join(manifest.hex()));
        file.unwrap().set_modified(SystemTime::now() - Duration::from_secs(3_600)).unwrap();
    }
    store.set_needed([(ServiceId::from_random(1), BTreeSet::from([before]))].into());
    fetch(next).await.unwrap();
    assert_eq!(store.evict_unused(true).await, 0);
    assert!(store.find(before).is_some() && store.find(other).is_none());
}

#[tokio::test]
async fn an_older_revision_is_packed_and_gives_way_only_if_it_is_confirmed() {
    let from = Fixture::new();
    let disk = SmallDisk::new();
    let store = open(disk.path(), Limits { reserve_bytes: 0, ..Limits::default() });
    let service = ServiceId::from_random(1);
    let mut versions = Vec::new();
    for version in 0..3 {
        let layer = Tar::new().file("program", &noise(500_000 + version)).end();
        let loaded = from.load(&oci(&image(&[layer], plain), None)).unwrap().remove(0);
        versions.push(loaded.clone());
        let revisions = versions.iter().map(|image| image.digest).collect();
        store.set_needed(
            [(service, [loaded.digest].into()), (NetworkMap::REVISION_IMAGES, revisions)].into(),
        );
        let sources = vec![node(&from.store, &[]).0];
        store.fetch(loaded.digest, BTreeSet::new(), sources, |_| {}).await.unwrap();
    }
    let is_unpacked =
        |image: &StoredImage| disk.path().join("layers").join(image.layers[0].hex()).exists();
    store.tidy().await;
    assert_eq!(Vec::from_iter(versions.iter().map(is_unpacked)), [false, false, true]);
    assert_eq!(store.evict_unused(true).await, 0, "nobody has confirmed another copy");

    let replaceable = versions[1].digest;
    store.confirm_with(Box::new(move |asked, _| {
        Box::pin(async move { &asked & &[replaceable].into() })
    }));
    store.tidy().await;
    assert_eq!(store.list().len(), 3, "the disk has enough space");
    fs::write(disk.path().join("photos"), noise(5 << 20)).unwrap();
    store.tidy().await;
    assert_eq!(
        Vec::from_iter(versions.iter().map(|image| store.find(image.digest).is_some())),
        [true, false, true]
    );

    let rootfs = store.mount("old", versions[0].digest).await.unwrap();
    let program = fs::read(rootfs.join("program"));
    store.unmount("old").await.unwrap();
    assert!(program.unwrap() == noise(500_000));
}
