//! What a backup holds and costs, where rustic_core or a file's times could mislead it.

use std::{
    fs::{self, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, PermissionsExt},
    process::{Command, Stdio},
    thread,
};

use rustix::thread::{capabilities, set_capabilities};

use super::{
    fixture::Fixture,
    proxy::{is_change, undisturbed},
    trees::{EMPTY_TREE, noise},
};
use crate::protocol::Call;

/// Stores each byte of its input at the start of a mapped file, and echoes it.
const MAPPER: &str = "
import mmap, os, sys
mapping = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
while byte := os.read(0, 1):
    mapping[0:1] = byte
    os.write(1, byte)
";

#[test]
fn an_unreadable_file_fails_either_pass_and_is_named() {
    let test = thread::spawn(|| {
        // Root could read the file. The engine's threads inherit this thread's capabilities.
        let mut sets = capabilities(None).unwrap();
        sets.effective.remove(sets.permitted);
        set_capabilities(None, sets).unwrap();
        let fixture = Fixture::new();
        fixture.write("album/photo", "private");
        let sealed = fixture.run(&mut undisturbed, |engine| {
            fixture.start(&engine).unwrap();
            fs::set_permissions(fixture.path("album/photo"), Permissions::from_mode(0o200))?;
            fixture.seal(&engine)
        });
        let started = fixture.run(&mut undisturbed, |engine| fixture.start(&engine));
        for error in [sealed.unwrap_err(), started.unwrap_err()] {
            assert!(error.to_string().contains("cannot read /album/photo"), "{error}");
        }
        assert!(fixture.records().is_empty());
    });
    test.join().unwrap();
}

#[test]
fn a_file_that_equals_a_tree_does_not_suppress_it() {
    let fixture = Fixture::new();
    fixture.write("a", EMPTY_TREE);
    // The archiver confuses the two only once the file's pack is full and stored.
    fixture.write("b", noise(1, 9 << 20));
    fs::create_dir(fixture.path("c")).unwrap();
    fixture.assert_restores(&fixture.back_up());
}

#[test]
fn a_file_that_differs_only_in_its_inode_is_read_again() {
    let candidate = || {
        let fixture = Fixture::new();
        fixture.write("live/file", "old");
        fixture.write("next/file", "new");
        let times = ["live/file", "next/file"].map(|name| {
            let found = fixture.path(name).metadata().unwrap();
            [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()]
        });
        (times[0] == times[1]).then_some(fixture)
    };
    let fixture = (0..10_000).find_map(|_| candidate()).expect("two writes fit in a clock tick");
    fixture.back_up();
    // Renaming a directory changes no time of its files.
    fs::rename(fixture.path("live"), fixture.path("previous")).unwrap();
    fs::rename(fixture.path("next"), fixture.path("live")).unwrap();
    fixture.assert_restores(&fixture.back_up());
}

