//! `/bramble/volumes/{name}/files`: the files in a volume and in its backups.

use serde::{Deserialize, Serialize};

/// The size limit of a file that is edited. Other transfers have none.
pub const EDIT_BYTES: u64 = 1 << 20;
/// The response header with the version of a file that was read for editing.
pub const VERSION_HEADER: &str = "bramble-file-version";
/// The response header that marks the archive of an SQLite database. It lists the suffixes of the
/// journals in the archive, separated by commas, and is empty if there are none.
pub const JOURNALS_HEADER: &str = "bramble-journals";
/// SQLite applies the files with these suffixes to whatever database has their name.
pub const JOURNALS: [&str; 2] = ["-wal", "-journal"];
/// The journals, and the index that SQLite can rebuild from them.
pub const COMPANIONS: [&str; 3] = ["-wal", "-journal", "-shm"];
/// The first bytes of an SQLite database.
pub const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";
/// The default number of entries in a page.
pub const PAGE_ENTRIES: usize = 200;
/// The largest number of entries in a page.
pub const PAGE_ENTRIES_MAX: usize = 1_000;

/// The type of a directory entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase")]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    #[default]
    Directory,
    /// A symbolic link.
    Link,
    /// A FIFO, socket or device.
    Special,
}

/// A directory entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct FileEntry {
    /// Its name. A byte that is not UTF-8 appears as U+10FE00 plus its value.
    pub name: String,
    /// Its type.
    pub kind: FileKind,
    /// Its size in bytes.
    pub size: u64,
    /// Its permission bits.
    pub mode: u32,
    /// Its owner.
    #[serde(rename = "UID")]
    pub uid: u64,
    /// Its group.
    #[serde(rename = "GID")]
    pub gid: u64,
    /// Its modification time, in RFC 3339 format.
    pub modified_at: String,
    /// The target of a symbolic link.
    pub target: String,
}

/// Selects a page of a directory.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PageRequest {
    /// The previous page's [`FilePage::next`].
    pub after: String,
    /// The number of entries.
    pub limit: usize,
    /// Text that the names must contain, in any case.
    pub search: String,
}

/// A page of a directory: subdirectories first, and then by name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct FilePage {
    /// The path itself, which may be a file.
    pub entry: FileEntry,
    /// The entries on this page.
    pub entries: Vec<FileEntry>,
    /// The number of entries on all pages.
    pub total: u64,
    /// The cursor of the next page.
    pub next: Option<String>,
    /// Whether the volume is the mount of one file.
    pub is_single_file: bool,
}

/// A file was saved.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SavedFile {
    /// Its new version; empty if it is too large to edit.
    pub version: String,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// The entry of the trash with what was overwritten.
    pub trash: Option<String>,
}

/// How a restore handles an existing file that differs from the backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Existing {
    /// The restore fails and changes nothing.
    #[default]
    Refuse,
    /// The file stays.
    Keep,
    /// The file is replaced.
    Replace,
}

/// Files were restored.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestoredFiles {
    /// The number of files that were written.
    pub restored: u64,
    /// The number of existing files that were left as they are.
    pub kept: u64,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// The entry of the trash with what was overwritten.
    pub trash: Option<String>,
}
