use std::{
    fs,
    io::Read,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
};

use rustix::fs::{Mode, OFlags};
use tar::{EntryType, Header};

use super::{Files, FilesError, UnpackOptions};
use crate::{Compression, Compressor, tar_writer::TarWriter};

/// A container root, beside a file that must stay unreachable.
struct Fixture {
    directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("root/data/deep")).unwrap();
        fs::write(directory.path().join("secret"), "outside").unwrap();
        fs::write(directory.path().join("root/data/deep/file"), "inside").unwrap();
        Self { directory }
    }

    fn root(&self) -> std::path::PathBuf {
        self.directory.path().join("root")
    }

    fn files(&self) -> Files {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        Files::new(rustix::fs::open(self.root(), flags, Mode::empty()).unwrap())
    }

    fn unpack(&self, into: &str, archive: &[u8]) -> Result<(), String> {
        let unpacked = self.files().unpack(into, archive, UnpackOptions::default());
        unpacked.map_err(|error| error.to_string())
    }
}

/// An archive of entries: their kind, name, and content or link.
fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = TarWriter::new(&mut bytes);
    for (kind, name, text) in entries {
        let mut header = Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_mode(0o640);
        header.set_uid(7);
        header.set_gid(8);
        header.set_mtime(1_000_000);
        header.set_size(0);
        header.set_device_major(8).unwrap();
        header.set_device_minor(0).unwrap();
        if *kind == EntryType::Regular {
            header.set_size(text.len() as u64);
            writer.file(&mut header, name.as_bytes(), text.as_bytes()).unwrap();
        } else {
            writer.entry(&mut header, name.as_bytes(), text.as_bytes()).unwrap();
        }
    }
    writer.finish().unwrap();
    bytes
}

fn names(archive: &[u8]) -> Vec<String> {
    let mut archive = tar::Archive::new(archive);
    let entries = archive.entries().unwrap();
    entries.map(|entry| entry.unwrap().path().unwrap().display().to_string()).collect()
}

#[test]
fn archives_round_trip() {
    let fixture = Fixture::new();
    let root = fixture.root();
    symlink("deep/file", root.join("data/link")).unwrap();
    fs::hard_link(root.join("data/deep/file"), root.join("data/twin")).unwrap();
    fs::set_permissions(root.join("data/deep"), fs::Permissions::from_mode(0o1750)).unwrap();
    let mut packed = Vec::new();
    fixture.files().pack("/data", &mut packed).unwrap();
    fs::create_dir(root.join("copy")).unwrap();
    fixture.unpack("/copy", &packed).unwrap();
    let copy = root.join("copy/data");
    assert_eq!(fs::read_link(copy.join("link")).unwrap(), Path::new("deep/file"));
    assert_eq!(fs::read_to_string(copy.join("twin")).unwrap(), "inside");
    assert_eq!(fs::metadata(copy.join("twin")).unwrap().nlink(), 2);
    assert_eq!(fs::metadata(copy.join("deep")).unwrap().mode() & 0o7777, 0o1750);
    let time = |path: &Path| fs::metadata(path).unwrap().mtime();
    assert_eq!(time(&copy), time(&root.join("data")));
}

#[test]
fn entry_names_start_with_the_last_path_component() {
    let fixture = Fixture::new();
    let pack = |path| {
        let mut packed = Vec::new();
        fixture.files().pack(path, &mut packed).unwrap();
        names(&packed)
    };
    assert_eq!(pack("/data/deep/file"), ["file"]);
    assert_eq!(pack("data/deep"), ["deep/", "deep/file"]);
    assert_eq!(pack("/data/deep/."), ["./", "./file"]);
    assert_eq!(pack("/"), ["/", "/data/", "/data/deep/", "/data/deep/file"]);
    let mut packed = Vec::new();
    Files::below(&fixture.root()).unwrap().pack_all(&mut packed).unwrap();
    assert_eq!(names(&packed), ["data/", "data/deep/", "data/deep/file"]);
}

