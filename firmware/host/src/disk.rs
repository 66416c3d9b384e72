//! The boot disk.
//!
//! It is identified by content, not by name, because the same image boots from an SD card, a USB
//! disk, an NVMe drive or an emulated disk.

mod boot_medium;

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use self::boot_medium::BootMedium;
use crate::{SystemPaths, phase_output::PhaseOutput};

/// The sector size in sysfs and the partition table, regardless of the physical one.
pub const SECTOR: u64 = 512;
/// The zstd window of a disk image, as a power of two. All flashing tools accept 64 MiB by default,
/// which is enough to deduplicate the second slot against the first.
pub const IMAGE_WINDOW_LOG: u32 = 26;
/// The volume label of the first partition.
const LABEL: &[u8; 11] = b"BRAMBLE    ";
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of disks that are examined.
const DISKS_MAX: usize = 64;
/// Name prefixes of virtual and other devices that cannot be the boot disk.
const IGNORED_PREFIXES: &[&str] = &["loop", "ram", "zram", "dm-", "md", "sr", "fd", "nbd"];

/// A disk of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    name: String,
    device: PathBuf,
    directory: PathBuf,
}

/// A partition's position and size, in sectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The first sector.
    pub start: u64,
    /// The number of sectors.
    pub length: u64,
}

impl Extent {
    /// The sector after the last.
    pub fn end(self) -> u64 {
        self.start.saturating_add(self.length)
    }
}

