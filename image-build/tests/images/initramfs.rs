//! Reads an initramfs as the kernel and the firmware do.

use std::collections::{BTreeMap, BTreeSet};

/// The files of an initramfs, by path.
pub(crate) struct Initramfs(BTreeMap<String, Vec<u8>>);

/// A module as `modules.dep` lists it.
pub(crate) struct Module {
    pub(crate) path: String,
    pub(crate) dependencies: Vec<String>,
}

impl Initramfs {
    /// Reads an archive of the kind `newc`, plain or compressed with zstd.
    pub(crate) fn read(archive: &[u8]) -> Self {
        if !archive.starts_with(b"070701") {
            return Self::read(&zstd::decode_all(archive).unwrap());
        }
        let mut files = BTreeMap::new();
        let mut offset = 0;
        loop {
            let header = &archive[offset..offset + 110];
            assert_eq!(header[..6], *b"070701");
            let field = |number: usize| {
                let digits = str::from_utf8(&header[6 + number * 8..][..8]).unwrap();
                usize::from_str_radix(digits, 16).unwrap()
            };
            let (size, name_size) = (field(6), field(11));
            let name =
                String::from_utf8(archive[offset + 110..][..name_size - 1].to_vec()).unwrap();
            let content = (offset + 110 + name_size).next_multiple_of(4);
            if name == "TRAILER!!!" {
                return Self(files);
            }
            let directory = name.rsplit_once('/').map(|(directory, _)| directory.to_owned());
            assert!(directory.is_none_or(|directory| files.contains_key(&directory)), "{name}");
            files.insert(name, archive[content..content + size].to_vec());
            offset = (content + size).next_multiple_of(4);
        }
    }

    /// The content of a file that must be there.
    pub(crate) fn file(&self, path: &str) -> &[u8] {
        self.0.get(path).unwrap_or_else(|| panic!("no /{path}"))
    }

    /// The modules in `modules.dep`, by name. Checks that each file exists.
    pub(crate) fn modules(&self) -> BTreeMap<String, Module> {
        let directory = self.directory();
        let index = self.text("modules.dep");
        let modules = index.lines().map(|line| {
            let (path, dependencies) = line.split_once(':').unwrap();
            self.file(&format!("{directory}/{path}"));
            let dependencies = dependencies.split_whitespace().map(str::to_owned).collect();
            (name(path), Module { path: path.to_owned(), dependencies })
        });
        modules.collect()
    }

    /// The decompressed content of a module.
    pub(crate) fn module(&self, name: &str) -> Vec<u8> {
        let path = format!("{}/{}", self.directory(), self.modules()[name].path);
        liblzma::decode_all(self.file(&path)).unwrap()
    }

    /// The names of the built-in modules.
    pub(crate) fn builtin(&self) -> BTreeSet<String> {
        self.text("modules.builtin").lines().map(name).collect()
    }

    fn text(&self, index: &str) -> String {
        String::from_utf8(self.file(&format!("{}/{index}", self.directory())).to_vec()).unwrap()
    }

    /// The only directory in `lib/modules`.
    fn directory(&self) -> String {
        let is_release = |path: &&String| {
            path.strip_prefix("lib/modules/").is_some_and(|release| !release.contains('/'))
        };
        self.0.keys().find(is_release).unwrap().clone()
    }
}

/// A module's name, from its path.
fn name(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap();
    file.split(".ko").next().unwrap().replace('-', "_")
}
