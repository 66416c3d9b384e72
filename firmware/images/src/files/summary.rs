//! Describes a tree without reading its files, to compare it with a copy or an earlier state.

use std::collections::BTreeSet;

use ring::digest::{Context, SHA256};
use rustix::fs::{FileType, readlinkat};

use super::{Files, FilesError, ResolvedPath, modified, walk::walk};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The entries that an archive of a path would have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TreeSummary {
    /// The number of entries other than directories.
    pub files: u64,
    /// The total size of the regular files, counting hard links once.
    pub bytes: u64,
    /// The disk space in use.
    pub allocated: u64,
    /// Whether the tree has anything but directories and regular files with UTF-8 names.
    pub has_special_files: bool,
    /// A checksum of all names, types, sizes, owners, modes and link targets, in any order.
    pub listing: u128,
    /// A checksum that also changes whenever a file is written. It differs for a copy.
    pub version: u128,
}

impl Files {
    /// Summarizes a file or directory tree. Its own name does not count. Blocks.
    pub fn summarize(&self, path: &str) -> Result<TreeSummary, FilesError> {
        let found = ResolvedPath { name: b".".to_vec(), ..self.find(path)? };
        let (mut summary, mut linked) = (TreeSummary::default(), BTreeSet::new());
        walk(&found, self, &mut |visit| {
            let (stat, kind) = (visit.stat, visit.kind());
            let is_file = kind == FileType::RegularFile;
            let size = if is_file { u64::try_from(stat.st_size).unwrap_or(0) } else { 0 };
            let mut entry = Context::new(&SHA256);
            entry.update(visit.name);
            entry.update(format!("\0{size} {} {} ", stat.st_uid, stat.st_gid).as_bytes());
            if kind == FileType::Symlink {
                // A link that has vanished gets an empty target, which no copy matches.
                let target = readlinkat(visit.parent, visit.file_name, Vec::new());
                entry.update(target.unwrap_or_default().as_bytes());
            } else {
                entry.update(&stat.st_mode.to_le_bytes());
            }
            add(&mut summary.listing, entry.clone());
            if is_file {
                let times = (modified(stat), stat.st_ctime, stat.st_ctime_nsec);
                entry.update(format!("{times:?}").as_bytes());
            }
            add(&mut summary.version, entry);
            summary.files += u64::from(!kind.is_dir());
            summary.has_special_files |=
                !(is_file || kind.is_dir()) || str::from_utf8(visit.file_name).is_err();
            if !is_file || stat.st_nlink == 1 || linked.insert((stat.st_dev, stat.st_ino)) {
                summary.bytes += size;
                summary.allocated += u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK_BYTES;
            }
            Ok(())
        })?;
        Ok(summary)
    }
}

fn add(checksum: &mut u128, entry: Context) {
    let start = entry.finish().as_ref().first_chunk().copied().unwrap_or_default();
    *checksum = checksum.wrapping_add(u128::from_le_bytes(start));
}