#[test]
fn stat_resolves_link_targets_inside_the_root() {
    let fixture = Fixture::new();
    symlink("/data/deep", fixture.root().join("link")).unwrap();
    symlink("../../secret", fixture.root().join("out")).unwrap();
    let files = fixture.files();
    let link = files.stat_path("/link").unwrap();
    assert_eq!((link.name.as_str(), link.link_target.as_str()), ("link", "/data/deep"));
    assert_eq!(link.mode & 0o170_000, 0o120_000);
    assert_eq!(files.stat_path("/link/").unwrap().mode & 0o170_000, 0o040_000);
    assert_eq!(
        files.stat_path("/out").unwrap().link_target,
        "../../secret",
        "the path does not exist"
    );
    assert_eq!(files.stat_path("/link/file").unwrap().size, 6);
    assert!(matches!(files.stat_path("/secret"), Err(FilesError::Missing { .. })));
    assert!(files.stat_path("/../secret").is_err());
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn no_archive_escapes_its_root() {
    let fixture = Fixture::new();
    let outside = fixture.directory.path().join("secret");
    let absolute = outside.to_str().unwrap().to_owned();
    let up = "../".repeat(40) + &absolute;
    for (link, through) in [(absolute.as_str(), "link"), (up.as_str(), "link")] {
        let entries =
            [(EntryType::Symlink, "link", link), (EntryType::Regular, through, "overwritten")];
        fixture.unpack("/data", &archive(&entries)).unwrap();
    }
    let directory = fixture.directory.path().to_str().unwrap();
    let entries =
        [(EntryType::Symlink, "up", directory), (EntryType::Regular, "up/secret", "overwritten")];
    // The link points to a directory that the container does not have.
    let _ = fixture.unpack("/data", &archive(&entries));
    let linked = archive(&[(EntryType::Link, "twin", &absolute)]);
    assert!(fixture.unpack("/data", &linked).is_err());
    let above = archive(&[(EntryType::Regular, "../../secret", "overwritten")]);
    assert_eq!(fixture.unpack("/data", &above), Err("`../../secret` escapes the layer".to_owned()));
    let device = archive(&[(EntryType::Char, "disk", "")]);
    assert!(fixture.unpack("/data", &device).unwrap_err().contains("is a device"));
    assert_eq!(fs::read_to_string(outside).unwrap(), "outside");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn links_resolve_as_inside_the_container() {
    let fixture = Fixture::new();
    symlink("/data/deep", fixture.root().join("link")).unwrap();
    fixture.unpack("/link", &archive(&[(EntryType::Regular, "new", "text")])).unwrap();
    let new = fixture.root().join("data/deep/new");
    assert_eq!(fs::read_to_string(&new).unwrap(), "text");
    let found = fs::metadata(&new).unwrap();
    assert_eq!((found.uid(), found.gid(), found.mode() & 0o777), (7, 8, 0o640));
    let options = UnpackOptions { owner: Some((3, 4)), ..UnpackOptions::default() };
    let again = archive(&[(EntryType::Regular, "new", "text")]);
    fixture.files().unpack("/link/", &again[..], options).unwrap();
    assert_eq!(fs::metadata(&new).unwrap().uid(), 3);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn file_type_changes_can_be_forbidden() {
    let fixture = Fixture::new();
    let options = UnpackOptions { keeps_file_types: true, ..UnpackOptions::default() };
    let unpack = |entries: &[_], options| {
        let unpacked = fixture.files().unpack("/data", &archive(entries)[..], options);
        unpacked.map_err(|error| error.to_string())
    };
    let file = [(EntryType::Regular, "deep", "")];
    let refused = "`deep` cannot overwrite directory with non-directory";
    assert_eq!(unpack(&file, options), Err(refused.to_owned()));
    let directory = [(EntryType::Directory, "deep/file", "")];
    assert!(unpack(&directory, options).is_err());
    assert_eq!(unpack(&file, UnpackOptions::default()), Ok(()));
    assert!(fixture.root().join("data/deep").is_file());
    assert!(matches!(
        fixture.files().unpack("/data/deep", &b""[..], options),
        Err(FilesError::NotDirectory { .. } | FilesError::Missing { .. })
    ));
}

#[test]
fn unpacking_corrupt_or_endless_archives_terminates() {
    let fixture = Fixture::new();
    let complete = archive(&[(EntryType::Regular, "file", "text")]);
    for end in [100, 512, 700] {
        assert!(end == 0 || fixture.unpack("/data", &complete[..end]).is_err(), "{end}");
    }
    let noise: Vec<u8> = (0..2_048_u32).map(|number| (number * 31 % 251) as u8).collect();
    assert!(fixture.unpack("/data", &noise).is_err());
    let mut packed = Vec::new();
    fs::write(fixture.root().join("data/file"), vec![7; 100_000]).unwrap();
    fixture.files().pack("/data/file", &mut packed).unwrap();
    let mut content = Vec::new();
    let mut archive = tar::Archive::new(&packed[..]);
    archive.entries().unwrap().next().unwrap().unwrap().read_to_end(&mut content).unwrap();
    assert_eq!(content, vec![7; 100_000]);
}

#[test]
fn the_archive_root_can_be_renamed() {
    let fixture = Fixture::new();
    let mut archive = Vec::new();
    fixture.files().pack_as("/data/deep", "new", &mut archive).unwrap();
    assert_eq!(names(&archive), ["new/", "new/file"]);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_whole_directory_is_restored_with_its_owner_and_permissions() {
    let fixture = Fixture::new();
    let data = fixture.root().join("data");
    fs::set_permissions(&data, fs::Permissions::from_mode(0o700)).unwrap();
    std::os::unix::fs::chown(&data, Some(7), Some(8)).unwrap();
    for compression in ["", "gzip", "zstd"] {
        let compression: Compression = compression.parse().unwrap();
        let mut archive = Compressor::new(Vec::new(), compression);
        fixture.files().pack("/data/.", &mut archive).unwrap();
        let archive = archive.finish().unwrap();
        let other = tempfile::tempdir().unwrap();
        fs::create_dir(other.path().join("new")).unwrap();
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        let files = Files::of_volume(other.path()).unwrap();
        files.unpack("/new", &*archive, options).unwrap();
        let stat = fs::metadata(other.path().join("new")).unwrap();
        assert_eq!((stat.uid(), stat.gid(), stat.mode() & 0o7777), (7, 8, 0o700));
        assert_eq!(fs::read(other.path().join("new/deep/file")).unwrap(), b"inside");
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_volumes_files_keep_their_attributes_and_access_control_lists() {
    use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};

    // `u::rwx,u:7:r--,g::r--,m::r--,o::---`, as the kernel keeps it.
    let entry = |tag: u16, permissions: u16, id: u32| {
        [&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat()
    };
    let no_id = u32::MAX;
    let entries = [(1, 7, no_id), (2, 4, 7), (4, 4, no_id), (16, 4, no_id), (32, 0, no_id)];
    let entries = entries.map(|(tag, permissions, id)| entry(tag, permissions, id)).concat();
    let list = [&2_u32.to_le_bytes()[..], &entries].concat();
    // `cap_net_raw=ep`.
    let capability =
        [&0x0200_0001_u32.to_le_bytes()[..], &(1_u32 << 13).to_le_bytes(), &[0; 12]].concat();
    let directory = tempfile::tempdir().unwrap();
    let (data, new) = (directory.path().join("data"), directory.path().join("new"));
    fs::create_dir_all(data.join("deep")).unwrap();
    fs::create_dir(&new).unwrap();
    fs::write(data.join("deep/file"), "inside").unwrap();
    let set = [
        ("", "user.whole", &b"1"[..]),
        ("deep", "system.posix_acl_default", &list),
        ("deep/file", "system.posix_acl_access", &list),
        ("deep/file", "security.capability", &capability),
        ("deep/file", "user.two", &[0, 10, 61]),
        ("deep/file", "trusted.other", b"yes"),
        ("", "trusted.bramble.restored-from", b"no"),
    ];
    for (path, name, value) in set {
        lsetxattr(data.join(path), name, value, XattrFlags::empty()).unwrap();
    }
    let files = Files::of_volume(directory.path()).unwrap();
    let mut archive = Vec::new();
    files.pack("/data/.", &mut archive).unwrap();
    let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
    files.unpack("/new", &archive[..], options).unwrap();
    for (path, name, value) in set {
        let mut found = [0; 100];
        let length = lgetxattr(new.join(path), name, &mut found[..]);
        let expected = (!name.starts_with("trusted.bramble.")).then_some(value);
        assert_eq!(length.ok().map(|length| &found[..length]), expected, "{path} {name}");
    }
    // For containers, `docker cp` keeps the same attributes as Docker.
    let mut archive = Vec::new();
    Files::below(directory.path()).unwrap().pack("/data/deep/file", &mut archive).unwrap();
    let has = |text: &str| archive.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(has("security.capability") && !has("user.two") && !has("posix_acl"));
}

fn unpack_whole(archive: &[u8]) -> Result<tempfile::TempDir, FilesError> {
    let target = tempfile::tempdir().unwrap();
    fs::create_dir(target.path().join("new")).unwrap();
    let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
    Files::of_volume(target.path())?.unpack("/new", archive, options).map(|()| target)
}

#[test]
fn a_volume_archive_that_is_truncated_at_any_offset_is_refused() {
    let fixture = Fixture::new();
    for compression in [Compression::None, Compression::Gzip, Compression::Zstd] {
        let mut archive = Compressor::new(Vec::new(), compression);
        fixture.files().pack("/data/.", &mut archive).unwrap();
        let mut archive = archive.finish().unwrap();
        unpack_whole(&archive).unwrap();
        for length in 0..archive.len() {
            assert!(unpack_whole(&archive[..length]).is_err(), "{compression:?}, {length} bytes");
        }
        *archive.last_mut().unwrap() ^= 1;
        assert!(unpack_whole(&archive).is_err(), "{compression:?} with a corrupt trailer");
    }
}

#[test]
fn input_that_is_not_a_volume_archive_is_refused() {
    let disk_image = [vec![0; 1_024], vec![7; 1_024]].concat();
    let mut zeroed = archive(&[(EntryType::Regular, "a", ""), (EntryType::Regular, "b", "lost")]);
    zeroed[512..1_024].fill(0);
    let compressed_nothing = Compressor::new(Vec::new(), Compression::Zstd).finish().unwrap();
    for input in [vec![0; 10_240], b"text".repeat(512), disk_image, zeroed, compressed_nothing] {
        assert!(unpack_whole(&input).is_err());
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn a_volume_can_have_more_directories_than_are_kept_in_memory() {
    let parent = vec!["d".repeat(250); 14].join("/");
    let names: Vec<String> = (0..5_000).map(|number| format!("{parent}/{number}/")).collect();
    let entries: Vec<_> = names.iter().map(|name| (EntryType::Directory, &**name, "")).collect();
    let target = unpack_whole(&archive(&entries)).unwrap();
    assert_eq!(fs::read_dir(target.path().join("new").join(parent)).unwrap().count(), 5_000);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn holes_of_a_few_blocks_take_no_space() {
    let fixture = Fixture::new();
    let stripe = "x".repeat(4096) + &"\0".repeat(28 << 10);
    let content = stripe.repeat(64) + "end\0\0";
    fixture.unpack("/data", &archive(&[(EntryType::Regular, "sparse", &content)])).unwrap();
    let path = fixture.root().join("data/sparse");
    assert!(fs::read_to_string(&path).unwrap() == content);
    let used = fs::metadata(&path).unwrap().blocks() * 512;
    assert!(used < 2 * 64 * 4096, "{used}");
}
