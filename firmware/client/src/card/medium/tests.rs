use super::*;

fn refused(bytes: &[u8]) -> String {
    let file = tempfile::NamedTempFile::new().expect("create the file");
    std::fs::write(file.path(), bytes).expect("write the file");
    let mut medium = Medium::open(file.path(), false).expect("open the image");
    medium.read_settings().expect_err("invalid medium").to_string()
}

fn table(kind: u8, start: u32, length: u32) -> Vec<u8> {
    let mut bytes = vec![0; 512];
    bytes[450] = kind;
    bytes[454..458].copy_from_slice(&start.to_le_bytes());
    bytes[458..462].copy_from_slice(&length.to_le_bytes());
    bytes[510..].copy_from_slice(&[0x55, 0xaa]);
    bytes
}

#[test]
fn an_invalid_medium_is_rejected() {
    assert!(refused(b"").contains("is too short"));
    assert!(refused(&[0; 4_096]).contains("no partition table"));
    assert!(refused(&table(0x83, 8_192, 1)).contains("not FAT32"));
    assert!(refused(&table(0x0c, 8_192, 0)).contains("partition is empty"));
    assert!(refused(&table(0x0c, 8_192, u32::MAX)).contains("first partition is truncated"));
    assert!(refused(&[table(0x0c, 1, 1), vec![0; 512]].concat()).contains("cannot be used"));
}

#[test]
fn open_errors_include_the_path() {
    let error =
        Medium::open(Path::new("/proc/self/missing/at/all"), false).expect_err("missing file");
    assert_eq!(error.to_string(), "cannot open /proc/self/missing/at/all");
    let error = Medium::open(Path::new("/dev/null"), true).expect_err("invalid medium");
    assert!(error.to_string().contains("neither a file nor a block device"), "{error}");
}
