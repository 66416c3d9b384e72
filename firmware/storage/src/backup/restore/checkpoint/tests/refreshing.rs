use std::{
    fs::{self, File},
    os::unix::fs::{MetadataExt, symlink},
    path::Path,
    thread,
};

use bramble_cluster::{Labels, VolumeId};
use bramble_containers::{Layout, Replacement};

use super::{CLOCK_TICK, Fixture, Kind, SESSION, Store, staging_key, tree};
use crate::{
    backup::{
        kills::kill_at_every_step,
        restore::checkpoint::{retirement, store::SEALED},
    },
    free_space,
};

fn retire(store: &Store) {
    store.retire(VolumeId::from_random(1), "shop".to_owned()).unwrap();
    store.discard(false).unwrap();
}

/// The checkpoint of the same volume in the next update.
fn successor(store: &Store) -> Store {
    let directory = store.staging.file("");
    let name = format!("{}1", directory.file_name().unwrap().display());
    let staging = store.staging.with_directory(directory.with_file_name(name));
    Store { key: format!("{}1", store.key), staging, ..store.clone() }
}

fn leave_spare(fixture: &mut Fixture) {
    fixture.precopy();
    fixture.seal();
    retire(&fixture.store);
    assert!(fixture.store.revert().is_err(), "a spare is not a checkpoint");
    fixture.store = successor(&fixture.store);
    assert_eq!(fixture.store.spares().len(), 1);
}

