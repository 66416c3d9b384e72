//! Booting formats only a blank partition, or once on request.

use std::{
    fs::{self, File},
    io::Read,
    os::unix::fs::FileExt,
};

use super::{Card, DATA_AT, MIB, run, table};

const START: u64 = DATA_AT * MIB;

impl Card {
    /// An unmounted card whose file system fills it and holds a file.
    fn used() -> Self {
        let mut card = Self::new(240, Some(64));
        card.open();
        card.grow_offline();
        card.store_photo();
        card
    }

    fn store_photo(&self) {
        fs::write(self.paths.data.join("photo"), "irreplaceable").unwrap();
        self.unmount();
    }

    fn template(&self) -> Vec<u8> {
        fs::read(self.root.path().join("empty.ext4")).unwrap()
    }

    fn resize(&mut self, mebibytes: u64) {
        let image = File::options().write(true).open(self.root.path().join("card.img")).unwrap();
        image.set_len(mebibytes * MIB).unwrap();
        self.replug(&[]);
    }

    fn request_erase(&self, text: &[u8]) {
        let [image, file] = ["fat", "erase-data.txt"].map(|name| self.root.path().join(name));
        File::create(&image).unwrap().set_len(34 * MIB).unwrap();
        fs::write(&file, text).unwrap();
        run("mkfs.fat", &["-F", "32", image.to_str().unwrap()]).unwrap();
        run("mcopy", &["-i", image.to_str().unwrap(), file.to_str().unwrap(), "::"]).unwrap();
        self.write(&fs::read(image).unwrap()[..2 << 20], 4 * MIB);
    }

    pub(super) fn checksum(&self) -> u32 {
        let mut image = File::open(self.root.path().join("card.img")).unwrap();
        let (mut hasher, mut chunk) = (crc32fast::Hasher::new(), vec![0; 1 << 20]);
        while image.read_exact(&mut chunk).is_ok() {
            hasher.update(&chunk);
        }
        hasher.finalize()
    }

    /// Boots, and checks that the node explains itself and changes no byte of the card.
    #[track_caller]
    fn assert_untouched(&self, cause: &str) {
        let before = self.checksum();
        let (is_temporary, output) = self.open();
        self.unmount();
        let text = output.problems.join("\n");
        assert!(is_temporary && text.contains(cause) && text.contains("erase-data.txt"), "{text}");
        assert!(text.lines().all(|line| line.len() <= 256), "it would be truncated: {text}");
        assert_eq!(self.checksum(), before, "the card was changed");
    }

    #[track_caller]
    fn assert_has_photo(&self) {
        let (_, output) = self.open();
        let photo = fs::read_to_string(self.paths.data.join("photo")).ok();
        assert_eq!(photo.as_deref(), Some("irreplaceable"), "{output:?}");
        self.unmount();
    }

    /// Boots and leaves the partition mounted.
    #[track_caller]
    fn assert_starts_empty(&self) {
        let (is_temporary, output) = self.open();
        assert!(!is_temporary && !self.paths.data.join("photo").exists(), "{output:?}");
        assert!(!output.note.unwrap_or_default().contains("repaired"));
    }
}

#[test]
fn a_shortened_card_and_a_lost_table_entry_keep_their_data() {
    let mut card = Card::used();
    card.resize(224);
    card.assert_untouched("16 MiB beyond the end");
    card.write(&table(Some(224 - DATA_AT)), 0);
    card.assert_untouched("16 MiB larger than its partition");
    card.resize(240);
    card.write(&table(None), 0);
    card.assert_untouched("from sector 86016");
    card.write(&table(Some(240 - DATA_AT)), 0);
    card.assert_has_photo();
}

#[test]
fn a_failing_checker_changes_nothing() {
    let mut card = Card::used();
    run("debugfs", &["-w", "-R", "ssv state 2", card.disk().partition(4).to_str().unwrap()])
        .unwrap();
    // The table must not grow either.
    card.resize(250);
    let [text, checker] = ["script", "checker"].map(|name| card.root.path().join(name));
    let real = std::mem::replace(&mut card.paths.checker, checker.clone());
    card.assert_untouched("failed to run");
    // The last two would succeed if they were asked for a forced repair.
    for (script, cause) in [
        ("exit 8", "exit status: 8"),
        ("exit 4", "exit status: 4"),
        ("[ $2 = -y ] || kill -9 $$", "signal: 9"),
        ("[ $2 = -y ] || { echo 'block 9 (Input/output error)'; exit 4; }", "I/O errors"),
    ] {
        fs::write(&text, format!("#!/bin/sh\n{script}\n")).unwrap();
        run("install", &[text.to_str().unwrap(), checker.to_str().unwrap()]).unwrap();
        card.assert_untouched(cause);
    }
    card.paths.checker = real;
    card.assert_has_photo();
}

#[test]
fn a_zeroed_start_is_not_a_blank_partition() {
    let mut card = Card::used();
    card.write(&[0; 64 << 10], START);
    card.replug(&[]);
    card.assert_has_photo();

    // This file system is too small to have a copy of its superblock.
    let card = Card::new(DATA_AT + 64, Some(64));
    card.open();
    card.store_photo();
    card.write(&[0; 64 << 10], START);
    card.assert_untouched("not blank");
}

#[test]
fn a_request_formats_once() {
    let mut card = Card::used();
    card.write(&b"LUKS".repeat(1024), START);
    card.assert_untouched("not blank");
    card.resize(224);
    card.request_erase(b"do not erase");
    card.assert_untouched("was ignored");
    for text in [&b"erase"[..], b"\xff\xfeE\0r\0a\0s\0e\0\r\0\n\0"] {
        card.request_erase(text);
        card.assert_starts_empty();
        card.store_photo();
        card.replug(&[]);
        card.assert_has_photo();
    }
    card.write(&b"LUKS".repeat(1024), START);
    card.assert_untouched("not blank");
}

#[test]
fn an_interrupted_format_is_finished() {
    for entry in [Some(64), None] {
        let card = Card::new(132, entry);
        card.write(&card.template()[4096..8 << 20], START + 4096);
        card.write(&vec![0xff; 1 << 20], START + 9 * MIB);
        card.assert_starts_empty();
        card.unmount();
        assert!(card.is_clean());
    }
}

#[test]
fn a_reflashed_card_ignores_the_old_bytes_behind_the_image() {
    let mut card = Card::used();
    let blank = vec![0; 64 << 20];
    for (entry, image) in [(Some(64), card.template()), (None, card.template()), (Some(64), blank)]
    {
        card.write(&table(entry), 0);
        card.write(&image, START);
        card.replug(&[]);
        let mut magic = [0; 2];
        File::open(&card.device)
            .unwrap()
            .read_exact_at(&mut magic, START + 128 * MIB + 56)
            .unwrap();
        assert_eq!(magic, [0x53, 0xef], "an old superblock remains");
        card.assert_starts_empty();
        card.unmount();
        assert!(card.is_clean());
    }
}
