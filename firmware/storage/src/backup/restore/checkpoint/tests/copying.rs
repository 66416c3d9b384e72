use std::{
    collections::BTreeMap,
    fs::{self, File},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    io::{self, BufRead, BufReader, Write},
    os::unix::fs::{FileExt, MetadataExt, lchown, symlink},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Instant,
};

use rustix::fs::{FallocateFlags, fallocate};

use super::{CLOCK_TICK, Fixture, Kind, SESSION, TREE, tree};
use crate::deletion::{Reason, delete, delete_file};

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = hash(self.0);
        self.0 % limit
    }

    /// Tries one change. There are few names, so they often change their type.
    fn change(&mut self, root: &Path) -> io::Result<()> {
        let [path, other] = [(); 2].map(|()| {
            (0..=self.below(3))
                .fold(root.to_owned(), |path, _| path.join(self.below(3).to_string()))
        });
        let open = || File::options().write(true).create(true).truncate(false).open(&path);
        match self.below(12) {
            0 | 1 => fs::create_dir_all(&path),
            2 => delete(&path, Reason::Scratch).map(drop),
            3 => fs::rename(&path, other),
            4..=6 => fs::hard_link(&path, other),
            7 => symlink(other, &path),
            8 => lchown(&path, self.below(9).try_into().ok(), None),
            9 if self.below(2) == 0 => open()?.set_len(self.below(20_000)),
            9 => Ok(fallocate(
                open()?,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                0,
                8_192,
            )?),
            _ => {
                let (file, time) = (open()?, path.metadata()?.modified()?);
                file.write_all_at(&self.0.to_le_bytes(), self.below(20_000))?;
                file.set_modified(time)
            }
        }
    }
}

