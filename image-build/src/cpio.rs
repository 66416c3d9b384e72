//! Writes an initramfs as a `newc` cpio archive. Entries are sorted and have a fixed time, so the
//! output is reproducible.

use std::{collections::BTreeMap, io::Write};

use anyhow::{Context, Result};

const DIRECTORY: u32 = 0o04_0755;
const LINK: u32 = 0o12_0777;
const FILE: u32 = 0o10_0000;
const CHARACTER_DEVICE: u32 = 0o02_0600;

/// An archive under construction.
#[derive(Debug, Default)]
pub(crate) struct Archive {
    entries: BTreeMap<String, Entry>,
}

#[derive(Debug)]
struct Entry {
    mode: u32,
    device: (u32, u32),
    content: Vec<u8>,
}

impl Archive {
    /// Adds a file. `permissions` are those of `chmod`.
    pub(crate) fn file(&mut self, path: &str, permissions: u32, content: impl Into<Vec<u8>>) {
        self.insert(path, FILE | permissions, (0, 0), content.into());
    }

    /// Adds a symbolic link to `target`.
    pub(crate) fn link(&mut self, path: &str, target: &str) {
        self.insert(path, LINK, (0, 0), target.into());
    }

    /// Adds an empty directory.
    pub(crate) fn directory(&mut self, path: &str) {
        self.insert(path, DIRECTORY, (0, 0), Vec::new());
    }

    /// Adds a character device.
    pub(crate) fn device(&mut self, path: &str, major: u32, minor: u32) {
        self.insert(path, CHARACTER_DEVICE, (major, minor), Vec::new());
    }

    /// Adds an entry and its parent directories, which the kernel does not create.
    fn insert(&mut self, path: &str, mode: u32, device: (u32, u32), content: Vec<u8>) {
        for (end, _) in path.match_indices('/') {
            let parent = Entry { mode: DIRECTORY, device: (0, 0), content: Vec::new() };
            self.entries.entry(path[..end].to_owned()).or_insert(parent);
        }
        self.entries.insert(path.to_owned(), Entry { mode, device, content });
    }

    /// The archive's bytes.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for (inode, (path, entry)) in (1..).zip(&self.entries) {
            append(&mut bytes, inode, path, entry)?;
        }
        ::cpio::newc::trailer(&mut bytes)?;
        bytes.resize(bytes.len().next_multiple_of(512), 0);
        Ok(bytes)
    }
}

fn append(bytes: &mut Vec<u8>, inode: u32, path: &str, entry: &Entry) -> Result<()> {
    let size = u32::try_from(entry.content.len())
        .with_context(|| format!("/{path} is too large for an initramfs"))?;
    let links = if entry.mode == DIRECTORY { 2 } else { 1 };
    let (major, minor) = entry.device;
    let header = ::cpio::NewcBuilder::new(path).ino(inode).mode(entry.mode).nlink(links);
    let mut writer = header.rdev_major(major).rdev_minor(minor).write(bytes, size);
    writer.write_all(&entry.content)?;
    writer.finish()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_precede_their_content() {
        let mut archive = Archive::default();
        archive.file("sbin/tool", 0o755, *b"abc");
        archive.device("dev/console", 5, 1);
        archive.link("init", "/other");
        let bytes = archive.bytes().unwrap();
        assert_eq!(bytes.len() % 512, 0);
        let text = String::from_utf8_lossy(&bytes);
        let offset = |needle: &str| text.find(needle).unwrap();
        assert!(offset("dev\0") < offset("dev/console\0"));
        assert!(offset("sbin\0") < offset("sbin/tool\0"));
        assert!(offset("sbin/tool\0") < offset("TRAILER!!!\0"));
        // Mode, owner, link count, time, size, device, rdev and name length.
        assert!(text.contains(
            "00002180000000000000000000000001000000000000000000000000000000000000000500000001"
        ));
    }
}
