use std::io::{Cursor, Read};

use super::*;

fn volume() -> Volume {
    let mut volume = Volume::new("BRAMBLE-A", 0xb4a4_b1e1, 128);
    volume.file("config.txt", *b"arm_64bit=1\n");
    volume.file("CMDLINE.TXT", Vec::new());
    volume.file("bcm2711-rpi-4-b.dtb", vec![4; 70_000]);
    volume.file("bcm2711-rpi-400.dtb", vec![5; 1]);
    volume.file("kernel8.img", (0..3_000_000_u32).map(|n| n.to_le_bytes()[1]).collect::<Vec<_>>());
    for number in 0..60 {
        volume.file(&format!("overlays/some-overlay-{number}.dtbo"), format!("{number}"));
    }
    volume
}

#[test]
fn another_reader_finds_every_file() {
    let volume = volume();
    assert_files_readable(&volume, volume.bytes().unwrap());
    assert_files_readable(&volume, volume.bytes_at_end().unwrap());
}

fn assert_files_readable(volume: &Volume, bytes: Vec<u8>) {
    assert_eq!(bytes.len(), 128 * MEBIBYTE);
    let read = fatfs::FileSystem::new(Cursor::new(bytes), fatfs::FsOptions::new()).unwrap();
    assert_eq!(read.fat_type(), fatfs::FatType::Fat32);
    assert_eq!(read.volume_label(), "BRAMBLE-A");
    assert_eq!(read.volume_id(), 0xb4a4_b1e1);
    assert_eq!(read.read_volume_label_from_root_dir().unwrap().unwrap(), "BRAMBLE-A");
    for (path, content) in &volume.files {
        let mut found = Vec::new();
        read.root_dir().open_file(path).unwrap().read_to_end(&mut found).unwrap();
        assert!(found == *content, "{path}");
    }
    let free = read.stats().unwrap().free_clusters();
    assert!(free > 120_000, "{free}");
}

#[test]
fn files_at_the_end_are_close_to_the_next_volume() {
    let kernel = [[0; 256], [1; 256]].concat();
    let offset =
        |bytes: &[u8]| bytes.chunks(SECTOR).position(|sector| *sector == *kernel).unwrap() * SECTOR;
    let distance = 128 * MEBIBYTE - offset(&volume().bytes_at_end().unwrap());
    assert!(distance < 4 * MEBIBYTE, "{distance} bytes before the end, and the files have 3 MB");
    assert!(offset(&volume().bytes().unwrap()) < 4 * MEBIBYTE);
}

#[test]
fn another_writer_can_change_it() {
    for bytes in [volume().bytes().unwrap(), volume().bytes_at_end().unwrap()] {
        assert_writable(bytes);
    }
}

fn assert_writable(mut bytes: Vec<u8>) {
    {
        let options = fatfs::FsOptions::new();
        let file_system = fatfs::FileSystem::new(Cursor::new(&mut bytes), options).unwrap();
        let mut file = file_system.root_dir().create_file("bramble.toml").unwrap();
        std::io::Write::write_all(&mut file, b"[board]\n").unwrap();
    }
    let file_system = fatfs::FileSystem::new(Cursor::new(bytes), fatfs::FsOptions::new()).unwrap();
    let mut found = String::new();
    file_system.root_dir().open_file("bramble.toml").unwrap().read_to_string(&mut found).unwrap();
    assert_eq!(found, "[board]\n");
}

#[test]
fn the_volume_is_reproducible() {
    assert!(volume().bytes().unwrap() == volume().bytes().unwrap());
}

#[test]
fn oversized_content_is_rejected() {
    let mut volume = Volume::new("BRAMBLE", 1, 64);
    volume.file("large", vec![1; 64 * MEBIBYTE]);
    let error = volume.bytes().unwrap_err().to_string();
    assert_eq!(error, "the files are too large for the 64 MiB of BRAMBLE");
    assert!(Volume::new("SMALL", 1, 16).bytes().is_err());
}