impl Disk {
    /// The disk with a kernel name such as `mmcblk0`.
    pub fn named(paths: &SystemPaths, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            device: paths.dev.join(name),
            directory: paths.sources.sys.join("block").join(name),
        }
    }

    /// Its device file.
    pub fn device(&self) -> &Path {
        &self.device
    }

    /// The device file of one of its partitions.
    pub fn partition(&self, number: u8) -> PathBuf {
        self.device.with_file_name(self.partition_name(number))
    }

    /// The disk's size in sectors.
    pub fn sectors(&self) -> Option<u64> {
        number(&self.directory.join("size"))
    }

    /// Whether it is read-only, because of a write-protect switch or wear.
    pub fn is_read_only(&self) -> bool {
        number(&self.directory.join("ro")).is_some_and(|value| value != 0)
    }

    /// The kernel's extent of a partition.
    pub fn extent(&self, number_of_partition: u8) -> Option<Extent> {
        let directory = self.directory.join(self.partition_name(number_of_partition));
        let start = number(&directory.join("start"))?;
        Some(Extent { start, length: number(&directory.join("size"))? })
    }

    /// Waits for the disk that booted, and calls `on_poll` between polls. A card of another kind
    /// never stands in for it: its data belongs to another node, and updates to it would not boot.
    pub(crate) fn wait_for_card(
        paths: &SystemPaths,
        output: &mut PhaseOutput,
        on_poll: &mut dyn FnMut(),
    ) -> Option<Self> {
        let (started, medium) = (Instant::now(), BootMedium::read(paths));
        loop {
            let mut cards = Self::cards(paths);
            if let Some(index) = cards.iter().position(|card| medium.includes(&card.name)) {
                let card = cards.remove(index);
                output.set_summary(card.device.display().to_string());
                for other in cards {
                    output.warn(format!(
                        "{} is also a Bramble card; using {}: remove one of them",
                        other.device.display(),
                        card.device.display()
                    ));
                }
                return Some(card);
            }
            if started.elapsed() >= medium.timeout() {
                output.warn(format!(
                    "no {medium} found with a first FAT partition labelled BRAMBLE; the node runs \
                     from memory and will lose all data at power-off"
                ));
                return None;
            }
            on_poll();
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// All disks with Bramble's label, USB disks last.
    fn cards(paths: &SystemPaths) -> Vec<Self> {
        let Ok(directory) = fs::read_dir(paths.sources.sys.join("block")) else {
            return Vec::new();
        };
        let mut names: Vec<String> = directory
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| !IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
            .take(DISKS_MAX)
            .collect();
        // USB card readers are named `sd…`, and sort last.
        names.sort_by_key(|name| (name.starts_with("sd"), name.clone()));
        let disks = names.iter().map(|name| Self::named(paths, name));
        disks.filter(|disk| disk.extent(1).is_some() && has_label(&disk.partition(1))).collect()
    }

    /// `mmcblk0` has `mmcblk0p1`, `sda` has `sda1`: the kernel inserts a `p` after a digit.
    fn partition_name(&self, number: u8) -> String {
        let separator =
            if self.name.ends_with(|last: char| last.is_ascii_digit()) { "p" } else { "" };
        format!("{}{separator}{number}", self.name)
    }
}

/// Whether a partition is a FAT file system with the card's label.
fn has_label(partition: &Path) -> bool {
    let mut sector = [0; 512];
    let read = File::open(partition).and_then(|mut file| file.read_exact(&mut sector));
    read.is_ok() && is_labelled(&sector)
}

/// Checks the label in a boot sector. Its offset differs between FAT32 and FAT16.
fn is_labelled(sector: &[u8; 512]) -> bool {
    let is_boot_sector = sector[510..] == [0x55, 0xaa];
    let fat32 = sector[82..87] == *b"FAT32" && sector[71..82] == *LABEL;
    let fat16 = sector[54..57] == *b"FAT" && sector[43..54] == *LABEL;
    is_boot_sector && (fat32 || fat16)
}

/// Reads a numeric sysfs attribute.
pub(crate) fn number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    fn boot_sector(label: &[u8; 11], is_fat32: bool) -> [u8; 512] {
        let mut sector = [0; 512];
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        let (at, kind, name) = if is_fat32 { (71, 82, "FAT32") } else { (43, 54, "FAT16") };
        sector[at..at + 11].copy_from_slice(label);
        sector[kind..kind + 5].copy_from_slice(name.as_bytes());
        sector
    }

    /// A machine with disks, given by name, partition name, and label of the first partition.
    fn machine(disks: &[(&str, &str, &[u8; 11])]) -> (tempfile::TempDir, SystemPaths) {
        let root = tempfile::tempdir().unwrap();
        let paths = SystemPaths {
            sources: Sources { sys: root.path().join("sys"), proc: root.path().join("proc") },
            dev: root.path().join("dev"),
            ..SystemPaths::default()
        };
        fs::create_dir_all(&paths.dev).unwrap();
        for (name, partition, label) in disks {
            let directory = paths.sources.sys.join("block").join(name);
            fs::create_dir_all(directory.join(partition)).unwrap();
            fs::write(directory.join("size"), "794624\n").unwrap();
            fs::write(directory.join("ro"), "0\n").unwrap();
            fs::write(directory.join(partition).join("start"), "8192\n").unwrap();
            fs::write(directory.join(partition).join("size"), "131072\n").unwrap();
            fs::write(paths.dev.join(partition), boot_sector(label, true)).unwrap();
        }
        (root, paths)
    }

    #[test]
    fn the_label_is_found_on_both_kinds_of_fat() {
        assert!(is_labelled(&boot_sector(LABEL, true)));
        assert!(is_labelled(&boot_sector(LABEL, false)));
        assert!(!is_labelled(&boot_sector(b"BRAMBLE-A  ", true)));
        assert!(!is_labelled(&[0; 512]));
    }

    #[test]
    fn the_card_is_the_disk_with_the_label() {
        let (_root, paths) = machine(&[
            ("loop0", "loop0p1", LABEL),
            ("mmcblk0", "mmcblk0p1", LABEL),
            ("vda", "vda1", b"EFI        "),
        ]);
        let mut output = PhaseOutput::default();
        let card = Disk::wait_for_card(&paths, &mut output, &mut || {}).unwrap();
        assert_eq!(card.device(), paths.dev.join("mmcblk0"));
        assert_eq!(card.partition(4), paths.dev.join("mmcblk0p4"));
        assert_eq!(card.extent(1), Some(Extent { start: 8192, length: 131_072 }));
        assert_eq!(card.extent(4), None);
        assert_eq!(card.sectors(), Some(794_624));
        assert!(!card.is_read_only());
        assert_eq!(output.problems, Vec::<String>::new());
    }

    fn set_boot_mode(paths: &SystemPaths, mode: u32) {
        let bootloader = paths.sources.proc.join("device-tree/chosen/bootloader");
        fs::create_dir_all(&bootloader).unwrap();
        fs::write(bootloader.join("boot-mode"), mode.to_be_bytes()).unwrap();
    }

    #[test]
    fn the_bootloader_decides_among_several_cards() {
        let (_root, paths) = machine(&[
            ("mmcblk0", "mmcblk0p1", LABEL),
            ("nvme0n1", "nvme0n1p1", LABEL),
            ("sda", "sda1", LABEL),
        ]);
        for (mode, disk) in [(1, "mmcblk0"), (2, "mmcblk0"), (4, "sda"), (5, "sda"), (6, "nvme0n1")]
        {
            set_boot_mode(&paths, mode);
            let mut output = PhaseOutput::default();
            let card = Disk::wait_for_card(&paths, &mut output, &mut || {}).unwrap();
            assert_eq!((card.name.as_str(), output.problems.len()), (disk, 2), "mode {mode}");
        }
    }

    #[test]
    fn a_card_left_in_its_slot_does_not_replace_a_slow_boot_disk() {
        let (_root, paths) = machine(&[("mmcblk0", "mmcblk0p1", LABEL), ("sda", "sda1", LABEL)]);
        set_boot_mode(&paths, 4);
        let (partition, hidden) = (paths.dev.join("sda1"), paths.dev.join("hidden"));
        fs::rename(&partition, &hidden).unwrap();
        let mut appear = || fs::rename(&hidden, &partition).unwrap();
        let card = Disk::wait_for_card(&paths, &mut PhaseOutput::default(), &mut appear).unwrap();
        assert_eq!(card.name, "sda");
    }

    #[test]
    fn a_card_in_a_usb_reader_is_chosen_last() {
        let (_root, paths) = machine(&[("sda", "sda1", LABEL), ("vda", "vda1", LABEL)]);
        let mut output = PhaseOutput::default();
        let card = Disk::wait_for_card(&paths, &mut output, &mut || {}).unwrap();
        assert_eq!(card.partition(4), paths.dev.join("vda4"));
        assert!(output.problems[0].contains("sda is also a Bramble card"));
    }
}
