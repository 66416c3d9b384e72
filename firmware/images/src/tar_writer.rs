//! A streaming tar writer with bounded memory.
//!
//! Names are written as they are: those of a container's root begin with a slash, as Docker's do, which
//! the `tar` crate's own builder refuses.

use std::io::{self, Read, Write};

use rustix::fs::{Stat, major, minor};
use tar::{EntryType, Header};

use super::{attributes::Attribute, tar_stream::BLOCK_BYTES};

/// The size of a header's name field. Longer names need a GNU long name entry.
const NAME_BYTES: usize = 100;
/// The name of such an entry.
const LONG_NAME: &[u8] = b"././@LongLink";

/// Fills in a header, except for name and size. Times are whole seconds, as in Docker. `header`
/// must be empty and of a format that supports devices.
pub(super) fn header(mut header: Header, kind: EntryType, stat: &Stat) -> Header {
    header.set_entry_type(kind);
    header.set_mode(stat.st_mode & 0o7777);
    header.set_uid(stat.st_uid.into());
    header.set_gid(stat.st_gid.into());
    header.set_mtime(u64::try_from(stat.st_mtime).unwrap_or(0));
    header.set_size(0);
    if matches!(kind, EntryType::Char | EntryType::Block) {
        // These fail only for other header formats.
        let _ = header.set_device_major(major(stat.st_rdev));
        let _ = header.set_device_minor(minor(stat.st_rdev));
    }
    header
}

/// A streaming tar writer.
pub(super) struct TarWriter<W> {
    archive: W,
}

impl<W: Write> TarWriter<W> {
    pub(super) const fn new(archive: W) -> Self {
        Self { archive }
    }

    /// Writes an entry without data. `link` is the link target.
    pub(super) fn entry(
        &mut self,
        header: &mut Header,
        name: &[u8],
        link: &[u8],
    ) -> io::Result<()> {
        if name.len() > NAME_BYTES {
            self.extra(EntryType::GNULongName, LONG_NAME, &[name, b"\0"].concat())?;
        }
        if link.len() > NAME_BYTES {
            self.extra(EntryType::GNULongLink, LONG_NAME, &[link, b"\0"].concat())?;
        }
        let old = header.as_old_mut();
        put(&mut old.name, name);
        put(&mut old.linkname, link);
        header.set_cksum();
        self.archive.write_all(header.as_bytes())
    }

    /// Writes a file, padding it with zeros if it was truncated concurrently.
    pub(super) fn file(
        &mut self,
        header: &mut Header,
        name: &[u8],
        content: impl Read,
    ) -> io::Result<()> {
        self.entry(header, name, b"")?;
        let size = header.entry_size()?;
        let copied = io::copy(&mut content.take(size), &mut self.archive)?;
        let blocks = size.next_multiple_of(BLOCK_BYTES as u64);
        io::copy(&mut io::repeat(0).take(blocks - copied), &mut self.archive)?;
        Ok(())
    }

    /// Writes the next entry's extended attributes, and its time if a header cannot hold that.
    pub(super) fn extensions(
        &mut self,
        attributes: &[Attribute],
        modified: Option<(i64, u32)>,
    ) -> io::Result<()> {
        let time = modified.and_then(|time| match time {
            (0.., 0) => None,
            (seconds @ ..0, nanoseconds @ 1..) => {
                Some(format!(" mtime=-{}.{:09}\n", -(seconds + 1), 1_000_000_000 - nanoseconds))
            }
            (seconds, nanoseconds) => Some(format!(" mtime={seconds}.{nanoseconds:09}\n")),
        });
        let record =
            |(name, value): &Attribute| [b" SCHILY.xattr.", &name[..], b"=", value, b"\n"].concat();
        let mut records = Vec::new();
        for rest in attributes.iter().map(record).chain(time.map(String::into_bytes)) {
            // The record's length counts its own digits.
            let mut length = rest.len() + 1;
            while length != rest.len() + length.to_string().len() {
                length = rest.len() + length.to_string().len();
            }
            records.extend([length.to_string().as_bytes(), &rest].concat());
        }
        match records.is_empty() {
            true => Ok(()),
            false => self.extra(EntryType::XHeader, b"PaxHeaders/attributes", &records),
        }
    }

    /// Writes the end-of-archive marker.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.archive.write_all(&[0; 2 * BLOCK_BYTES])?;
        self.archive.flush()
    }

    fn extra(&mut self, kind: EntryType, name: &[u8], content: &[u8]) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        self.file(&mut header, name, content)
    }
}

/// Copies text into a field, truncating it to fit.
fn put(field: &mut [u8; NAME_BYTES], text: &[u8]) {
    field.fill(0);
    let length = text.len().min(NAME_BYTES);
    field[..length].copy_from_slice(&text[..length]);
}

#[cfg(test)]
mod tests {
    use super::{EntryType, Header, TarWriter};
    use crate::{Limits, tar_stream::TarReader};

    fn header(kind: EntryType, size: u64) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header
    }

    #[test]
    fn entries_of_any_name_length_round_trip() {
        for length in [1, 99, 100, 101, 3_000] {
            let (name, link) = (vec![b'n'; length], vec![b'l'; length]);
            let mut archive = Vec::new();
            let mut writer = TarWriter::new(&mut archive);
            let attributes = [b"user.x", b"user.y"].map(|name| (name.to_vec(), vec![b'v'; length]));
            writer.extensions(&attributes, Some((-1, 250))).unwrap();
            writer.file(&mut header(EntryType::Regular, 600), &name, &b"short"[..]).unwrap();
            writer.entry(&mut header(EntryType::Symlink, 0), b"/link", &link).unwrap();
            writer.finish().unwrap();
            assert_eq!(archive.len() % 512, 0);
            let limits = Limits::default();
            let mut reader = TarReader::new(&archive[..], 100, &limits);
            let file = reader.next_entry().unwrap().unwrap();
            assert_eq!((file.path, file.size), (name, 600));
            assert_eq!(file.attributes, attributes);
            assert_eq!((file.seconds, file.nanoseconds), (-1, 250));
            let found = reader.next_entry().unwrap().unwrap();
            assert_eq!((found.path, found.link), (b"/link".to_vec(), link));
            assert_eq!(reader.next_entry().unwrap(), None);
        }
    }
}
