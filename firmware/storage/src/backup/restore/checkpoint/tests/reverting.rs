use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::symlink,
    path::PathBuf,
};

use bramble_containers::Replacement;
use rustix::mount::mount_bind;

use super::{
    super::revert::{IRREPLACEABLE, STEPS},
    Fixture, Kind, Store, staging_key,
};
use crate::{trash::Trash, tree_copy};

const KINDS: [Kind; 4] = [Kind::Named, Kind::Replicated, Kind::Directory, Kind::MountPoint];

fn kept(fixture: &Fixture, kind: Kind) -> PathBuf {
    match kind {
        Kind::Named | Kind::Replicated => fixture.store.layout.volumes().join("db.newer-1/data"),
        Kind::Directory => fixture.disk.join("srv/db.newer-1"),
        Kind::MountPoint => fixture.path("db.newer-1"),
    }
}

fn trashed(fixture: &Fixture) -> PathBuf {
    Trash::new(&fixture.store.layout).find("1-0").unwrap().unwrap().files().unwrap()
}

fn nested(fixture: &Fixture, path: &str) -> Store {
    let (layout, key) = (&fixture.store.layout, staging_key("2"));
    let staging = Replacement::of_path(layout, "/nested", &fixture.path(path), Some(&key)).unwrap();
    let store = Store { staging, ..fixture.store.clone() };
    store.begin().and_then(|()| store.seal(None, &mut |_| Ok(()))).unwrap();
    store
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_revert_can_be_interrupted_after_any_step() {
    for (kind, steps) in KINDS.iter().flat_map(|kind| (1..STEPS.len()).map(|steps| (*kind, steps)))
    {
        let mut fixture = Fixture::new(kind);
        fixture.store.excluded = vec!["files/media".into(), "later/cache".into()];
        fixture.store.repositories = vec!["backups".into()];
        let old = ["row", "files/media/old", "backups/.bramble-target-1"];
        old.iter().for_each(|name| fixture.write(name, "old"));
        let record = fixture.store.staging.delivery_record();
        record.iter().for_each(|path| fs::write(path, "old").unwrap());
        fixture.seal();
        fixture.store.repositories.clear();
        let (store, new) = (&fixture.store, ["row", "files/media/new", "later/cache/new"]);
        assert_eq!(old.map(|name| store.staging.files().join(name).exists()), [true, false, false]);
        new.iter().for_each(|name| fixture.write(name, "new"));
        record.iter().for_each(|path| fs::write(path, "new").unwrap());
        assert_eq!(store.concerns().unwrap(), [""; 0]);

        STEPS[..steps].iter().try_for_each(|step| step(store)).unwrap();
        assert!(steps == 1 || store.discard(false).is_err());
        for _ in 0..2 {
            store.revert().unwrap();
            assert_eq!(old.map(|name| fixture.read(name)), ["old"; 3], "{kind:?}, {steps}");
            assert_eq!(new.map(|name| fixture.read(name)), ["old", "new", "new"]);
        }
        assert!(record.is_none_or(|path| fs::read(path).unwrap() == b"old"));
        assert!(!store.staging.has(IRREPLACEABLE).unwrap());
        if steps % 2 == 0 {
            store.keep_displaced().unwrap();
        }
        let note = store.discard(true).unwrap().remove(0);
        assert!(note.contains("with 1 file added"), "{kind:?}, {steps}: {note}");
        assert!(note.contains("db.newer-1; to undo"), "{note}");
        assert_eq!(trashed(&fixture), kept(&fixture, kind));
        assert_eq!(fs::read(kept(&fixture, kind).join("row")).unwrap(), b"new");
        assert!(!store.staging.file("").exists() && store.discard(true).unwrap().is_empty());
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_revert_works_without_free_blocks_or_inodes() {
    for kind in KINDS {
        let fixture = Fixture::new(kind);
        fixture.write("row", "old");
        fixture.seal();
        fixture.write("row", "new");
        let mut log = File::create(fixture.path("log")).unwrap();
        (0..100_000)
            .find(|number| File::create(fixture.path(&number.to_string())).is_err())
            .unwrap();
        for _ in 0..2 {
            while log.write_all(&[1; 4_096]).is_ok() {}
            log.sync_all().unwrap();
            assert!(fixture.store.is_full().unwrap());
            fixture.store.prepare_stop().unwrap();
        }
        drop(log);
        fixture.store.revert().unwrap();
        assert_eq!(fixture.read("row"), "old");
        if kind == Kind::Replicated {
            fixture.store.discard(true).expect_err("the newer files do not fit");
            assert_eq!(fs::read(fixture.store.staging.previous().join("row")).unwrap(), b"new");
        }
        assert!(fixture.store.discard(false).unwrap()[1].contains("almost full"), "{kind:?}");
        assert_eq!(fs::read(trashed(&fixture).join("row")).unwrap(), b"new");
        let is_in_image = trashed(&fixture).starts_with(fixture.disk.join("run/replica-mounts/1"));
        assert_eq!(is_in_image, kind == Kind::Replicated);
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn media_that_the_new_version_moved_is_reported_and_kept() {
    let mut fixture = Fixture::new(Kind::Named);
    fixture.store.excluded = vec!["media".into()];
    fixture.write("media/photo", "only copy");
    fixture.seal();
    fs::rename(fixture.path("media"), fixture.path("library")).unwrap();
    symlink("library", fixture.path("media")).unwrap();
    let concern = "1 excluded file of db was changed or removed (\"media/photo\")";
    assert_eq!(fixture.store.concerns().unwrap(), [concern]);
    fixture.store.revert().and_then(|()| fixture.store.discard(false)).unwrap();
    assert_eq!(fs::read(kept(&fixture, Kind::Named).join("library/photo")).unwrap(), b"only copy");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_volume_with_a_nested_mount_can_only_be_listed() {
    let mut fixture = Fixture::new(Kind::Named);
    fixture.write("usb/film", "old");
    mount_bind(fixture.path("usb"), fixture.path("usb")).unwrap();
    assert!(fixture.store.measure(None).unwrap_err().to_string().ends_with("--exclude db"));
    fixture.store.excluded = vec![PathBuf::new()];
    assert_eq!((fixture.store.measure(None).unwrap().needed, fixture.seal()), (0, 0));
    fixture.write("usb/film", "longer");
    assert_eq!(fixture.store.concerns().unwrap().len(), 1);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn the_checkpoint_of_a_file_stays_out_of_its_parents_copies_and_survives_its_revert() {
    let fixture = Fixture::new(Kind::Directory);
    fixture.write("app/config", "first");
    let file = nested(&fixture, "app/config");
    fixture.write("app/config", "second");
    fixture.seal();
    let count = |path: PathBuf| fs::read_dir(path.join("app")).unwrap().count();
    let [plain, whole] = ["plain", "whole"].map(|name| fixture.disk.join(name));
    [&plain, &whole].iter().try_for_each(|path| fs::create_dir_all(path.join("data"))).unwrap();
    tree_copy::copy_entry(&fixture.path(""), ".", &plain).unwrap();
    tree_copy::copy_with_checkpoints(&fixture.path(""), &whole).unwrap();
    let copies = [fixture.store.staging.files(), plain.join("data"), whole.join("data")];
    assert_eq!(copies.map(count), [1, 1, 2]);
    fixture.store.revert().and_then(|()| fixture.store.discard(false)).unwrap();
    file.revert().and_then(|()| file.discard(true)).unwrap();
    assert_eq!(
        [fixture.read("app/config"), fixture.read("app/config.newer-1")],
        ["first", "second"]
    );
}
