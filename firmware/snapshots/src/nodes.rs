//! Converts between the entries of a volume and the nodes of restic's trees.
//!
//! A snapshot has one top-level node: the directory [`ROOT`], a single file, or the file [`DUMP`].

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use bramble_images::{FileTime, VolumeEntry};
use rustic_core::{
    jiff::Timestamp,
    repofile::{Metadata, Node, NodeType},
};
use rustix::fs::FileType;

/// The volume's own directory is a node, so that its owner and mode are stored.
pub(crate) const ROOT: &str = "volume";
pub(crate) const DUMP: &str = "dump";
/// The start of the year 1, before which restic cannot parse a time.
const FIRST_SECOND: i64 = -62_135_510_400;
const NANOSECONDS: i128 = 1_000_000_000;

/// The bits of Go's `FileMode`.
const GO_DIRECTORY: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_FIFO: u32 = 1 << 25;
const GO_CHARACTER: u32 = 1 << 21;
const SPECIAL_BITS: [ModeBit; 3] = [
    ModeBit { unix: 0o4000, go: 1 << 23 },
    ModeBit { unix: 0o2000, go: 1 << 22 },
    ModeBit { unix: 0o1000, go: 1 << 20 },
];

struct ModeBit {
    unix: u32,
    go: u32,
}

/// An entry's path in a snapshot.
pub(crate) fn path_of(entry: &VolumeEntry) -> PathBuf {
    let name = Path::new(OsStr::from_bytes(&entry.name));
    name.strip_prefix(".").map_or_else(|_| name.to_owned(), |below| Path::new(ROOT).join(below))
}

/// A path in a snapshot, as the owner knows it.
pub(crate) fn shown(path: &Path) -> String {
    let text = path.strip_prefix(ROOT).unwrap_or(path).to_string_lossy();
    format!("/{}", text.replace(char::is_control, "?"))
}

pub(crate) fn unescape(name: &str) -> OsString {
    Node { name: name.to_owned(), ..Node::default() }.name().into_owned()
}

pub(crate) fn node_of(entry: &VolumeEntry, name: &OsStr) -> io::Result<Node> {
    let kind = match entry.kind() {
        FileType::Directory => NodeType::Dir,
        FileType::Symlink => NodeType::from_link(OsStr::from_bytes(&entry.target).as_ref()),
        FileType::Fifo => NodeType::Fifo,
        FileType::CharacterDevice => NodeType::Chardev { device: entry.device },
        FileType::BlockDevice => NodeType::Dev { device: entry.device },
        _ => NodeType::File,
    };
    let type_bits = match kind {
        NodeType::Dir => GO_DIRECTORY,
        NodeType::Symlink { .. } => GO_SYMLINK,
        NodeType::Fifo => GO_FIFO,
        NodeType::Chardev { .. } => GO_DEVICE | GO_CHARACTER,
        NodeType::Dev { .. } => GO_DEVICE,
        NodeType::File | NodeType::Socket => 0,
    };
    let special = SPECIAL_BITS.iter().filter(|bit| entry.mode & bit.unix != 0);
    let modified = Some(timestamp(entry.modified));
    let mut metadata = Metadata {
        mode: Some(special.fold(type_bits | entry.mode & 0o777, |mode, bit| mode | bit.go)),
        mtime: modified,
        // The real access time would change the trees of files that were only read.
        atime: modified,
        ctime: Some(timestamp(entry.changed)),
        uid: Some(entry.owner),
        gid: Some(entry.group),
        inode: entry.inode,
        device_id: if entry.links > 1 { entry.device } else { 0 },
        size: entry.size,
        links: entry.links,
        ..Metadata::default()
    };
    for (name, value) in &entry.attributes {
        let name = str::from_utf8(name).map_err(|_| {
            io::Error::other(
                "the name of an extended attribute is not UTF-8, which only archives can store",
            )
        })?;
        // rustic_core does not export the type of an attribute.
        let empty = serde_json::from_value(serde_json::json!({ "name": name, "value": null }))?;
        metadata.extended_attributes.push_mut(empty).value = Some(value.clone());
    }
    Ok(Node::new_node(name, kind, metadata))
}

/// The entry of a node, under a name in an archive.
pub(crate) fn entry_of(node: &Node, name: &Path) -> VolumeEntry {
    let metadata = &node.meta;
    let kind = match node.node_type {
        NodeType::File => FileType::RegularFile,
        NodeType::Dir => FileType::Directory,
        NodeType::Symlink { .. } => FileType::Symlink,
        NodeType::Dev { .. } => FileType::BlockDevice,
        NodeType::Chardev { .. } => FileType::CharacterDevice,
        NodeType::Fifo => FileType::Fifo,
        NodeType::Socket => FileType::Socket,
    };
    let mode = metadata.mode.unwrap_or_default();
    let special = SPECIAL_BITS.iter().filter(|bit| mode & bit.go != 0);
    let target = if node.is_symlink() { node.node_type.to_link() } else { Path::new("") };
    let attributes = metadata.extended_attributes.iter().cloned();
    VolumeEntry {
        name: name.as_os_str().as_bytes().to_vec(),
        mode: special.fold(kind.as_raw_mode() | mode & 0o777, |mode, bit| mode | bit.unix),
        owner: metadata.uid.unwrap_or_default(),
        group: metadata.gid.unwrap_or_default(),
        size: metadata.size,
        modified: file_time(metadata.mtime.unwrap_or_default()),
        changed: file_time(metadata.ctime.unwrap_or_default()),
        inode: metadata.inode,
        links: metadata.links,
        device: match node.node_type {
            NodeType::Dev { device } | NodeType::Chardev { device } => device,
            _ => metadata.device_id,
        },
        target: target.as_os_str().as_bytes().to_vec(),
        attributes: attributes
            .map(|found| (found.name.into_bytes(), found.value.unwrap_or_default()))
            .collect(),
    }
}

fn timestamp(time: FileTime) -> Timestamp {
    let seconds = time.seconds.clamp(FIRST_SECOND, Timestamp::MAX.as_second());
    Timestamp::from_nanosecond(i128::from(seconds) * NANOSECONDS + i128::from(time.nanoseconds))
        .unwrap_or_default()
}

fn file_time(time: Timestamp) -> FileTime {
    FileTime {
        seconds: time.as_nanosecond().div_euclid(NANOSECONDS).try_into().unwrap_or_default(),
        nanoseconds: time.as_nanosecond().rem_euclid(NANOSECONDS).try_into().unwrap_or_default(),
    }
}
