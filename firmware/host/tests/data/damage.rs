//! Damages each of the file system's metadata areas in turn.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use bramble_host::{
    block::{self, CheckError, Repair},
    data,
};

use super::{CARD_FEATURES, Card, DATA_AT, DEBIAN_13_FEATURES, MIB, run};

const BLOCK: u64 = 4096;
const PHOTO: &str = "bramble/volumes/photos/data/2026/photo";

/// The areas after the superblock and the descriptors. Each has the debugfs command that prints its
/// block, and the text before that number.
const AREAS: [(&str, &str, &str); 10] = [
    ("block bitmap", "stats", "block bitmap at "),
    ("inode bitmap", "stats", "inode bitmap at "),
    ("first inodes", "imap <2>", "at block "),
    ("journal superblock", "bmap <8> 0", ""),
    ("journal", "bmap <8> 1", ""),
    ("root directory", "bmap / 0", ""),
    ("lost+found", "bmap /lost+found 0", ""),
    ("data directory", "bmap /bramble 0", ""),
    ("volumes", "bmap /bramble/volumes 0", ""),
    ("a volume's files", "bmap /bramble/volumes/photos/data 0", ""),
];

impl Card {
    /// An unmounted card with a volume whose inodes are not in the first block of the inode table.
    fn with_volume(features: &str) -> Self {
        let mut card = Self::with_features(240, Some(64), features);
        card.open();
        card.grow_offline();
        for name in ["peering", "images", "a", "b", "c", "d"] {
            fs::create_dir(card.paths.data_dir().join(name)).unwrap();
        }
        let photo = card.paths.data.join(PHOTO);
        fs::create_dir_all(photo.parent().unwrap()).unwrap();
        fs::write(photo, "irreplaceable").unwrap();
        card.unmount();
        card
    }

    fn debugfs(&self, command: &str) -> String {
        let partition = self.disk().partition(4);
        run("debugfs", &["-R", command, partition.to_str().unwrap()]).unwrap()
    }

    fn block(&self, command: &str, before: &str) -> u64 {
        let output = self.debugfs(command);
        let rest = output.split_once(before).unwrap_or_else(|| panic!("{before}: {output}")).1;
        rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap().parse().unwrap()
    }

    fn overwrite(&self, block: u64, byte: u8) {
        self.write(&[byte; 4096], DATA_AT * MIB + block * BLOCK);
    }

    fn has_journal(&self) -> bool {
        self.debugfs("features").contains("has_journal")
    }
}

fn find_photo(directory: &Path) -> Option<PathBuf> {
    fs::read_dir(directory).unwrap().find_map(|entry| {
        let path = entry.unwrap().path();
        if path.is_dir() {
            return find_photo(&path);
        }
        (path.ends_with("photo") && fs::read(&path).unwrap() == b"irreplaceable").then_some(path)
    })
}

fn check_areas(byte: u8, features: &str) {
    let mut card = Card::with_volume(features);
    let [image, intact] = ["card.img", "intact.img"].map(|name| card.root.path().join(name));
    let copy = |from: &Path, to: &Path| {
        run("cp", &["--sparse=always", from.to_str().unwrap(), to.to_str().unwrap()]).unwrap()
    };
    copy(&image, &intact);
    let blocks = AREAS.map(|(area, command, before)| (area, card.block(command, before)));
    for (area, block) in [("superblock", 0), ("group descriptors", 1)].into_iter().chain(blocks) {
        copy(&intact, &image);
        card.replug(&[]);
        card.overwrite(block, byte);
        card.replug(&[]);
        let (_, first_boot) = card.open();
        // The kernel notices a damaged directory only when it is read, as PID 1 reads `lost+found`,
        // and a damaged bitmap only when it allocates. The next boot then repairs them.
        let listing = fs::read_dir(data::lost_found::directory(&card.paths));
        drop(listing.map(Iterator::count));
        drop(fs::read(card.paths.data.join(PHOTO)));
        let new_file = File::create(card.paths.data.join("new"));
        let is_writable = new_file
            .and_then(|mut file| file.write_all(b"new").and_then(|()| file.sync_all()))
            .is_ok();
        assert!(is_writable || data::has_errors(&card.paths, &card.device), "{area}");
        card.unmount();
        let (is_temporary, second_boot) = card.open();
        let text = [first_boot.problems, second_boot.problems].concat().join("\n");
        assert!(!is_temporary, "{area}: {text}");
        let photo = find_photo(&card.paths.data).unwrap_or_else(|| panic!("{area}: {text}"));
        let is_in_place = photo == card.paths.data.join(PHOTO);
        let loses_names = ["first inodes", "data directory", "volumes", "a volume's files"];
        assert_eq!(is_in_place, !loses_names.contains(&area), "{area}: {photo:?}: {text}");
        assert!(is_in_place || text.contains("moved to lost+found: "), "{area}: {text}");
        assert!(is_in_place || !text.contains("moved to lost+found: 0"), "{area}: {text}");
        card.unmount();
        assert!(card.has_journal(), "{area}: {text}");
        assert!(card.is_clean(), "{area}: {text}");
    }
}

