use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    process::{Command, Stdio},
};

use bramble_containers::Replacement;

use super::{Fixture, Kind, Store, TREE, staging_key};
use crate::deletion::{Reason, delete_file};

#[track_caller]
fn assert_count(notes: &[String], count: &str) {
    assert!(notes[0].contains(&format!("with {count} added or changed")), "{notes:?}");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_discard_reports_the_count_of_the_revert() {
    for keeps_displaced in [false, true] {
        let fixture = Fixture::new(Kind::Named);
        (0..5).for_each(|number| fixture.write(&number.to_string(), "old"));
        fixture.seal();
        fixture.write("added", "new");
        fixture.store.revert().unwrap();
        fixture.write("0", "the restored version runs again");
        // `discard_checkpoint` opens it like this, without a path to the volume's files.
        let layout = &fixture.store.layout;
        let home = layout.volumes().join("db");
        let staging = Replacement::detached(layout, &home, &staging_key("1"));
        let store = Store { staging, ..fixture.store.clone() };
        assert_count(&store.discard(keeps_displaced).unwrap(), "1 file");
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn every_kind_of_write_counts_and_a_repeated_job_says_so_again() {
    for kind in [Kind::Named, Kind::Replicated, Kind::Directory, Kind::MountPoint] {
        let fixture = Fixture::new(kind);
        for name in ["same", "deep/same", "longer", "same-size", "deep/same-time", "moved", "gone"]
        {
            fixture.write(name, "old");
        }
        fixture.precopy();
        fixture.seal();
        let path = fixture.path("deep/same-time");
        let time = path.metadata().unwrap().modified().unwrap();
        for name in ["added", "same-size", "deep/same-time"] {
            fixture.write(name, "new");
        }
        File::open(path).unwrap().set_modified(time).unwrap();
        fixture.write("longer", "newer");
        fs::rename(fixture.path("moved"), fixture.path("deep/moved")).unwrap();
        delete_file(&fixture.path("gone"), Reason::Scratch).unwrap();
        std::os::unix::fs::chown(fixture.path("same"), Some(0), None).unwrap();
        for _ in 0..2 {
            fixture.store.revert().unwrap();
            assert_count(&fixture.store.dispose().unwrap(), "5 files");
        }
        assert!(fixture.store.discard(false).unwrap().is_empty(), "{kind:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_write_through_a_mapping_from_before_the_seal_counts() {
    let fixture = Fixture::new(Kind::Named);
    let mut python = Command::new("python3");
    python.args([TREE, "map"]).arg(fixture.path("")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = python.spawn().unwrap();
    let mut replies = BufReader::new(writer.stdout.take().unwrap()).lines();
    let mut write = |letter: char| {
        writeln!(writer.stdin.as_ref().unwrap(), "row {letter}").unwrap();
        replies.next().unwrap().unwrap();
    };
    write('a');
    fixture.seal();
    write('b');
    writer.wait().unwrap();
    fixture.store.revert().unwrap();
    assert_count(&fixture.store.dispose().unwrap(), "1 file");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn each_volume_of_an_update_has_its_own_count() {
    let fixture = Fixture::new(Kind::Named);
    let path = fixture.disk.join("srv/config");
    fs::write(&path, "old").unwrap();
    let name = "/srv/config".to_owned();
    let key = "1-1".to_owned();
    let staging =
        Replacement::of_path(&fixture.store.layout, &name, &path, Some(&staging_key(&key)))
            .unwrap();
    let file = Store { name, key, staging, ..fixture.store.clone() };
    file.begin().and_then(|()| file.seal(None, &mut |_| Ok(()))).unwrap();
    fixture.seal();
    fixture.write("row", "new");
    file.revert().and_then(|()| fixture.store.revert()).unwrap();
    for _ in 0..2 {
        assert_count(&file.dispose().unwrap(), "0 files");
        assert_count(&fixture.store.dispose().unwrap(), "1 file");
    }
}
