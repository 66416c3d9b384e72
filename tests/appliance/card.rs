//! A copy of a disk image, with helpers to edit and corrupt it.

use std::{
    fs::{self, File},
    io::{Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use crate::command::{all_output, run, try_run};

const SECTOR: u64 = 512;
/// The partition alignment.
const MIB: u64 = 1 << 20;
/// The offset of the four-entry partition table, and the length of an entry.
const TABLE: u64 = 446;
const ENTRY: u64 = 16;
/// The partition with `bramble.toml`.
pub const SETTINGS: u8 = 1;
/// The persistent data partition.
pub const DATA: u8 = 4;

/// An SD card backed by a file.
#[derive(Debug, Clone)]
pub struct Card {
    path: PathBuf,
}

/// A partition's offset and length in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub start: u64,
    pub length: u64,
}

impl Card {
    /// Copies `image` to `path`, and extends the copy to `size` bytes if given.
    pub fn copy(image: &Path, path: &Path, size: Option<u64>) -> Self {
        run("cp", &["--sparse=always", "--reflink=auto", text(image), text(path)]);
        let file = File::options().write(true).open(path).expect("the copy can be written");
        if let Some(size) = size {
            let length = file.metadata().expect("stat the file").len();
            assert!(length <= size, "{}: {length} bytes exceed {size}", image.display());
            file.set_len(size).expect("the copy can grow");
        }
        Self { path: path.to_owned() }
    }

    /// The card's file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads a partition's extent from the MBR.
    pub fn extent(&self, partition: u8) -> Extent {
        let entry = self.read_bytes(TABLE + ENTRY * u64::from(partition - 1), ENTRY);
        let number = |at: usize| {
            let bytes = entry.get(at..at + 4).and_then(|bytes| bytes.try_into().ok());
            u64::from(u32::from_le_bytes(bytes.expect("four bytes"))) * SECTOR
        };
        let extent = Extent { start: number(8), length: number(12) };
        assert!(extent.length > 0, "{}: no partition {partition}", self.path.display());
        extent
    }

    /// Reads a file from a FAT partition.
    pub fn read_file(&self, partition: u8, name: &str) -> Option<Vec<u8>> {
        let output = try_run("mtype", &["-i", &self.fat(partition), &format!("::{name}")]);
        output.status.success().then_some(output.stdout)
    }

    /// Copies a file of a FAT partition to `path`; the test fails if there is none.
    pub fn extract(&self, partition: u8, name: &str, path: &Path) {
        run("mcopy", &["-n", "-o", "-i", &self.fat(partition), &format!("::{name}"), text(path)]);
    }

    /// Writes a file to a FAT partition, as a user would with a card reader.
    pub fn write_file(&self, partition: u8, name: &str, contents: &[u8]) {
        let source = self.path.with_extension("file");
        fs::write(&source, contents).expect("write the file");
        run("mcopy", &["-o", "-i", &self.fat(partition), text(&source), &format!("::{name}")]);
        fs::remove_file(source).expect("remove the file");
    }

    /// Reads a text file from the settings partition, without its padding.
    pub fn text(&self, name: &str) -> String {
        let bytes = self.read_file(SETTINGS, name).unwrap_or_else(|| panic!("{name} is missing"));
        String::from_utf8(bytes).expect("UTF-8 text").trim_end().to_owned()
    }

    /// The output of a debugfs command on the data partition, whose journal is replayed first.
    pub fn inspect_data(&self, command: &str) -> String {
        let data = self.replayed_data();
        let output = run("debugfs", &["-R", command, text(&data)]);
        fs::remove_file(data).expect("remove the file");
        output
    }

    /// Replays the data partition's journal, so that later damage is not overwritten from it.
    pub fn replay_journal(&self) {
        self.change_data(|_| {});
    }

    /// Writes `bramble.toml`.
    pub fn configure(&self, settings: &str) {
        self.write_file(SETTINGS, "bramble.toml", settings.as_bytes());
    }

    /// Overwrites `length` bytes of a partition with garbage.
    pub fn overwrite(&self, partition: u8, offset: u64, length: usize) {
        let noise: Vec<u8> = (0..length).map(|at| (at % 251) as u8 ^ 0xa5).collect();
        self.write_bytes(self.extent(partition).start + offset, &noise);
    }

    /// Removes a partition from the table.
    pub fn remove_partition(&self, partition: u8) {
        self.write_bytes(TABLE + ENTRY * u64::from(partition - 1), &[0; ENTRY as usize]);
    }

    /// Replaces the data partition with an empty foreign file system.
    pub fn replace_data(&self) {
        let extent = self.extent(DATA);
        let kibibytes = format!("{}k", extent.length / 1024);
        let options = format!("offset={}", extent.start);
        run(
            "mke2fs",
            &[
                "-q",
                "-F",
                "-t",
                "ext4",
                "-L",
                "holiday",
                "-E",
                &options,
                text(&self.path),
                &kibibytes,
            ],
        );
    }

    /// Fills the data partition to the last block, if nothing else is written meanwhile.
    pub fn fill_data(&self) {
        self.change_data(|data| {
            let filler = self.path.with_extension("filler");
            fs::write(&filler, vec![0x5a; 1 << 20]).expect("write the file");
            for number in 0.. {
                let command = format!("write {} filler{number}", filler.display());
                let written = all_output(&try_run("debugfs", &["-w", "-R", &command, text(data)]));
                if written.contains("Could not allocate") {
                    break;
                }
                assert!(number < 4096, "the data partition is too big to be filled");
            }
            fs::remove_file(filler).expect("remove the file");
        });
    }

    /// Overwrites a file on the data partition with garbage.
    pub fn overwrite_file(&self, path: &str) {
        self.change_data(|data| {
            let noise = self.path.with_extension("noise");
            fs::write(&noise, [0xa5; 300]).expect("write the file");
            for command in [format!("rm {path}"), format!("write {} {path}", noise.display())] {
                let output = try_run("debugfs", &["-w", "-R", &command, text(data)]);
                assert!(output.status.success(), "{command}: {}", all_output(&output));
            }
            fs::remove_file(noise).expect("remove the file");
        });
    }

    /// Copies a directory of the data partition into the new directory `parent`.
    pub fn extract_directory(&self, path: &str, parent: &Path) {
        let data = self.replayed_data();
        fs::create_dir(parent).expect("create the directory");
        run("debugfs", &["-R", &format!("rdump {path} {}", parent.display()), text(&data)]);
        fs::remove_file(data).expect("remove the file");
    }

    /// Extracts the data partition and replays the copy's journal.
    fn replayed_data(&self) -> PathBuf {
        let data = self.extract_data();
        let replayed = try_run("e2fsck", &["-p", text(&data)]);
        assert!(replayed.status.code().is_some_and(|code| code <= 1), "{}", all_output(&replayed));
        data
    }

    /// Changes the data partition's file system.
    fn change_data(&self, change: impl FnOnce(&Path)) {
        // Replay the journal first, or a later replay would undo the change.
        let data = self.replayed_data();
        change(&data);
        let seek = format!("seek={}", self.extent(DATA).start / MIB);
        self.dd(&data, &self.path, &[&seek, "conv=notrunc"]);
        fs::remove_file(data).expect("remove the file");
    }

    /// Checks the data partition's file system after replaying its journal.
    pub fn check_data(&self) -> Result<(), String> {
        let data = self.extract_data();
        let replayed = try_run("e2fsck", &["-p", text(&data)]);
        let checked = try_run("e2fsck", &["-f", "-n", text(&data)]);
        fs::remove_file(data).expect("remove the file");
        // Status 1 means that the journal was replayed or a counter was corrected.
        let is_replayed = replayed.status.code().is_some_and(|code| code <= 1);
        if is_replayed && checked.status.success() {
            return Ok(());
        }
        Err(all_output(&replayed) + &all_output(&checked))
    }

    /// Extracts the data partition, because e2fsck loses its offset in an image after a journal
    /// replay.
    fn extract_data(&self) -> PathBuf {
        let extent = self.extent(DATA);
        let path = self.path.with_extension("data.img");
        let (skip, count) = (extent.start / MIB, extent.length / MIB);
        let part = [&*format!("skip={skip}"), &*format!("count={count}"), "conv=sparse"];
        self.dd(&self.path, &path, &part);
        path
    }

    fn dd(&self, from: &Path, to: &Path, part: &[&str]) {
        let (from, to) = (format!("if={}", from.display()), format!("of={}", to.display()));
        run("dd", &[&[&*from, &*to, "bs=1M", "status=none"], part].concat());
    }

    /// Reads raw bytes from the card.
    pub fn read_bytes(&self, offset: u64, length: u64) -> Vec<u8> {
        let mut file = File::open(&self.path).expect("the card exists");
        file.seek(SeekFrom::Start(offset)).expect("the card is long enough");
        let mut bytes = Vec::new();
        file.take(length).read_to_end(&mut bytes).expect("the card can be read");
        bytes
    }

    fn write_bytes(&self, offset: u64, bytes: &[u8]) {
        let mut file = File::options().write(true).open(&self.path).expect("the card exists");
        file.seek(SeekFrom::Start(offset)).expect("the card is long enough");
        file.write_all(bytes).expect("the card can be written");
    }

    fn fat(&self, partition: u8) -> String {
        format!("{}@@{}", self.path.display(), self.extent(partition).start)
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}
