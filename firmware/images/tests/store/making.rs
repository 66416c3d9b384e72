//! Tests of commits and build steps.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
    time::SystemTime,
};

use bramble_images::{Change, ImageStore, Limits, StoredImage};
use rustix::fs::{CWD, FileType, Mode, XattrFlags, mknodat, setxattr};
use serde_json::{Value, json};

use crate::{
    archives::{Tar, gzip, image, oci},
    nodes::node,
    scene::{Fixture, fingerprint},
};

fn base(scene: &Fixture) -> StoredImage {
    let layer = Tar::new()
        .file("kept", b"1")
        .file("gone", b"1")
        .file("replaced", b"1")
        .file("folder/old", b"1")
        .file("folder/gone", b"1")
        .file("anew/old", b"1")
        .file("whole/a/b", b"1")
        .end();
    scene.load(&oci(&image(&[layer], gzip), None)).unwrap().remove(0)
}

/// Makes every kind of change to a root file system.
fn change(rootfs: &Path) {
    let at = |name: &str| rootfs.join(name);
    for name in ["gone", "folder/gone"] {
        fs::remove_file(at(name)).unwrap();
    }
    for name in ["anew", "whole"] {
        fs::remove_dir_all(at(name)).unwrap();
    }
    fs::create_dir(at("anew")).unwrap();
    fs::write(at("anew/new"), "2").unwrap();
    fs::write(at("replaced"), "22").unwrap();
    fs::write(at("program"), "binary").unwrap();
    std::os::unix::fs::chown(at("program"), Some(1_000), Some(3_000_000)).unwrap();
    fs::set_permissions(at("program"), fs::Permissions::from_mode(0o4755)).unwrap();
    setxattr(at("program"), "user.note", b"hello", XattrFlags::empty()).unwrap();
    fs::hard_link(at("program"), at("second")).unwrap();
    symlink("../".repeat(50), at("link")).unwrap();
    mknodat(CWD, at("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    fs::create_dir_all(at(&"long-name/".repeat(30))).unwrap();
    fs::write(at(&"long-name/".repeat(30)).join("file"), vec![7; 100_000]).unwrap();
    // A mount point created by the runtime.
    fs::create_dir(at("proc")).unwrap();
}

fn step(text: &str) -> Change {
    Change {
        run: bramble_images::ConfigJson::of(&json!({"Cmd": ["/program"]})),
        created_by: text.to_owned(),
        ..Change::default()
    }
}

/// Fetches an image into another store and returns its files there.
async fn elsewhere(store: &ImageStore, image: &StoredImage) -> crate::scene::Fingerprint {
    let other = Fixture::new();
    let holders = vec![node(store, &[]).0];
    other.store.fetch(image.digest, BTreeSet::new(), holders, |_| {}).await.unwrap();
    let rootfs = other.store.mount("there", image.digest).await.unwrap();
    below(&rootfs)
}

fn below(rootfs: &Path) -> crate::scene::Fingerprint {
    let files = fingerprint(rootfs).into_iter();
    files.map(|(path, of)| (path.strip_prefix(rootfs).unwrap().to_owned(), of)).collect()
}

#[tokio::test]
async fn a_committed_container_is_identical_on_other_nodes() {
    let scene = Fixture::new();
    let base = base(&scene);
    let rootfs = scene.store.mount("one", base.digest).await.unwrap();
    change(&rootfs);
    let names = BTreeSet::from(["mine:1".parse().unwrap()]);
    let committed = scene.store.commit("one", step("by hand"), names).await.unwrap();
    assert_eq!((committed.layers.len(), committed.names.len()), (2, 1));
    assert_eq!(scene.store.config(committed.digest).await.unwrap().command, ["/program"]);
    let document = scene.store.config_document(committed.digest).await.unwrap();
    let document: Value = serde_json::from_slice(&document).unwrap();
    assert_eq!(document["history"][0]["created_by"], "by hand");

    let copy = scene.store.mount("two", committed.digest).await.unwrap();
    let mut expected: BTreeSet<_> = below(&rootfs).into_keys().collect();
    expected.remove(Path::new("proc"));
    assert_eq!(below(&copy).into_keys().collect::<BTreeSet<_>>(), expected);
    let program = fs::metadata(copy.join("program")).unwrap();
    assert_eq!((program.mode() & 0o7777, program.uid(), program.gid()), (0o4755, 1_000, 3_000_000));
    assert_eq!(program.nlink(), 2);
    let mut note = [0; 5];
    assert_eq!(rustix::fs::getxattr(copy.join("program"), "user.note", &mut note), Ok(5));
    assert_eq!(elsewhere(&scene.store, &committed).await, below(&copy));

    let error = scene.store.commit("nobody", Change::default(), BTreeSet::new()).await;
    assert!(error.unwrap_err().to_string().contains("nobody"));
    scene.remove("mine:1").await;
    let error = scene.store.commit("two", Change::default(), BTreeSet::new()).await;
    assert!(error.unwrap_err().to_string().contains("was removed"));
}

#[tokio::test]
async fn a_steps_changes_become_a_cached_layer() {
    let mut scene = Fixture::new();
    let base = base(&scene);
    let key = base.digest;
    let bench = scene.store.workbench();
    let draft = bench.open(base.digest).await.unwrap();
    assert_eq!(draft.id(), base.id);
    let rootfs = bench.mount("build-1", &draft).await.unwrap();
    change(&rootfs);
    let written = fs::metadata(rootfs.join("program")).unwrap().ino();
    let layer = bench.take_layer("build-1").await.unwrap();
    let next = draft.then(step("RUN change"), layer, &Limits::default()).unwrap();

    // The next step sees the layer before it is synced.
    let rootfs = bench.mount("build-2", &next).await.unwrap();
    assert!(rootfs.join("program").exists() && !rootfs.join("gone").exists());
    assert!(!rootfs.join("proc").exists());
    assert_eq!(bench.take_layer("build-2").await.unwrap(), None, "nothing was written");
    bench.keep(vec![(key, next.clone())]).await.unwrap();
    let names = BTreeSet::from(["built".parse().unwrap()]);
    let built = bench.finish(&next, names).await.unwrap();
    drop(bench);
    let program = scene.layer(built.layers[1]).join("program");
    assert_eq!(fs::metadata(program).unwrap().ino(), written, "it was written once");
    let copy = scene.store.mount("copy", built.digest).await.unwrap();
    let names = |files: crate::scene::Fingerprint| files.into_keys().collect::<Vec<_>>();
    assert_eq!(names(elsewhere(&scene.store, &built).await), names(below(&copy)));
    scene.store.unmount("copy").await.unwrap();

    scene.reopen();
    let bench = scene.store.workbench();
    assert_eq!(bench.cached(key).await, Some(next), "another process finds it");
    assert_eq!(bench.cached(built.digest).await, None);
    drop(bench);
    scene.remove("built").await;
    assert!(!scene.layer(built.layers[1]).exists(), "cached steps are removed with their image");
    assert_eq!(scene.store.workbench().cached(key).await, None);
}

#[tokio::test]
async fn unused_steps_are_pruned() {
    let scene = Fixture::new();
    let base = base(&scene);
    let bench = scene.store.workbench();
    let draft = bench.open(base.digest).await.unwrap();
    let rootfs = bench.mount("build", &draft).await.unwrap();
    change(&rootfs);
    let layer = bench.take_layer("build").await.unwrap();
    let next = draft.then(step("RUN change"), layer, &Limits::default()).unwrap();
    bench.keep(vec![(base.digest, next)]).await.unwrap();
    drop(bench);
    let layers = || fs::read_dir(scene.images().join("layers")).unwrap().count();
    assert_eq!(layers(), 2);
    let forgotten = scene.store.forget_steps(SystemTime::now()).await;
    assert_eq!((forgotten.steps.len(), layers()), (1, 1));
    assert!(forgotten.bytes > 100_000, "{forgotten:?}");
}
