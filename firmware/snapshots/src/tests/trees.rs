//! Builds and compares directory trees, without the code that backups use for that.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File, Permissions},
    os::unix::{
        ffi::OsStrExt,
        fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink},
    },
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use rustix::fs::{
    CWD, FileType, Mode, XattrFlags, lgetxattr, llistxattr, lsetxattr, makedev, mknodat,
};
use tempfile::TempDir;

use crate::cipher::hash;

/// How a repository stores an empty directory.
pub(super) const EMPTY_TREE: &[u8] = b"{\"nodes\":[]}\n";
/// The name of a file that is mostly holes.
pub(super) const SPARSE: &str = "sparse";

/// Everything that a restore must reproduce, by path.
pub(super) type Description = BTreeMap<PathBuf, String>;

/// The SplitMix64 generator.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.number() >> 32).unwrap() % choices.len()]
    }
}

/// Bytes that do not compress.
pub(super) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random(seed);
    let mut bytes = Vec::new();
    while bytes.len() < length {
        bytes.extend_from_slice(&random.number().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Prefers memory, because each backup flushes the whole file system of its volume.
pub(super) fn scratch() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// A path and all below it, sorted.
pub(super) fn walk(path: &Path) -> Vec<PathBuf> {
    let mut paths = vec![path.to_owned()];
    if path.is_dir() && !path.is_symlink() {
        paths.extend(fs::read_dir(path).unwrap().flat_map(|entry| walk(&entry.unwrap().path())));
    }
    paths.sort();
    paths
}

/// Replaces a directory with a copy of another.
pub(super) fn mirror(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    for path in walk(from) {
        let copy = to.join(path.strip_prefix(from).unwrap());
        if path.is_dir() {
            fs::create_dir(copy).unwrap();
        } else {
            fs::copy(path, copy).unwrap();
        }
    }
}

pub(super) fn flip_bit(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

pub(super) fn describe(root: &Path) -> Description {
    let mut first_names = BTreeMap::new();
    let mut description = Description::new();
    for path in walk(root) {
        let name = path.strip_prefix(root).unwrap().to_owned();
        let found = path.symlink_metadata().unwrap();
        let line = format!(
            "mode {:o}, owner {}:{}, time {}.{:09}, device {}, inode of {:?}, target {:?}, \
             content {:?}, attributes {:?}",
            found.mode(),
            found.uid(),
            found.gid(),
            found.mtime(),
            found.mtime_nsec(),
            found.rdev(),
            first_names.entry(found.ino()).or_insert_with(|| name.clone()),
            path.read_link().ok(),
            found.is_file().then(|| hash(&fs::read(&path).unwrap()).to_hex().to_string()),
            attributes(&path),
        );
        description.insert(name, line);
    }
    description
}

fn attributes(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut names = [0_u8; 1_024];
    let length = llistxattr(path, &mut names[..]).unwrap();
    let mut attributes = BTreeMap::new();
    for name in str::from_utf8(&names[..length]).unwrap().split_terminator('\0') {
        let mut value = [0_u8; 1_024];
        let length = lgetxattr(path, name, &mut value[..]).unwrap();
        attributes.insert(name.to_owned(), value[..length].to_vec());
    }
    attributes
}

/// Creates every kind of entry and of metadata. Needs root.
pub(super) fn populate(root: &Path) {
    let odd = OsStr::from_bytes(b"odd \xff\n\"\\x41 \xc3\xa9");
    let shared = root.join("shared");
    let program = shared.join("program");
    fs::create_dir(&shared).unwrap();
    fs::write(&program, "#!/bin/sh\n").unwrap();
    fs::write(root.join(odd), "odd").unwrap();
    fs::hard_link(&program, root.join("shared.link")).unwrap();
    symlink(odd, root.join("symlink")).unwrap();
    lchown(root.join("symlink"), Some(7), Some(8)).unwrap();
    let special = |name: &str, kind, device| {
        mknodat(CWD, root.join(name), kind, Mode::RUSR, device).unwrap();
    };
    // The major number 60 is reserved for experiments.
    special("block", FileType::BlockDevice, makedev(60, 300));
    special("character", FileType::CharacterDevice, makedev(60, 1));
    special("fifo", FileType::Fifo, 0);
    let sparse = File::create(root.join(SPARSE)).unwrap();
    sparse.set_len(512 << 10).unwrap();
    sparse.write_all_at(b"island", 300_000).unwrap();
    sparse.set_modified(UNIX_EPOCH + Duration::new(5_000_000_000, 999_999_999)).unwrap();
    let empty = File::create(root.join("n".repeat(255))).unwrap();
    empty.set_modified(UNIX_EPOCH - Duration::new(86_400, 250)).unwrap();
    let decorate = |path: &Path, mode| {
        lchown(path, Some(1_234), Some(3_000_000)).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        lsetxattr(path, "user.binary", b"\0\xff\n", XattrFlags::empty()).unwrap();
        lsetxattr(path, "user.empty", b"", XattrFlags::empty()).unwrap();
    };
    decorate(&program, 0o6751);
    decorate(&shared, 0o3775);
    decorate(root, 0o750);
}
