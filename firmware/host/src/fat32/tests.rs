use std::{
    io::{Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
    process::Command,
};

use proptest::prelude::{any, prop_assert, proptest};

use super::*;
use crate::update::Disk;

const VOLUME: u64 = 34 << 20;

/// Creates a volume with these files, using dosfstools and mtools.
fn volume(files: &[(&str, &[u8])]) -> tempfile::NamedTempFile {
    let image = tempfile::NamedTempFile::new().expect("create the file");
    image.as_file().set_len(VOLUME).expect("resize the file");
    run(Command::new("mkfs.fat").args(["-F", "32", "-n", "BRAMBLE"]).arg(image.path()));
    for (name, content) in files {
        let mut source = tempfile::NamedTempFile::new().expect("create the file");
        source.write_all(content).expect("write the file");
        run(Command::new("mcopy")
            .arg("-i")
            .args([image.path(), source.path()])
            .arg(format!("::{name}")));
    }
    image
}

fn run(command: &mut Command) {
    let output = command.output().expect("dosfstools and mtools are installed");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{command:?}: {errors}");
}

fn open(image: &tempfile::NamedTempFile) -> Disk {
    Disk::open(image.path()).expect("open the image")
}

/// Reads a file with mtools.
fn read_with_mtools(image: &tempfile::NamedTempFile, name: &str) -> Vec<u8> {
    let output = Command::new("mtype")
        .arg("-i")
        .arg(image.path())
        .arg(format!("::{name}"))
        .output()
        .expect("mtools is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn assert_clean(image: &tempfile::NamedTempFile) {
    run(Command::new("fsck.fat").arg("-n").arg(image.path()));
}

fn padded(text: &str, length: usize) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(length, PADDING);
    bytes
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_padded_file_is_overwritten_in_place() {
    let before = padded("[board]\n", 16 << 10);
    let image = volume(&[("README.txt", b"read me"), ("bramble.toml", &before), ("z", b"z")]);
    let image_before = std::fs::read(image.path()).expect("read the file");
    let mut disk = open(&image);
    let mut volume = Volume::open(&mut disk, 0, VOLUME).expect("open the volume");
    let entry = volume.find("bramble.toml").expect("the lookup succeeds");
    assert_eq!(volume.find("BRAMBLE.Toml").expect("the lookup succeeds").at, entry.at);
    assert_eq!(volume.read(&entry).expect("read the file"), before);
    let text = "[board]\nhostname = \"pi-1\"\n".repeat(100);
    volume.replace(&entry, text.as_bytes()).expect("write the file");
    assert_eq!(read_with_mtools(&image, "bramble.toml"), padded(&text, 16 << 10));
    assert_eq!(volume.find("bramble.toml").expect("the lookup succeeds"), entry);
    assert_clean(&image);
    // Only sectors of the file differ.
    let image_after = std::fs::read(image.path()).expect("read the file");
    let differing = |(index, (a, b)): (usize, (&u8, &u8))| (a != b).then_some(index as u64);
    let offsets = image_before.iter().zip(&image_after).enumerate().filter_map(differing);
    let clusters = volume.clusters(&entry).expect("read the cluster chain");
    for offset in offsets {
        let cluster = 2 + (offset - volume.data_at) / volume.cluster_bytes;
        assert!(clusters.iter().any(|own| u64::from(*own) == cluster), "{offset}");
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_file_grows_within_its_last_cluster_and_beyond() {
    let image = volume(&[("bramble.toml", b"[board]\n"), ("other", &[7; 5_000])]);
    let mut disk = open(&image);
    let mut volume = Volume::open(&mut disk, 0, VOLUME).expect("open the volume");
    for length in [20, 512, 513, 5_000, 100, 70_000] {
        let text = "#".repeat(length);
        let entry = volume.find("bramble.toml").expect("the lookup succeeds");
        let longest = length.max(entry.size as usize);
        volume.replace(&entry, text.as_bytes()).expect("write the file");
        assert_eq!(read_with_mtools(&image, "bramble.toml"), padded(&text, longest));
        assert_eq!(read_with_mtools(&image, "other"), [7; 5_000]);
        assert_clean(&image);
    }
    let entry = volume.find("bramble.toml").expect("the lookup succeeds");
    let error = volume.replace(&entry, &[b'#'; (1 << 20) + 1]).expect_err("oversized file");
    assert!(matches!(error, Fat32Error::TooLarge(_)), "{error}");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn an_empty_file_gets_its_first_cluster() {
    let image = volume(&[("bramble.toml", b"")]);
    let mut disk = open(&image);
    let mut volume = Volume::open(&mut disk, 0, VOLUME).expect("open the volume");
    let entry = volume.find("bramble.toml").expect("the lookup succeeds");
    assert_eq!(volume.read(&entry).expect("read the file"), b"");
    volume.replace(&entry, b"[board]\n").expect("write the file");
    assert_eq!(read_with_mtools(&image, "bramble.toml"), b"[board]\n");
    assert_clean(&image);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_write_to_a_full_volume_fails_and_changes_nothing() {
    let image = volume(&[("bramble.toml", b"[board]\n")]);
    let mut disk = open(&image);
    let mut volume = Volume::open(&mut disk, 0, VOLUME).expect("open the volume");
    // Mark every cluster as used. The first two entries are reserved.
    let length = usize::try_from(volume.table_bytes).expect("the length fits");
    let end_markers = vec![0xff; length - 8];
    for table in 0..volume.tables {
        let at = volume.table_at + table * volume.table_bytes + 8;
        image.as_file().write_all_at(&end_markers, at).expect("write the file");
    }
    let entry = volume.find("bramble.toml").expect("the lookup succeeds");
    let error = volume.replace(&entry, &[b'#'; 5_000]).expect_err("full volume");
    assert!(matches!(error, Fat32Error::Full), "{error}");
    assert_eq!(read_with_mtools(&image, "bramble.toml"), b"[board]\n");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_foreign_volume_is_rejected_with_an_explanation() {
    let image = volume(&[("bramble.txt", b"")]);
    let mut disk = open(&image);
    let error = Volume::open(&mut disk, 0, VOLUME).expect("open the volume").find("bramble.toml");
    let error = error.expect_err("missing file").to_string();
    assert!(error.contains("is this a Bramble card?"), "{error}");
    let error = Volume::open(&mut disk, 0, VOLUME / 2).expect_err("truncated volume").to_string();
    assert!(error.contains("corrupt"), "{error}");
    run(Command::new("mkfs.fat").args(["-F", "16"]).arg(image.path()));
    let error = Volume::open(&mut disk, 0, VOLUME).expect_err("FAT16 volume").to_string();
    assert!(error.contains("FAT12 and FAT16 are not supported"), "{error}");
    image.as_file().set_len(100).expect("truncate the file");
    assert!(matches!(Volume::open(&mut disk, 0, 100), Err(Fat32Error::Read { .. })));
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_single_sector_file_is_located() {
    let content = padded("[all]\nboot_partition=2\n", 512);
    let image = volume(&[("autoboot.txt", &content), ("longer", &[7; 513]), ("empty", b"")]);
    let mut disk = open(&image);
    let mut volume = Volume::open(&mut disk, 0, VOLUME).expect("open the volume");
    let entry = volume.find("autoboot.txt").expect("the lookup succeeds");
    let sector = volume.only_sector(&entry).expect("locate the sector");
    let mut found = [0; 512];
    image.as_file().read_exact_at(&mut found, sector * SECTOR).expect("read the file");
    assert_eq!(found[..], content);
    for (name, size) in [("longer", "513"), ("empty", "0")] {
        let entry = volume.find(name).expect("the lookup succeeds");
        let error = volume.only_sector(&entry).expect_err("wrong file size").to_string();
        assert_eq!(error, format!("{name} has {size} bytes: expected 512"));
    }
    let out_of_range = Entry { first: volume.cluster_end, ..entry };
    assert!(matches!(volume.only_sector(&out_of_range), Err(Fat32Error::Damaged(_))));
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_cyclic_chain_is_detected() {
    let image = volume(&[("bramble.toml", &[b'#'; 5_000])]);
    let mut disk = open(&image);
    let mut volume = Volume::open(&mut disk, 0, VOLUME).expect("open the volume");
    let entry = volume.find("bramble.toml").expect("the lookup succeeds");
    volume.set_next(entry.first, entry.first).expect("write the file");
    assert!(matches!(volume.read(&entry), Err(Fat32Error::Damaged(_))));
    volume.set_next(volume.root, volume.root).expect("write the file");
    assert!(volume.find("not there").is_err());
}

/// The first sectors of a valid volume, for the tests to corrupt.
fn head(image: &tempfile::NamedTempFile) -> Vec<u8> {
    let mut bytes = std::fs::read(image.path()).expect("read the file");
    bytes.truncate(1 << 20);
    bytes
}

fn walk(bytes: &[u8]) {
    let mut file = tempfile::tempfile().expect("create the file");
    file.write_all(bytes).expect("write the file");
    file.seek(SeekFrom::Start(0)).expect("rewind the file");
    file.set_len(VOLUME).expect("resize the file");
    let mut disk =
        Disk::cached(file.try_clone().expect("clone the handle")).expect("open the disk");
    let Ok(mut volume) = Volume::open(&mut disk, 0, VOLUME) else { return };
    if let Ok(entry) = volume.find("bramble.toml") {
        let _ = volume.read(&entry);
        let sector = volume.only_sector(&entry).unwrap_or(0);
        assert!((sector + 1) * SECTOR <= VOLUME, "the sector is outside the volume");
        let _ = volume.replace(&entry, &[b'#'; 3_000]);
        assert!(
            file.metadata().expect("the lookup succeeds").len() <= VOLUME,
            "a write exceeded the volume"
        );
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn damaged_volumes_are_walked_without_panic() {
    let valid = head(&volume(&[("bramble.toml", b"[board]\n")]));
    let strategy = proptest::collection::vec(
        (
            proptest::prop_oneof![
                0..96_usize,
                512..520_usize,
                16_384..16_500_usize,
                0..(1_usize << 20)
            ],
            any::<u8>(),
        ),
        1..12,
    );
    proptest!(|(damage in strategy)| {
        let mut bytes = valid.clone();
        for (at, byte) in damage {
            bytes[at] = byte;
        }
        walk(&bytes);
    });
}

proptest! {
    #[test]
    fn any_bytes_are_walked_without_panic(mut bytes in proptest::collection::vec(any::<u8>(), 512..4_096)) {
        bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
        walk(&bytes);
        bytes[11..24].copy_from_slice(&[0, 2, 1, 32, 0, 2, 0, 0, 0, 0, 0xf8, 0, 0]);
        walk(&bytes);
        prop_assert!(true);
    }
}
