//! Gives one file the data and the attributes of another, writing only what differs.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    ops::Range,
    os::unix::fs::{FileExt, PermissionsExt, chown},
    path::Path,
};

use bramble_durable::paced::PacedWriter;
use rustix::{
    fs::{
        AtFlags, CWD, FallocateFlags, Mode, OFlags, SeekFrom, StatxTimestamp, Timespec, Timestamps,
        XattrFlags, fallocate, getxattr, listxattr, listxattr_query, removexattr, seek, setxattr,
        utimensat,
    },
    io::Errno,
};

use super::{kind, path_of, read, status_of};

const CHUNK_BYTES: usize = 128 << 10;
const COMPARED_BYTES: usize = 64 << 10;
const BLOCK_BYTES: usize = 4_096;
/// The kernel's limit for an attribute's value, and for the list of names.
const ATTRIBUTE_BYTES: usize = 64 << 10;

/// Called with the bytes that are about to be written. It may wait, or end the work with an error.
pub(crate) type Pace<'a> = dyn FnMut(u64) -> io::Result<()> + 'a;

pub(super) struct Buffers(Vec<u8>, Vec<u8>);

impl Buffers {
    pub(super) fn new() -> Self {
        Self(vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES])
    }

    pub(super) fn copy(&mut self, from: &File, to: &File, pace: &mut Pace<'_>) -> io::Result<()> {
        let (from, to) = (read(from)?, open_copy(to)?);
        let (length, mut offset) = (from.metadata()?.len(), 0);
        let next = |file: &File, position| match seek(file, position) {
            Err(Errno::NXIO) => Ok(length),
            found => found.map(|found| found.min(length)),
        };
        let mut writer = PacedWriter::new(&to);
        while offset < length {
            let start = next(&from, SeekFrom::Data(offset))?;
            if start > offset && next(&to, SeekFrom::Data(offset))? < start {
                let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                fallocate(&to, flags, offset, start - offset).or_else(|_| to.set_len(offset))?;
            }
            offset = next(&from, SeekFrom::Hole(start))?;
            self.copy_range(&from, &to, &mut writer, start..offset, pace)?;
        }
        writer.flush()?;
        if to.metadata()?.len() == length { Ok(()) } else { to.set_len(length) }
    }

    fn copy_range(
        &mut self,
        from: &File,
        to: &File,
        writer: &mut PacedWriter<'_>,
        Range { mut start, end }: Range<u64>,
        pace: &mut Pace<'_>,
    ) -> io::Result<()> {
        while start < end {
            pace(0)?;
            let desired = usize::try_from(end - start).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let count @ 1.. = from.read_at(&mut self.0[..desired], start)? else { break };
            let (new, old) = (&self.0[..count], &mut self.1[..count]);
            let is_present = to.read_at(old, start)? == count;
            let step = if is_present { BLOCK_BYTES } else { count };
            for (new, old) in new.chunks(step).zip(old.chunks(step)) {
                if !is_present || new != old {
                    pace(new.len() as u64)?;
                    writer.write_all_at(new, start)?;
                }
                start += new.len() as u64;
            }
        }
        Ok(())
    }
}

/// Compares two regular files that have just been opened for reading.
pub(crate) fn has_same_content(new: &File, old: &File) -> io::Result<bool> {
    if new.metadata()?.len() != old.metadata()?.len() {
        return Ok(false);
    }
    let mut new = BufReader::with_capacity(COMPARED_BYTES, new);
    let mut found = Vec::with_capacity(COMPARED_BYTES);
    loop {
        let expected = new.fill_buf()?;
        found.clear();
        old.take(expected.len() as u64).read_to_end(&mut found)?;
        if expected.is_empty() || found != expected {
            return Ok(expected.is_empty());
        }
        new.consume(found.len());
    }
}

/// Copies the owner, extended attributes, mode and times.
pub(crate) fn copy_attributes(from: &File, to: &File) -> io::Result<()> {
    let (status, from, to) = (status_of(from)?, path_of(from), path_of(to));
    // Change the owner first, because that clears capabilities and the set-user-ID bit.
    chown(&to, Some(status.stx_uid), Some(status.stx_gid))?;
    let desired = attribute_names(&from)?;
    for name in attribute_names(&to)?.iter().filter(|name| !desired.contains(name)) {
        match removexattr(&to, &name[..]) {
            // A security module's label cannot be removed.
            Err(Errno::ACCESS) => {}
            removed => removed?,
        }
    }
    for name in &desired {
        let mut value = vec![0; ATTRIBUTE_BYTES];
        match getxattr(&from, &name[..], &mut value[..]) {
            Err(Errno::NODATA) => {}
            length => setxattr(&to, &name[..], &value[..length?], XattrFlags::empty())?,
        }
    }
    if !kind(&status).is_symlink() {
        fs::set_permissions(&to, fs::Permissions::from_mode(status.stx_mode.into()))?;
    }
    let time = |at: StatxTimestamp| Timespec {
        tv_sec: at.tv_sec,
        tv_nsec: at.tv_nsec.cast_signed().into(),
    };
    let (last_access, last_modification) = (time(status.stx_atime), time(status.stx_mtime));
    Ok(utimensat(CWD, &to, &Timestamps { last_access, last_modification }, AtFlags::empty())?)
}

/// Whether [`copy_attributes`] would change at most the access time.
pub(super) fn has_same_attributes(from: &File, to: &File) -> io::Result<bool> {
    let source = status_of(from)?;
    let copy = status_of(to)?;
    Ok(source.stx_uid == copy.stx_uid
        && source.stx_gid == copy.stx_gid
        && source.stx_mode == copy.stx_mode
        && source.stx_mtime.tv_sec == copy.stx_mtime.tv_sec
        && source.stx_mtime.tv_nsec == copy.stx_mtime.tv_nsec
        && extended_attributes(&path_of(from))? == extended_attributes(&path_of(to))?)
}

/// Keeps the access time if possible, so that a comparison does not write the inode.
fn open_copy(entry: &File) -> io::Result<File> {
    let open = |flags: OFlags| {
        rustix::fs::open(path_of(entry), flags | OFlags::RDWR | OFlags::CLOEXEC, Mode::empty())
    };
    Ok(open(OFlags::NOATIME).or_else(|_| open(OFlags::empty()))?.into())
}

fn extended_attributes(path: &Path) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut attributes = BTreeMap::new();
    for name in attribute_names(path)? {
        let mut value = vec![0_u8; ATTRIBUTE_BYTES];
        let length = match getxattr(path, &name[..], &mut value[..]) {
            Err(Errno::NODATA) => continue,
            length => length?,
        };
        attributes.insert(name, value[..length].to_vec());
    }
    Ok(attributes)
}

fn attribute_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    if matches!(listxattr_query(path), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Vec::new());
    }
    let mut list = vec![0_u8; ATTRIBUTE_BYTES];
    let length = listxattr(path, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Ok(names.map(<[u8]>::to_vec).collect())
}