fn describe(root: &Path) -> Vec<String> {
    let (mut lines, mut first_names, mut pending) = (vec![], BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(name) = pending.pop() {
        let (path, found) = (root.join(&name), root.join(&name).symlink_metadata().unwrap());
        if found.is_dir() {
            pending
                .extend(fs::read_dir(&path).unwrap().map(|it| name.join(it.unwrap().file_name())));
            pending.sort();
        }
        let data = (found.is_file().then(|| hash(fs::read(&path).unwrap())), path.read_link().ok());
        let first = first_names.entry(found.ino()).or_insert_with(|| name.clone());
        lines.push(format!(
            "{:?}",
            (name, first, found.mode(), found.uid(), found.modified(), data)
        ));
    }
    lines
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn the_seal_is_exact_after_concurrent_changes_and_interruptions() {
    let fixture = Fixture::new(Kind::Named);
    let (store, roots) =
        (&fixture.store, [0, 1, 2, 3].map(|number| fixture.path(&number.to_string())));
    let change = |random: &mut Random, count| {
        roots.iter().cycle().take(count).for_each(|root| drop(random.change(root)));
    };
    for seed in 0..30 {
        let mut random = Random(seed);
        roots.iter().try_for_each(|root| delete(root, Reason::Scratch).map(drop)).unwrap();
        change(&mut random, 600);
        store.begin().unwrap();
        thread::sleep(CLOCK_TICK);
        for is_live in [true, true, false] {
            let mut steps = if random.below(3) == 0 { random.below(150) } else { u64::MAX };
            let mut pace = |_| {
                let count = if is_live && random.below(10) == 0 { 4 } else { 0 };
                change(&mut random, count);
                steps = steps.checked_sub(1).ok_or(io::ErrorKind::Interrupted)?;
                Ok(())
            };
            let result = match is_live {
                true => store.precopy(SESSION, &mut pace),
                false => store.seal(SESSION, &mut pace),
            };
            assert!(result.is_ok() || steps == 0, "seed {seed}: {result:?}");
            change(&mut random, if is_live || result.is_err() { 40 } else { 0 });
        }
        fixture.seal();
        assert_eq!(describe(&store.staging.files()), describe(&fixture.path("")), "seed {seed}");
        store.discard(false).unwrap();
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn every_kind_of_file_and_change_is_restored() {
    let fixture = Fixture::new(Kind::Named);
    tree("create", &fixture.path(""));
    fixture.precopy();
    tree("change", &fixture.path(""));
    let expected = tree("describe", &fixture.path(""));
    fixture.seal();
    fixture.write("samba", "migrated");
    fixture.precopy();
    assert_eq!(fixture.seal(), 0);
    fixture.store.revert().unwrap();
    assert_eq!(tree("describe", &fixture.path("")), expected);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_write_to_a_mapped_page_that_was_already_dirty_is_copied() {
    let (fixture, mut python) = (Fixture::new(Kind::Named), Command::new("python3"));
    python.args([TREE, "map"]).arg(fixture.path("")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = python.spawn().unwrap();
    let mut replies = BufReader::new(writer.stdout.take().unwrap()).lines();
    let mut write = |letter| {
        writeln!(writer.stdin.as_ref().unwrap(), "row {letter}").unwrap();
        replies.next().unwrap().unwrap();
    };
    write('a');
    fixture.precopy();
    write('b');
    writer.wait().unwrap();
    fixture.seal();
    assert_eq!(fs::read(fixture.store.staging.files().join("row")).unwrap(), b"b");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn only_a_new_session_reads_unchanged_files() {
    for (session, expected) in [(SESSION, "odd"), (Some("reboot\n"), "old")] {
        let fixture = Fixture::new(Kind::Named);
        fixture.write("row", "old");
        fixture.precopy();
        let copy = fixture.store.staging.files().join("row");
        let time = copy.metadata().unwrap().modified().unwrap();
        fs::write(&copy, "odd").and_then(|()| File::open(&copy)?.set_modified(time)).unwrap();
        fixture.store.seal(session, &mut |_| Ok(())).unwrap();
        assert_eq!(fs::read_to_string(copy).unwrap(), expected);
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_directory_that_becomes_a_link_is_not_followed() {
    let fixture = Fixture::new(Kind::Named);
    fs::write(fixture.disk.join("srv/row"), "outside").unwrap();
    for mut steps in 1..=5 {
        fixture.write("directory/row", "inside");
        let mut swap = |_| {
            steps -= 1;
            if steps == 0 {
                delete(&fixture.path("directory"), Reason::Scratch)?;
                symlink(fixture.disk.join("srv"), fixture.path("directory"))?;
            }
            Ok(())
        };
        fixture.store.begin().and_then(|()| fixture.store.precopy(SESSION, &mut swap)).unwrap();
        let copy = fixture.store.staging.files().join("directory");
        assert!(copy.is_symlink() || fs::read(copy.join("row")).unwrap_or_default() != b"outside");
        delete_file(&fixture.path("directory"), Reason::Scratch)
            .and_then(|()| fixture.store.discard(false))
            .unwrap();
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_copy_that_does_not_fit_leaves_space() {
    let fixture = Fixture::new(Kind::Named);
    fixture.write("large", &"x".repeat(15 << 20));
    let (store, space) = (&fixture.store, fixture.store.measure(None).unwrap());
    assert!(space.needed > space.free && !store.staging.file("").exists(), "{space:?}");
    store.begin().unwrap();
    let error = store
        .precopy(
            SESSION,
            &mut crate::free_space::pace(fixture.path(""), Default::default(), || false),
        )
        .unwrap_err();
    assert_eq!((error.kind(), store.is_full().unwrap()), (io::ErrorKind::StorageFull, false));
}

/// Rewrites a hundredth of the blocks after the pre-copy.
fn seal_changes(disk: &str, files: u64, blocks: u64) {
    let fixture = Fixture::with_size(Kind::Named, disk);
    let name = |file: u64| format!("{}/{file}", file / 100);
    let open = |file| File::options().write(true).open(fixture.path(&name(file))).unwrap();
    for file in 0..files {
        fixture.write(&name(file), "");
        let mut file = open(file);
        (0..blocks).try_for_each(|_| file.write_all(&[1; 4_096])).unwrap();
    }
    fixture.precopy();
    for block in (0..files * blocks).step_by(100) {
        open(block / blocks).write_all_at(&[2; 4_096], block % blocks * 4_096).unwrap();
    }
    let started = Instant::now();
    assert_eq!(fixture.seal(), files * blocks / 100 * 4_096);
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let memory = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
    println!("{files} files: {:?}, {memory}", started.elapsed());
}

/// With `CHECKPOINT_MEGABYTES=1000`, this is the benchmark of the seal.
#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn only_differing_blocks_are_written() {
    let size: u64 = std::env::var("CHECKPOINT_MEGABYTES").map_or(4, |text| text.parse().unwrap());
    let disk = format!("{}M", 32 + 3 * size);
    seal_changes(&disk, 25 * size, 10);
    seal_changes(&disk, 1, 250 * size);
}