#[test]
fn no_zeroed_metadata_block_costs_the_partition_or_a_file() {
    check_areas(0, CARD_FEATURES);
}

#[test]
fn no_garbled_metadata_block_costs_the_partition_or_a_file() {
    check_areas(0xa5, CARD_FEATURES);
}

#[test]
fn no_damaged_metadata_block_costs_a_file_if_there_is_an_orphan_file() {
    check_areas(0, DEBIAN_13_FEATURES);
}

#[test]
fn a_repaired_disk_has_a_journal_and_keeps_new_files() {
    let card = Card::with_volume(DEBIAN_13_FEATURES);
    let first_inodes = card.block("imap <2>", "at block ");
    card.partition().write_all_at(&[0; 4096], first_inodes * BLOCK).unwrap();
    let partition = card.disk().partition(4);
    let check = |method| block::check(&card.paths, &partition, method, &mut || {});
    let safe_repair = check(Repair::Preen);
    assert!(matches!(safe_repair, Err(CheckError::Uncorrected(_))), "{safe_repair:?}");
    check(Repair::Full).unwrap();
    assert!(card.has_journal());
    assert!(card.is_clean());

    let mount = || run("mount", &[partition.to_str().unwrap(), card.paths.data.to_str().unwrap()]);
    let files = Vec::from_iter((0..20).map(|index| card.paths.data.join(format!("new{index}"))));
    mount().unwrap();
    for file in &files {
        fs::write(file, "new").unwrap();
    }
    card.unmount();
    mount().unwrap();
    for file in &files {
        assert_eq!(fs::read_to_string(file).unwrap(), "new");
    }
    assert!(find_photo(&card.paths.data).is_some());
}

#[test]
fn a_repair_that_cannot_add_a_journal_fails_and_keeps_the_files() {
    let mut card = Card::with_volume(CARD_FEATURES);
    let partition = card.disk().partition(4);
    run("tune2fs", &["-O", "^has_journal", partition.to_str().unwrap()]).unwrap();
    card.paths.tuner = "/bin/false".into();
    let repair = block::check(&card.paths, &partition, Repair::Full, &mut || {});
    assert!(matches!(repair, Err(CheckError::NoJournal(_))), "{repair:?}");
    assert!(card.is_clean());
    run("mount", &[partition.to_str().unwrap(), card.paths.data.to_str().unwrap()]).unwrap();
    assert!(card.paths.data.join(PHOTO).exists());
}

#[test]
fn a_partition_without_intact_descriptors_is_left_unchanged() {
    let mut card = Card::with_volume(CARD_FEATURES);
    card.overwrite(1, 0);
    card.overwrite(32_769, 0);
    card.replug(&[]);
    let before = card.checksum();
    let (is_temporary, output) = card.open();
    assert!(is_temporary && output.problems[0].contains("was left unchanged"), "{output:?}");
    assert_eq!(card.checksum(), before);
}

#[test]
fn a_journal_that_an_earlier_repair_removed_is_restored() {
    let mut card = Card::with_volume(CARD_FEATURES);
    run("tune2fs", &["-O", "^has_journal", card.disk().partition(4).to_str().unwrap()]).unwrap();
    let tuner = std::mem::replace(&mut card.paths.tuner, "/bin/false".into());
    for (expected, has_journal) in [("could not be recreated", false), ("was recreated", true)] {
        let (is_temporary, output) = card.open();
        assert!(!is_temporary && output.problems[0].contains(expected), "{output:?}");
        assert!(card.paths.data.join(PHOTO).exists());
        card.unmount();
        assert_eq!(card.has_journal(), has_journal);
        card.paths.tuner.clone_from(&tuner);
    }
}