/// Changes when an inode is written, except for a link's access time, which reading it updates.
fn version(path: &Path) -> String {
    let found = path.symlink_metadata().unwrap();
    let accessed = found.is_file().then(|| found.accessed().unwrap());
    format!("{} {}.{} {accessed:?}", found.ino(), found.ctime(), found.ctime_nsec())
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_refresh_writes_only_the_changed_block_even_after_a_reboot() {
    for kind in [Kind::Named, Kind::Replicated, Kind::Directory] {
        let mut fixture = Fixture::new(kind);
        fixture.write("album/photo", "same");
        fixture.write("row", "old");
        symlink("photo", fixture.path("album/link")).unwrap();
        leave_spare(&mut fixture);
        fixture.write("row", "new");
        let store = &fixture.store;
        store.begin().unwrap();
        let paths = ["album", "album/photo", "album/link"];
        let versions = || paths.map(|path| version(&store.staging.files().join(path)));
        let before = versions();
        thread::sleep(CLOCK_TICK);
        let mut written = 0_u64;
        let mut count = |bytes: u64| {
            written += bytes;
            Ok(())
        };
        store.seal(Some("reboot\n"), &mut count).unwrap();
        assert_eq!(written, 3, "{kind:?}");
        assert_eq!(versions(), before, "{kind:?}");
        assert!(store.spares().is_empty());
        fixture.write("row", "migrated");
        store.revert().unwrap();
        assert_eq!(fixture.read("row"), "new");
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_refresh_in_the_same_session_does_not_read_unchanged_files() {
    let mut fixture = Fixture::new(Kind::Named);
    fixture.write("row", "old");
    leave_spare(&mut fixture);
    fixture.store.begin().unwrap();
    let copy = fixture.store.staging.files().join("row");
    let time = copy.metadata().unwrap().modified().unwrap();
    fs::write(&copy, "odd").unwrap();
    File::open(&copy).unwrap().set_modified(time).unwrap();
    fixture.precopy();
    fixture.seal();
    assert_eq!(fs::read_to_string(copy).unwrap(), "odd");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_refreshed_checkpoint_has_every_kind_of_change() {
    let mut fixture = Fixture::with_size(Kind::Named, "64M");
    tree("create", &fixture.path(""));
    leave_spare(&mut fixture);
    tree("change", &fixture.path(""));
    let expected = tree("describe", &fixture.path(""));
    fixture.precopy();
    fixture.seal();
    fixture.store.revert().unwrap();
    assert_eq!(tree("describe", &fixture.path("")), expected);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn files_that_a_rollback_or_the_trash_needs_are_not_reused() {
    let fixture = Fixture::new(Kind::Named);
    fixture.write("row", "first");
    fixture.seal();
    fixture.write("row", "second");
    let failed = successor(&fixture.store);
    failed.begin().unwrap();
    failed.seal(SESSION, &mut |_| Ok(())).unwrap();
    fixture.write("row", "third");
    failed.revert().unwrap();
    failed.retire(VolumeId::from_random(1), "shop".to_owned()).unwrap();
    assert_eq!(fs::read_to_string(failed.staging.previous().join("row")).unwrap(), "third");
    fixture.store.revert().unwrap();
    assert_eq!(fixture.read("row"), "first");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_spare_goes_with_its_volume_a_discard_or_a_shortage() {
    let causes: [fn(&Fixture); 3] = [
        |fixture| retirement::sweep(&fixture.store.layout, |_| true).unwrap(),
        |fixture| assert!(retirement::discard(&fixture.store.layout, "shop").unwrap()),
        |fixture| {
            let space = rustix::fs::statvfs(&fixture.disk).unwrap();
            let bytes = (space.f_bavail - space.f_blocks / 5) * space.f_frsize;
            fixture.write("large", &"x".repeat(bytes.try_into().unwrap()));
            assert!(!free_space::is_short(&fixture.disk).unwrap());
            retirement::sweep(&fixture.store.layout, |_| false).unwrap();
        },
    ];
    let mut fixture = Fixture::new(Kind::Directory);
    let parent = fixture.disk.join("srv");
    for cause in causes {
        leave_spare(&mut fixture);
        let layout = &fixture.store.layout;
        retirement::sweep(layout, |_| false).unwrap();
        assert!(!retirement::discard(layout, "another").unwrap());
        assert_eq!(crate::tree::checkpoints(&parent).unwrap().len(), 1, "backups leave it out");
        cause(&fixture);
        assert_eq!(fs::read_dir(&parent).unwrap().count(), 1);
        assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 1);
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_checkpoint_gets_the_space_of_another_volumes_spare() {
    let mut fixture = Fixture::with_size(Kind::Named, "64M");
    let free = usize::try_from(fixture.store.measure(None).unwrap().free).unwrap();
    fixture.write("large", &"x".repeat(free / 10 * 3));
    leave_spare(&mut fixture);
    fixture.write("more", &"x".repeat(free / 10));
    let store = Store { name: "another".to_owned(), ..fixture.store.clone() };
    let space = store.measure(None).unwrap();
    assert!(space.needed < space.free, "{space:?}");
    store.begin().unwrap();
    store
        .precopy(SESSION, &mut free_space::pace(fixture.path(""), Default::default(), || false))
        .unwrap();
    assert!(store.spares().is_empty());
    assert!(
        fs::read_to_string(store.staging.files().join("large")).unwrap() == fixture.read("large")
    );
}

fn first_checkpoint(layout: &Layout) -> Store {
    Store {
        layout: layout.clone(),
        name: "db".to_owned(),
        labels: Labels::new(),
        key: "1".to_owned(),
        staging: Replacement::of_volume(layout, "db", Some(&staging_key("1"))).unwrap(),
        excluded: Vec::new(),
        repositories: Vec::new(),
    }
}

fn prepare(layout: &Layout) {
    let data = layout.volumes().join("db/data");
    fs::create_dir_all(&data).unwrap();
    fs::write(data.join("before"), "moved").unwrap();
    fs::write(data.join("row"), "old").unwrap();
    let store = first_checkpoint(layout);
    store.begin().unwrap();
    store.seal(SESSION, &mut |_| Ok(())).unwrap();
    fs::rename(data.join("before"), data.join("after")).unwrap();
    fs::write(data.join("row"), "new").unwrap();
}

fn refresh(layout: &Layout) {
    let first = first_checkpoint(layout);
    retire(&first);
    let second = successor(&first);
    second.begin().unwrap();
    second.seal(SESSION, &mut |_| Ok(())).unwrap();
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_refresh_survives_a_kill_at_every_step() {
    kill_at_every_step("a_refresh_survives_a_kill_at_every_step", prepare, refresh, |layout| {
        let first = first_checkpoint(layout);
        if first.staging.has(SEALED).unwrap() {
            assert_eq!(fs::read(first.staging.files().join("row")).unwrap(), b"old");
        }
        refresh(layout);
        retirement::sweep(layout, |_| false).unwrap();
        let copy = successor(&first).staging.files();
        assert_eq!(fs::read(copy.join("row")).unwrap(), b"new");
        assert_eq!(fs::read(copy.join("after")).unwrap(), b"moved");
        assert_eq!(fs::read_dir(copy).unwrap().count(), 2);
        assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 2, "nothing is left over");
    });
}
