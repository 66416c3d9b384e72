use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::symlink,
    path::PathBuf,
};

use bramble_containers::Replacement;
use rustix::mount::mount_bind;

use super::{super::revert::STEPS, Fixture, Kind, Store, staging_key};
use crate::tree_copy;

const KINDS: [Kind; 4] = [Kind::Named, Kind::Replicated, Kind::Directory, Kind::MountPoint];

fn kept(scene: &Fixture, kind: Kind) -> PathBuf {
    match kind {
        Kind::Named | Kind::Replicated => scene.store.layout.volumes().join("db.newer-1/data"),
        Kind::Directory => scene.disk.join("srv/db.newer-1"),
        Kind::MountPoint => scene.path("db.newer-1"),
    }
}

fn nested(scene: &Fixture, path: &str) -> Store {
    let (layout, key) = (&scene.store.layout, staging_key("2"));
    let staging = Replacement::of_path(layout, "/nested", &scene.path(path), Some(&key)).unwrap();
    let store = Store { staging, ..scene.store.clone() };
    store.begin().and_then(|()| store.seal(None, &mut |_| Ok(()))).unwrap();
    store
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_revert_can_be_interrupted_after_any_step() {
    for (kind, steps) in KINDS.iter().flat_map(|kind| (1..STEPS.len()).map(|steps| (*kind, steps)))
    {
        let mut scene = Fixture::new(kind);
        scene.store.excluded = vec!["files/media".into(), "later/cache".into()];
        scene.store.repositories = vec!["backups".into()];
        let old = ["row", "files/media/old", "backups/.bramble-target-1"];
        old.iter().for_each(|name| scene.write(name, "old"));
        let record = scene.store.staging.delivery_record();
        record.iter().for_each(|path| fs::write(path, "old").unwrap());
        scene.seal();
        scene.store.repositories.clear();
        let (store, new) = (&scene.store, ["row", "files/media/new", "later/cache/new"]);
        assert_eq!(old.map(|name| store.staging.files().join(name).exists()), [true, false, false]);
        new.iter().for_each(|name| scene.write(name, "new"));
        record.iter().for_each(|path| fs::write(path, "new").unwrap());
        assert_eq!(store.concerns().unwrap(), [""; 0]);

        STEPS[..steps].iter().try_for_each(|step| step(store, true)).unwrap();
        assert!(steps == 1 || store.discard(false).is_err());
        for _ in 0..2 {
            store.revert(true).unwrap();
            assert_eq!(old.map(|name| scene.read(name)), ["old"; 3], "{kind:?}, {steps}");
            assert_eq!(new.map(|name| scene.read(name)), ["old", "new", "new"]);
        }
        assert!(record.is_none_or(|path| fs::read(path).unwrap() == b"old"));
        assert_eq!(store.revert_notes().unwrap(), [""; 0]);
        if steps % 2 == 0 {
            store.keep_displaced().unwrap();
        }
        assert!(store.discard(true).unwrap().unwrap().ends_with("db.newer-1"));
        assert_eq!(fs::read(kept(&scene, kind).join("row")).unwrap(), b"new");
        assert!(!store.staging.file("").exists() && store.discard(true).unwrap().is_none());
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_revert_works_without_free_blocks_or_inodes() {
    for (kind, is_disposable) in KINDS.into_iter().zip([true, false, false, true]) {
        let scene = Fixture::new(kind);
        scene.write("row", "old");
        scene.seal();
        scene.write("row", "new");
        let mut log = File::create(scene.path("log")).unwrap();
        (0..100_000).find(|number| File::create(scene.path(&number.to_string())).is_err()).unwrap();
        for _ in 0..2 {
            while log.write_all(&[1; 4_096]).is_ok() {}
            log.sync_all().unwrap();
            assert!(scene.store.is_full().unwrap());
            scene.store.prepare_stop().unwrap();
        }
        drop(log);
        scene.store.revert(is_disposable).unwrap();
        assert_eq!(scene.read("row"), "old");
        assert_eq!(scene.store.staging.previous().exists(), !is_disposable);
        if kind == Kind::Replicated {
            scene.store.discard(true).expect_err("the newer files do not fit");
            assert_eq!(fs::read(scene.store.staging.previous().join("row")).unwrap(), b"new");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn media_that_the_new_version_moved_is_reported_and_kept() {
    let mut scene = Fixture::new(Kind::Named);
    scene.store.excluded = vec!["media".into()];
    scene.write("media/photo", "only copy");
    scene.seal();
    fs::rename(scene.path("media"), scene.path("library")).unwrap();
    symlink("library", scene.path("media")).unwrap();
    let concern = "1 excluded file of db was changed or removed (\"media/photo\")";
    assert_eq!(scene.store.concerns().unwrap(), [concern]);
    scene.store.revert(true).and_then(|()| scene.store.discard(false)).unwrap();
    assert_eq!(fs::read(kept(&scene, Kind::Named).join("library/photo")).unwrap(), b"only copy");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_volume_with_a_nested_mount_can_only_be_listed() {
    let mut scene = Fixture::new(Kind::Named);
    scene.write("usb/film", "old");
    mount_bind(scene.path("usb"), scene.path("usb")).unwrap();
    assert!(scene.store.measure(None).unwrap_err().to_string().ends_with("--exclude db"));
    scene.store.excluded = vec![PathBuf::new()];
    assert_eq!((scene.store.measure(None).unwrap().needed, scene.seal()), (0, 0));
    scene.write("usb/film", "longer");
    assert_eq!(scene.store.concerns().unwrap().len(), 1);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn the_checkpoint_of_a_file_stays_out_of_its_parents_copies_and_survives_its_revert() {
    let scene = Fixture::new(Kind::Directory);
    scene.write("app/config", "first");
    let file = nested(&scene, "app/config");
    scene.write("app/config", "second");
    scene.seal();
    let count = |path: PathBuf| fs::read_dir(path.join("app")).unwrap().count();
    let [plain, whole] = ["plain", "whole"].map(|name| scene.disk.join(name));
    [&plain, &whole].iter().try_for_each(|path| fs::create_dir_all(path.join("data"))).unwrap();
    tree_copy::copy_entry(&scene.path(""), ".", &plain).unwrap();
    tree_copy::copy_with_checkpoints(&scene.path(""), &whole).unwrap();
    let copies = [scene.store.staging.files(), plain.join("data"), whole.join("data")];
    assert_eq!(copies.map(count), [1, 1, 2]);
    scene.store.revert(true).and_then(|()| scene.store.discard(false)).unwrap();
    file.revert(false).and_then(|()| file.discard(true)).unwrap();
    assert_eq!([scene.read("app/config"), scene.read("app/config.newer-1")], ["first", "second"]);
}
