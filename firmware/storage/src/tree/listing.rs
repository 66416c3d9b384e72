//! A list of files on disk, which later shows whether they were changed or removed.
//!
//! Each record is `SIZE,MTIME PATH` and a zero byte.

use std::{
    ffi::OsStr,
    fmt,
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use bramble_durable::PendingFile;
use rustix::fs::{Statx, StatxAttributes};

use super::{kind, locate, status, walk};

const NAMES_SHOWN: usize = 3;

/// The listed files that differ.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) count: usize,
    first: Vec<String>,
}

/// Lists the files and symbolic links at or below `paths` in `root`.
pub(crate) fn write(
    list: &Path,
    root: &Path,
    paths: &[PathBuf],
    skips: &dyn Fn(&Path) -> bool,
) -> io::Result<()> {
    let (root, mut output) = (root.canonicalize()?, BufWriter::new(PendingFile::create(list)?));
    let is_outermost =
        |path: &&PathBuf| !paths.iter().any(|other| other != *path && path.starts_with(other));
    for start in paths.iter().filter(is_outermost) {
        walk(&root, start, &mut |path, found| {
            // Network shares and the kernel's file systems have no block device.
            let is_foreign = found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
                && found.stx_dev_major == 0;
            if skips(path) || (is_foreign && path != start) {
                return Ok(false);
            }
            if kind(found).is_file() || kind(found).is_symlink() {
                let path = path.as_os_str().as_bytes();
                output.write_all(&[version(found).as_bytes(), b" ", path, b"\0"].concat())?;
            }
            Ok(true)
        })?;
    }
    output.into_inner()?.commit()
}

/// Compares a list with the files in `root`. New files do not count.
pub(crate) fn compare(list: &Path, root: &Path) -> io::Result<Changes> {
    let (root, mut changes) = (root.canonicalize()?, Changes::default());
    for record in BufReader::new(File::open(list)?).split(0) {
        let record = record?;
        let space = record.iter().position(|byte| *byte == b' ');
        let space = space.ok_or_else(|| io::Error::other("the list of files is corrupt"))?;
        let path = Path::new(OsStr::from_bytes(&record[space + 1..]));
        let found = locate(&root, path)?.map(|(parent, name)| status(&parent, name)).transpose()?;
        if found.flatten().is_none_or(|found| version(&found).as_bytes() != &record[..space]) {
            changes.count += 1;
            if changes.first.len() < NAMES_SHOWN {
                let displayed = if path.as_os_str().is_empty() { &root } else { path };
                changes.first.push(format!("{:.200}", format!("{displayed:?}")));
            }
        }
    }
    Ok(changes)
}

impl Changes {
    /// Such as "2 excluded files of db were changed or removed (...)"; `None` without changes.
    pub(crate) fn describe(&self, adjective: &str, owner: impl fmt::Display) -> Option<String> {
        let (count, names) = (self.count, self.first.join(", "));
        let (noun, verb) = if count == 1 { ("file", "was") } else { ("files", "were") };
        let more = if count > NAMES_SHOWN { ", ..." } else { "" };
        (count > 0).then(|| {
            format!(
                "{count} {adjective} {noun} of {owner} {verb} changed or removed ({names}{more})"
            )
        })
    }
}

fn version(file: &Statx) -> String {
    format!("{},{}.{:09}", file.stx_size, file.stx_mtime.tv_sec, file.stx_mtime.tv_nsec)
}
