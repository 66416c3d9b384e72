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
    fixture::{Fixture, fingerprint},
    nodes::node,
};

fn base(fixture: &Fixture) -> StoredImage {
    let layer = Tar::new()
        .file("kept", b"1")
        .file("gone", b"1")
        .file("replaced", b"1")
        .file("folder/old", b"1")
        .file("folder/gone", b"1")
        .file("anew/old", b"1")
        .file("whole/a/b", b"1")
        .end();
    fixture.load(&oci(&image(&[layer], gzip), None)).unwrap().remove(0)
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
async fn fetch_and_list(store: &ImageStore, image: &StoredImage) -> crate::fixture::Fingerprint {
    let other = Fixture::new();
    let holders = vec![node(store, &[]).0];
    other.store.fetch(image.digest, BTreeSet::new(), holders, |_| {}).await.unwrap();
    let rootfs = other.store.mount("there", image.digest).await.unwrap();
    below(&rootfs)
}

fn below(rootfs: &Path) -> crate::fixture::Fingerprint {
    let files = fingerprint(rootfs).into_iter();
    files.map(|(path, of)| (path.strip_prefix(rootfs).unwrap().to_owned(), of)).collect()
}

#[tokio::test]
async fn a_committed_container_is_identical_on_other_nodes() {
    let fixture = Fixture::new();
    let base = base(&fixture);
    let rootfs = fixture.store.mount("one", base.digest).await.unwrap();
    change(&rootfs);
    let names = BTreeSet::from(["mine:1".parse().unwrap()]);
    let committed = fixture.store.commit("one", step("by hand"), names).await.unwrap();
    assert_eq!((committed.layers.len(), committed.names.len()), (2, 1));
    assert_eq!(fixture.store.config(committed.digest).await.unwrap().command, ["/program"]);
    let document = fixture.store.config_document(committed.digest).await.unwrap();
    let document: Value = serde_json::from_slice(&document).unwrap();
    assert_eq!(document["history"][0]["created_by"], "by hand");

    let copy = fixture.store.mount("two", committed.digest).await.unwrap();
    let mut expected: BTreeSet<_> = below(&rootfs).into_keys().collect();
    expected.remove(Path::new("proc"));
    assert_eq!(below(&copy).into_keys().collect::<BTreeSet<_>>(), expected);
    let program = fs::metadata(copy.join("program")).unwrap();
    assert_eq!((program.mode() & 0o7777, program.uid(), program.gid()), (0o4755, 1_000, 3_000_000));
    assert_eq!(program.nlink(), 2);
    let mut note = [0; 5];
    assert_eq!(rustix::fs::getxattr(copy.join("program"), "user.note", &mut note), Ok(5));
    assert_eq!(fetch_and_list(&fixture.store, &committed).await, below(&copy));

    let error = fixture.store.commit("nobody", Change::default(), BTreeSet::new()).await;
    assert!(error.unwrap_err().to_string().contains("nobody"));
    fixture.remove("mine:1").await;
    let error = fixture.store.commit("two", Change::default(), BTreeSet::new()).await;
    assert!(error.unwrap_err().to_string().contains("was removed"));
}

#[tokio::test]
async fn a_steps_changes_become_a_cached_layer() {
    let mut fixture = Fixture::new();
    let base = base(&fixture);
    let key = base.digest;
    let workspace = fixture.store.workspace();
    let draft = workspace.open(base.digest).await.unwrap();
    assert_eq!(draft.id(), base.id);
    let rootfs = workspace.mount("build-1", &draft).await.unwrap();
    change(&rootfs);
    let written = fs::metadata(rootfs.join("program")).unwrap().ino();
    let layer = workspace.take_layer("build-1").await.unwrap();
    let next = draft.then(step("RUN change"), layer, &Limits::default()).unwrap();

    // The next step sees the layer before it is synced.
    let rootfs = workspace.mount("build-2", &next).await.unwrap();
    assert!(rootfs.join("program").exists() && !rootfs.join("gone").exists());
    assert!(!rootfs.join("proc").exists());
    assert_eq!(workspace.take_layer("build-2").await.unwrap(), None, "nothing was written");
    workspace.keep(vec![(key, next.clone())]).await.unwrap();
    let names = BTreeSet::from(["built".parse().unwrap()]);
    let built = workspace.finish(&next, names).await.unwrap();
    drop(workspace);
    let program = fixture.layer(built.layers[1]).join("program");
    assert_eq!(fs::metadata(program).unwrap().ino(), written, "the file was not copied");
    let copy = fixture.store.mount("copy", built.digest).await.unwrap();
    let names = |files: crate::fixture::Fingerprint| files.into_keys().collect::<Vec<_>>();
    assert_eq!(names(fetch_and_list(&fixture.store, &built).await), names(below(&copy)));
    fixture.store.unmount("copy").await.unwrap();

    fixture.reopen();
    let workspace = fixture.store.workspace();
    assert_eq!(workspace.cached(key).await, Some(next), "the cache survives a restart");
    assert_eq!(workspace.cached(built.digest).await, None);
    drop(workspace);
    fixture.remove("built").await;
    assert!(!fixture.layer(built.layers[1]).exists(), "cached steps are removed with their image");
    assert_eq!(fixture.store.workspace().cached(key).await, None);
}

#[tokio::test]
async fn unused_steps_are_pruned() {
    let fixture = Fixture::new();
    let base = base(&fixture);
    let workspace = fixture.store.workspace();
    let draft = workspace.open(base.digest).await.unwrap();
    let rootfs = workspace.mount("build", &draft).await.unwrap();
    change(&rootfs);
    let layer = workspace.take_layer("build").await.unwrap();
    let next = draft.then(step("RUN change"), layer, &Limits::default()).unwrap();
    workspace.keep(vec![(base.digest, next)]).await.unwrap();
    drop(workspace);
    let layers = || fs::read_dir(fixture.images().join("layers")).unwrap().count();
    assert_eq!(layers(), 2);
    let pruned = fixture.store.prune_build_cache(SystemTime::now()).await;
    assert_eq!((pruned.steps.len(), layers()), (1, 1));
    assert!(pruned.bytes > 100_000, "{pruned:?}");
}
