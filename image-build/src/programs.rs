//! Debian programs with their dynamic loader and shared libraries.
//!
//! The libraries are found from the ELF headers. Those that a program loads with `dlopen` are not.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};

use crate::{deb::Tree, elf, kind::Kind};

/// Some programs and every file that they need to start.
#[derive(Debug, Default)]
pub(crate) struct Programs<'a> {
    files: BTreeMap<String, File<'a>>,
}

#[derive(Debug)]
struct File<'a> {
    content: &'a [u8],
    /// The programs that need it.
    users: BTreeSet<&'a str>,
}

impl<'a> Programs<'a> {
    /// Collects the programs at `paths` in `tree`. Fails if a library is in none of its packages.
    pub(crate) fn collect(
        tree: &'a Tree,
        kind: Kind,
        paths: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self> {
        let mut programs = Self::default();
        for path in paths {
            programs.add(tree, kind, path).with_context(|| format!("cannot include /{path}"))?;
        }
        Ok(programs)
    }

    /// Each file by its path.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &'a [u8])> {
        self.files.iter().map(|(path, file)| (path.as_str(), file.content))
    }

    /// The absolute paths, one per line, of the files that only `program` needs.
    pub(crate) fn exclusive_to(&self, program: &str) -> String {
        let files = self.files.iter().filter(|(_, file)| file.users.iter().eq([&program]));
        files.map(|(path, _)| format!("/{path}\n")).collect()
    }

    fn add(&mut self, tree: &'a Tree, kind: Kind, program: &'a str) -> Result<()> {
        let content = tree.expect(program)?;
        let mut open = vec![(program.to_owned(), content)];
        let loader = elf::interpreter(content)?.map(|path| path.trim_start_matches('/'));
        if let Some(loader) = loader {
            // Debian's /lib is a link to /usr/lib, which no package contains.
            open.push((loader.to_owned(), tree.expect(&format!("usr/{loader}"))?));
        }
        let loader_name = loader.and_then(|path| path.rsplit('/').next());
        while let Some((path, content)) = open.pop() {
            let file = self.files.entry(path.clone());
            if !file
                .or_insert_with(|| File { content, users: BTreeSet::new() })
                .users
                .insert(program)
            {
                continue;
            }
            let needed = elf::needed(content).with_context(|| format!("cannot read /{path}"))?;
            for name in needed.into_iter().filter(|name| Some(*name) != loader_name) {
                let library = format!("{}/{name}", library_directory(kind));
                let content = tree.file(&library).with_context(|| {
                    format!("/{path} needs {name}, which is in none of the listed packages")
                })?;
                open.push((library, content));
            }
        }
        Ok(())
    }
}

/// Where Debian's loader looks for libraries.
pub(crate) fn library_directory(kind: Kind) -> String {
    format!("usr/lib/{}-linux-gnu", kind.arch())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An ELF file with only the sections that are read.
    fn elf(interpreter: Option<&str>, needed: &[&str]) -> Vec<u8> {
        let (mut dynamic, mut strings) = (Vec::new(), Vec::new());
        for name in needed {
            dynamic.extend([1, strings.len() as u64].map(u64::to_le_bytes).concat());
            strings.extend(format!("{name}\0").bytes());
        }
        let names = b"\0.dynamic\0.dynstr\0.interp\0".to_vec();
        let mut sections = vec![(0_u64, names), (1, dynamic), (10, strings)];
        sections.extend(interpreter.map(|path| (18, format!("{path}\0").into_bytes())));
        let (mut bytes, mut headers) = (b"\x7fELF\x02\x01".to_vec(), Vec::new());
        bytes.resize(64, 0);
        for (name, content) in &sections {
            let fields = [*name, 0, 0, bytes.len() as u64, content.len() as u64];
            headers.extend(fields.map(u64::to_le_bytes).concat());
            bytes.extend(content);
        }
        let start = bytes.len() as u64;
        bytes[0x28..0x30].copy_from_slice(&start.to_le_bytes());
        (bytes[0x3a], bytes[0x3c]) = (40, u8::try_from(sections.len()).unwrap());
        [bytes, headers].concat()
    }

    fn tree() -> Tree {
        let (mut tree, loader) = (Tree::default(), Some("/lib/ld.so"));
        for (path, content) in [
            ("usr/bin/a", elf(loader, &["liba.so", "ld.so"])),
            ("usr/bin/b", elf(loader, &["libc.so"])),
            ("usr/bin/broken", elf(loader, &["libbroken.so"])),
            ("usr/lib/ld.so", elf(None, &[])),
            ("usr/lib/aarch64-linux-gnu/liba.so", elf(None, &["libc.so"])),
            ("usr/lib/aarch64-linux-gnu/libc.so", elf(None, &["ld.so"])),
            ("usr/lib/aarch64-linux-gnu/libbroken.so", elf(None, &["libgone.so"])),
        ] {
            tree.insert(path.to_owned(), content);
        }
        tree
    }

    #[test]
    fn indirect_libraries_are_included_and_shared_ones_belong_to_no_program() {
        let tree = tree();
        let programs = Programs::collect(&tree, Kind::Rpi, ["usr/bin/a", "usr/bin/b"]).unwrap();
        let names = programs.files().map(|(path, _)| path.rsplit('/').next().unwrap());
        assert_eq!(names.collect::<Vec<_>>(), ["ld.so", "a", "b", "liba.so", "libc.so"]);
        let own = programs.exclusive_to("usr/bin/a");
        assert_eq!(own, "/usr/bin/a\n/usr/lib/aarch64-linux-gnu/liba.so\n");
    }

    #[test]
    fn a_missing_library_is_named_with_its_user() {
        let error = Programs::collect(&tree(), Kind::Rpi, ["usr/bin/broken"]).unwrap_err();
        let error = format!("{error:#}");
        assert!(error.starts_with("cannot include /usr/bin/broken"), "{error}");
        assert!(error.contains("libbroken.so needs libgone.so"), "{error}");
    }
}
