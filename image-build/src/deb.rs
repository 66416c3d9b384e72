//! Reads Debian packages: `ar` archives whose member `data.tar.*` holds the files.

use std::{collections::BTreeMap, fs, io::Read, path::Path};

use anyhow::{Context, Result, bail};

/// The maximum number of links to follow.
const LINKS_MAX: usize = 8;

/// The files of some packages, by their path from the root without a leading slash.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    entries: BTreeMap<String, Entry>,
}

#[derive(Debug)]
enum Entry {
    File(Vec<u8>),
    Link(String),
}

impl Tree {
    /// Adds the files of the package at `path`.
    pub(crate) fn unpack(&mut self, path: &Path) -> Result<()> {
        let file =
            fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        self.add_package(file).with_context(|| format!("cannot unpack {}", path.display()))
    }

    fn add_package(&mut self, package: impl Read) -> Result<()> {
        let mut archive = ar::Archive::new(package);
        while let Some(member) = archive.next_entry() {
            let member = member.context("not a Debian package")?;
            let name = String::from_utf8_lossy(member.header().identifier()).into_owned();
            return match name.strip_prefix("data.tar") {
                None => continue,
                Some(".xz") => self.add_tar(liblzma::read::XzDecoder::new(member)),
                Some(".zst") => self.add_tar(zstd::Decoder::new(member)?),
                Some(".gz") => self.add_tar(flate2::read::GzDecoder::new(member)),
                Some("") => self.add_tar(member),
                Some(_) => bail!("{name} uses an unsupported compression format"),
            };
        }
        bail!("data.tar is missing")
    }

    fn add_tar(&mut self, data: impl Read) -> Result<()> {
        let mut archive = tar::Archive::new(data);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let path = normalize(&entry.path()?.to_string_lossy());
            let target = entry.link_name()?.map(|target| target.to_string_lossy().into_owned());
            let kind = entry.header().entry_type();
            let content = match target {
                Some(target) if kind.is_symlink() => Entry::Link(resolve_link(&path, &target)),
                Some(target) if kind.is_hard_link() => Entry::Link(normalize(&target)),
                _ if kind.is_file() => {
                    let mut bytes = Vec::new();
                    entry.read_to_end(&mut bytes)?;
                    Entry::File(bytes)
                }
                _ => continue,
            };
            self.entries.insert(path, content);
        }
        Ok(())
    }

    /// Adds a file that no package has.
    pub(crate) fn insert(&mut self, path: String, content: Vec<u8>) {
        self.entries.insert(path, Entry::File(content));
    }

    /// The content of the file at `path`, following links.
    pub(crate) fn file(&self, path: &str) -> Option<&[u8]> {
        let mut path = path.to_owned();
        for _ in 0..LINKS_MAX {
            if let Some(Entry::File(bytes)) = self.entries.get(&path) {
                return Some(bytes);
            }
            path = self.follow(&path)?;
        }
        None
    }

    /// Resolves the first link in `path`, which may be a directory component.
    fn follow(&self, path: &str) -> Option<String> {
        let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        ends.into_iter().find_map(|end| match self.entries.get(&path[..end])? {
            Entry::Link(target) => Some(format!("{target}{}", &path[end..])),
            Entry::File(_) => None,
        })
    }

    /// Like [`Tree::file`], but fails with the missing path.
    pub(crate) fn expect(&self, path: &str) -> Result<&[u8]> {
        self.file(path).with_context(|| format!("no locked package has /{path}"))
    }

    /// Paths of all files below `directory`, which ends with a slash.
    pub(crate) fn paths_under<'a>(&'a self, directory: &'a str) -> impl Iterator<Item = &'a str> {
        let paths = self.entries.range(directory.to_owned()..).map(|(path, _)| path.as_str());
        paths.take_while(move |path| path.starts_with(directory))
    }
}

/// Strips the leading `./` or `/` from an archive path.
fn normalize(path: &str) -> String {
    path.trim_start_matches("./").trim_start_matches('/').trim_end_matches('/').to_owned()
}

/// Resolves the `target` of a link at `path`.
fn resolve_link(path: &str, target: &str) -> String {
    if target.starts_with('/') {
        return normalize(target);
    }
    let mut parts: Vec<&str> = path.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, content: &[u8]) -> Vec<u8> {
        let mut bytes =
            format!("{name:<16}{:<12}{:<6}{:<6}{:<8}{:<10}`\n", 0, 0, 0, "100644", content.len())
                .into_bytes();
        bytes.extend(content);
        bytes.resize(bytes.len().next_multiple_of(2), b'\n');
        bytes
    }

    #[test]
    fn a_package_is_read_through_its_links() {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(5);
        header.set_mode(0o644);
        tar.append_data(&mut header, "./usr/lib/cypress/radio.bin", &b"hello"[..]).unwrap();
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        tar.append_link(&mut link, "./usr/lib/brcm/radio.bin", "../cypress/radio.bin").unwrap();
        let mut directory = tar::Header::new_gnu();
        directory.set_entry_type(tar::EntryType::Symlink);
        directory.set_size(0);
        tar.append_link(&mut directory, "./usr/lib/radios", "brcm").unwrap();
        let tar = zstd::encode_all(&tar.into_inner().unwrap()[..], 1).unwrap();
        let mut deb = b"!<arch>\n".to_vec();
        deb.extend(member("debian-binary", b"2.0\n"));
        deb.extend(member("control.tar.xz", b"odd"));
        deb.extend(member("data.tar.zst", &tar));
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), deb).unwrap();

        let mut tree = Tree::default();
        tree.unpack(file.path()).unwrap();
        assert_eq!(tree.file("usr/lib/brcm/radio.bin").unwrap(), b"hello");
        assert_eq!(
            tree.paths_under("usr/lib/brcm/").collect::<Vec<_>>(),
            ["usr/lib/brcm/radio.bin"]
        );
        assert_eq!(tree.file("usr/lib/radios/radio.bin").unwrap(), b"hello");
        let error = tree.expect("usr/lib/none").unwrap_err();
        assert_eq!(error.to_string(), "no locked package has /usr/lib/none");
    }

    #[test]
    fn an_invalid_package_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "<html>").unwrap();
        assert!(Tree::default().unpack(file.path()).is_err());
    }
}
