//! A node's SD card: a loop device with the appliance's ext4 geometry, whose requests are counted.

use std::{
    fmt,
    fs::{self, File},
    io::{BufRead, BufReader},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use rustix::fs::{major, minor};

use crate::{
    disks::{move_data, run},
    lab::Lab,
};

const MODEL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fleet/speed/card/model.py");
/// The geometry of `image-build/src/data.rs`.
const FORMAT: &str = "-q -b 4096 -I 256 -i 16384 -J size=60 -E lazy_itable_init=1,nodiscard";
/// The appliance's `vm.dirty_bytes`.
const DIRTY_BYTES: u64 = 48 << 20;
const SECTOR_BYTES: f64 = 512.0;

/// How long a card's requests take.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Speed {
    /// As long as on the host's disk.
    Host,
    /// As long as `card/model.py` specifies. The card is in memory, and therefore small.
    Slow,
}

pub(super) struct Card {
    /// The mount point, which is the node's data directory.
    pub(super) directory: PathBuf,
    /// The loop device's directory in sysfs.
    device: PathBuf,
}

/// The requests that reached a card.
pub(super) struct Traffic {
    pub(super) bytes_read: f64,
    pub(super) bytes_written: f64,
    pub(super) flushes: f64,
}

impl Card {
    /// Restarts a node with its data on a new card.
    pub(super) fn insert(lab: &Lab, node: u8, speed: Speed) -> Self {
        let directory = PathBuf::from(format!("{}-card{node}", lab.directory().display()));
        let image = lab.directory().join("card.image");
        let is_slow = speed == Speed::Slow;
        File::create(&image).unwrap().set_len(if is_slow { 4 << 30 } else { 64 << 30 }).unwrap();
        if is_slow {
            start_model(&image);
        }
        run("mkfs.ext4", &Vec::from_iter(FORMAT.split(' ')), &[&image]);
        fs::create_dir(&directory).unwrap();
        run("mount", &["-o", "loop,noatime,noinit_itable"], &[&image, &directory]);
        let number = fs::metadata(&directory).unwrap().dev();
        let device = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
        let card = Self { directory, device };
        // Only the loop device keeps the image open, so unmounting the card releases everything.
        if is_slow {
            run("umount", &["--lazy"], &[&image]);
            fs::write(card.device.join("bdi/max_bytes"), DIRTY_BYTES.to_string())
                .expect("the slow card needs Linux 6.2 or later");
            fs::write(card.device.join("bdi/strict_limit"), "1").unwrap();
        } else {
            card.lift_dirty_limit();
        }
        fs::remove_file(&image).unwrap();

        // Saturating the host must not mark the node down.
        lab.allow_slow_restarts();
        lab.kill(node);
        move_data(lab, node, &card.directory);
        lab.start(node);
        lab.wait_until_ready();
        card
    }

    /// The directory with a volume's files.
    pub(super) fn volume(&self, name: &str) -> PathBuf {
        self.directory.join(format!("volumes/{name}/data"))
    }

    /// Counts the requests of an action, including the writes that it leaves in the page cache.
    pub(super) fn count(&self, action: impl FnOnce()) -> Traffic {
        Self::count_each(std::slice::from_ref(self), action).remove(0)
    }

    /// [`Self::count`] for several cards.
    pub(super) fn count_each(cards: &[Self], action: impl FnOnce()) -> Vec<Traffic> {
        cards.iter().for_each(Self::sync);
        let before = Vec::from_iter(cards.iter().map(Self::totals));
        action();
        let since = |(card, before): (&Self, Traffic)| {
            let flushes = card.totals().flushes - before.flushes;
            card.sync();
            let after = card.totals();
            Traffic {
                bytes_read: after.bytes_read - before.bytes_read,
                bytes_written: after.bytes_written - before.bytes_written,
                flushes,
            }
        };
        cards.iter().zip(before).map(since).collect()
    }

    /// Deletes a directory, and returns its space to the host.
    pub(super) fn discard(&self, directory: &Path) {
        fs::remove_dir_all(directory).unwrap();
        self.trim();
    }

    /// Returns the free space to the host.
    pub(super) fn trim(&self) {
        self.sync();
        run("fstrim", &[], &[&self.directory]);
    }

    pub(super) fn sync(&self) {
        run("sync", &["--file-system"], &[&self.directory]);
    }

    /// The kernel's `Documentation/block/stat.rst` lists the fields.
    fn totals(&self) -> Traffic {
        let text = fs::read_to_string(self.device.join("stat")).unwrap();
        let fields: Vec<f64> =
            text.split_whitespace().map(|field| field.parse().unwrap()).collect();
        Traffic {
            bytes_read: fields[2] * SECTOR_BYTES,
            bytes_written: fields[6] * SECTOR_BYTES,
            flushes: fields[15],
        }
    }

    /// A loop device keeps its limit for its next user.
    fn lift_dirty_limit(&self) {
        drop(fs::write(self.device.join("bdi/max_ratio"), "100"));
        drop(fs::write(self.device.join("bdi/strict_limit"), "0"));
    }
}

impl Drop for Card {
    fn drop(&mut self) {
        self.lift_dirty_limit();
        drop(Command::new("umount").arg("--lazy").arg(&self.directory).output());
        drop(fs::remove_dir(&self.directory));
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let read = self.bytes_read / 1e6;
        let written = self.bytes_written / 1e6;
        write!(formatter, "{read:.1} MB read, {written:.1} MB written, {} flushes", self.flushes)
    }
}

fn start_model(image: &Path) {
    let mut command = Command::new("python3");
    command.arg(MODEL).arg(image).stdout(Stdio::piped());
    let mut model = command.spawn().expect("python3 starts");
    let output = model.stdout.take();
    thread::spawn(move || model.wait());
    let mut line = String::new();
    BufReader::new(output.unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "ready\n", "the card's model did not start");
}