#[test]
fn a_change_that_keeps_the_size_and_the_mtime_is_stored() {
    let fixture = Fixture::new();
    fixture.write("file", "old");
    let modified = fixture.path("file").metadata().unwrap().modified().unwrap();
    fixture.back_up();
    fixture.write("file", "new");
    fs::File::open(fixture.path("file")).unwrap().set_modified(modified).unwrap();
    fixture.assert_restores(&fixture.back_up());
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn writes_through_a_mapping_reach_their_snapshots() {
    let mut fixture = Fixture::new();
    // tmpfs never cleans a page, so this volume has to be on a disk.
    fixture.volume = tempfile::tempdir_in("/var/tmp").unwrap();
    fixture.write("database", "0");
    let mut command = Command::new("python3");
    command.args(["-c", MAPPER]).arg(fixture.path("database"));
    let mut mapper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut store = |byte: u8| {
        mapper.stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
        mapper.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    };
    store(b'1');
    let first = fixture.run(&mut undisturbed, |engine| {
        fixture.start(&engine)?;
        store(b'2');
        let destination = fixture.seal(&engine)?;
        // The page is still dirty, so this write sets no time.
        store(b'3');
        engine.publish(destination)
    });
    let second = fixture.back_up();
    assert!(mapper.wait().unwrap().success());
    fixture.assert_restores(&first.unwrap());
    fixture.assert_restores(&second);
}

#[test]
fn a_backup_holds_the_changes_before_its_seal_and_none_after_it() {
    let fixture = Fixture::new();
    for name in ["same", "edited", "removed", "emptied", "becomes-directory", "moved/file"] {
        fixture.write(name, name);
    }
    let record = fixture.run(&mut undisturbed, |engine| {
        fixture.start(&engine)?;
        fixture.write("caught-up", "early");
        fixture.write("edited", "second");
        engine.prepare(true)?;
        fixture.write("edited", "sealed");
        fixture.write("emptied", "");
        fs::remove_file(fixture.path("removed"))?;
        fs::remove_file(fixture.path("becomes-directory"))?;
        fixture.write("becomes-directory/file", "new");
        fs::rename(fixture.path("moved"), fixture.path("arrived"))?;
        let destination = fixture.seal(&engine)?;
        fixture.write("edited", "fourth");
        fixture.write("late", "late");
        fs::remove_file(fixture.path("same"))?;
        engine.publish(destination)
    });
    fixture.assert_restores(&record.unwrap());
    fixture.assert_restores(&fixture.back_up());
}

#[test]
fn a_directory_that_the_host_renames_during_the_pause_keeps_its_files() {
    let fixture = Fixture::new();
    fixture.write("first/photo", "photo");
    fixture.back_up();
    // Without `prepare`, the seal loads the index between listing the files and reading them.
    let mut rename = |_: &Call| {
        let _ = fs::rename(fixture.path("second"), fixture.path("third"));
        None
    };
    let record = fixture.run(&mut rename, |engine| {
        assert!(fixture.start(&engine)?);
        fs::rename(fixture.path("first"), fixture.path("second"))?;
        engine.seal(&fixture.expect_volume().repository, &fixture.path(""))?;
        assert!(fixture.path("third/photo").exists());
        engine.publish(fixture.expect_volume())
    });
    fixture.assert_restores(&record.unwrap());
}

#[test]
fn an_unchanged_volume_costs_only_its_snapshot_file() {
    let fixture = Fixture::new();
    fixture.write("album/photo", "photo");
    fixture.back_up();
    let mut changes = Vec::new();
    let mut watch = |call: &Call| {
        changes.extend(is_change(call).then(|| format!("{call:?}")));
        None
    };
    let record = fixture.run(&mut watch, |engine| {
        assert!(fixture.start(&engine)?);
        engine.publish(fixture.expect_volume())
    });
    fixture.assert_restores(&record.unwrap());
    assert_eq!(changes.len(), 1, "{changes:?}");
}

#[test]
fn unchanged_directories_keep_the_trees_of_the_first_backup() {
    let fixture = Fixture::new();
    for album in 0..40 {
        fixture.write(&format!("{album}/photo"), noise(album, 100));
        fixture.write(&format!("{album}/empty"), "");
        std::os::unix::fs::symlink("photo", fixture.path(&format!("{album}/link"))).unwrap();
        fs::create_dir(fixture.path(&format!("{album}/nothing"))).unwrap();
    }
    fixture.back_up();
    let first = fixture.pack_bytes();
    fixture.write("7/photo", "edited");
    fixture.back_up();
    let added = fixture.pack_bytes() - first;
    assert!(added < first / 3, "the first backup took {first} bytes, and the second {added}");
    fixture.assert_all_restore();
}

#[test]
fn a_shifted_dump_costs_little() {
    let fixture = Fixture::new();
    let mut dump = noise(1, 2 << 20);
    fixture.try_dump(&mut undisturbed, &dump).unwrap();
    let before = fixture.pack_bytes();
    dump.insert(100, b'+');
    fixture.assert_restores(&fixture.try_dump(&mut undisturbed, &dump).unwrap());
    let added = fixture.pack_bytes() - before;
    assert!(added < before / 4, "{added} of {before} bytes were stored again");
}

#[test]
fn a_truncated_dump_is_not_listed() {
    let fixture = Fixture::new();
    let dump = zstd::encode_all(&noise(1, 200_000)[..], 1).unwrap();
    let saved = fixture.run(&mut undisturbed, |engine| {
        engine.save_dump(fixture.expect_volume(), &dump[..dump.len() - 1])
    });
    let error = saved.unwrap_err();
    assert!(error.to_string().contains("cannot read the dump"), "{error}");
    assert!(fixture.records().is_empty());
}

#[test]
fn after_a_change_of_key_only_the_new_one_opens_the_repository() {
    let mut fixture = Fixture::new();
    let record = fixture.back_up();
    for password in ["old", "new"] {
        fixture.keys.others = Vec::from_iter(fixture.keys.current.replace(password.to_owned()));
        fixture.back_up();
    }
    fixture.assert_restores(&record);
    fixture.keys.current = None;
    let written = fixture.try_backup(&mut undisturbed);
    for error in [written.unwrap_err(), fixture.export(&record).unwrap_err()] {
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
    }
}
