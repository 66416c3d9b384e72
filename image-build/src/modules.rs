//! Selects kernel modules and generates their indexes.
//!
//! Each module's `.modinfo` section has its `depends=`, `softdep=` and `alias=` fields. The indexes
//! are those that `depmod` would write for the selected modules.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    io::Read,
};

use anyhow::{Context, Result, bail};

use crate::deb::Tree;

mod modinfo;

/// The modules of one kernel.
#[derive(Debug)]
pub(crate) struct Modules<'a> {
    tree: &'a Tree,
    /// The kernel release, as `uname -r` prints it.
    pub(crate) release: String,
    /// Paths relative to the release's directory, by name.
    paths: BTreeMap<String, String>,
    builtin: BTreeSet<String>,
}

/// The selected modules and their dependencies.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    modules: BTreeMap<String, Module>,
}

#[derive(Debug)]
struct Module {
    path: String,
    dependencies: Vec<String>,
    softdeps: Vec<String>,
    aliases: Vec<String>,
}

impl<'a> Modules<'a> {
    /// Indexes the modules of the only kernel in `tree`.
    pub(crate) fn new(tree: &'a Tree) -> Result<Self> {
        let release = tree
            .paths_under("usr/lib/modules/")
            .find_map(|path| path.strip_prefix("usr/lib/modules/")?.split('/').next())
            .context("the locked packages have no kernel")?
            .to_owned();
        let directory = format!("usr/lib/modules/{release}/");
        let paths = tree
            .paths_under(&directory)
            .filter_map(|path| {
                let path = path.strip_prefix(&directory)?;
                let name = path.rsplit('/').next()?.strip_suffix(".ko.xz")?;
                Some((canonical_name(name), path.to_owned()))
            })
            .collect();
        let builtin = String::from_utf8_lossy(tree.expect(&format!("{directory}modules.builtin"))?)
            .lines()
            .filter_map(|path| Some(canonical_name(path.rsplit('/').next()?.strip_suffix(".ko")?)))
            .collect();
        Ok(Self { tree, release, paths, builtin })
    }

    /// A file of the kernel package, such as `vmlinuz`.
    pub(crate) fn kernel_file(&self, path: &str) -> Result<&'a [u8]> {
        self.tree.expect(&format!("usr/lib/modules/{}/{path}", self.release))
    }

    /// Whether the kernel has a module, as a file or built in.
    pub(crate) fn has(&self, name: &str) -> bool {
        let name = canonical_name(name);
        self.paths.contains_key(&name) || self.builtin.contains(&name)
    }

    /// A board's device tree, by its name without `.dtb`.
    pub(crate) fn device_tree(&self, name: &str) -> Result<&'a [u8]> {
        self.kernel_file(&format!("dtb/broadcom/{name}.dtb"))
    }

    /// The `compatible` strings in the aliases of `selection` and of the built-in drivers.
    pub(crate) fn compatible(&self, selection: &Selection) -> Result<BTreeSet<String>> {
        let modinfo = String::from_utf8_lossy(self.kernel_file("modules.builtin.modinfo")?);
        let builtin = modinfo.split('\0').filter_map(|field| Some(field.split_once(".alias=")?.1));
        let modules = selection.modules.values().flat_map(|module| &module.aliases);
        let aliases = builtin.chain(modules.map(String::as_str));
        let names = aliases.filter_map(|alias| alias.strip_prefix("of:N*T*C"));
        Ok(names.map(|name| name.trim_end_matches("C*").to_owned()).collect())
    }

    /// Selects `names` and their dependencies. Fails if a name is neither a module nor built in.
    pub(crate) fn select<'n>(&self, names: impl Iterator<Item = &'n str>) -> Result<Selection> {
        let mut selection = Selection::default();
        let mut pending: Vec<String> = Vec::new();
        for name in names {
            let name = canonical_name(name);
            if self.paths.contains_key(&name) {
                pending.push(name);
            } else if !self.builtin.contains(&name) {
                bail!("kernel {} has no module {name}", self.release);
            }
        }
        while let Some(name) = pending.pop() {
            if selection.modules.contains_key(&name) {
                continue;
            }
            let Some(module) = self.read(&name)? else { continue };
            pending.extend(module.dependencies.iter().cloned());
            pending.extend(module.softdep_names().map(canonical_name));
            selection.modules.insert(name, module);
        }
        Ok(selection)
    }

    /// Reads a module's `.modinfo`; `None` if there is no such module.
    fn read(&self, name: &str) -> Result<Option<Module>> {
        let Some(path) = self.paths.get(name) else { return Ok(None) };
        let mut elf = Vec::new();
        liblzma::read::XzDecoder::new(self.kernel_file(path)?)
            .read_to_end(&mut elf)
            .with_context(|| format!("cannot decompress {path}"))?;
        let mut module = Module {
            path: path.clone(),
            dependencies: Vec::new(),
            softdeps: Vec::new(),
            aliases: Vec::new(),
        };
        for (key, value) in modinfo::fields(&elf).with_context(|| format!("cannot read {path}"))? {
            match key.as_str() {
                "depends" => {
                    let names = value.split(',').filter(|name| !name.is_empty());
                    module.dependencies.extend(
                        names.map(canonical_name).filter(|name| !self.builtin.contains(name)),
                    );
                }
                "softdep" => module.softdeps.push(value),
                "alias" => module.aliases.push(value),
                _ => {}
            }
        }
        for dependency in &module.dependencies {
            if !self.paths.contains_key(dependency) {
                bail!(
                    "{path} depends on {dependency}, which is missing from kernel {}",
                    self.release
                );
            }
        }
        Ok(Some(module))
    }
}

impl Module {
    /// The names of the soft dependencies, without the `pre:` and `post:` markers.
    fn softdep_names(&self) -> impl Iterator<Item = &str> {
        self.softdeps.iter().flat_map(|line| line.split_whitespace()).filter(|s| !s.ends_with(':'))
    }
}

impl Selection {
    /// The modules' paths, relative to the release's directory.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.modules.values().map(|module| module.path.as_str())
    }

    /// `modules.dep`: each module's dependencies, in reverse load order.
    pub(crate) fn dependencies(&self) -> String {
        let mut text = String::new();
        for (name, module) in &self.modules {
            let mut order = Vec::new();
            self.visit(name, &mut order);
            order.pop();
            order.reverse();
            let _ = write!(text, "{}:", module.path);
            for path in order {
                let _ = write!(text, " {path}");
            }
            text.push('\n');
        }
        text
    }

    /// Appends the dependencies of `name` to `order`, and then the module itself.
    fn visit<'a>(&'a self, name: &str, order: &mut Vec<&'a str>) {
        let Some(module) = self.modules.get(name) else { return };
        if order.contains(&module.path.as_str()) {
            return;
        }
        for dependency in &module.dependencies {
            self.visit(dependency, order);
        }
        order.push(&module.path);
    }

    /// `modules.alias`: maps modalias patterns to modules.
    pub(crate) fn aliases(&self) -> String {
        self.lines("alias", |module| &module.aliases, |name, alias| format!("{alias} {name}"))
    }

    /// `modules.softdep`: optional dependencies.
    pub(crate) fn softdeps(&self) -> String {
        self.lines("softdep", |module| &module.softdeps, |name, soft| format!("{name} {soft}"))
    }

    fn lines(
        &self,
        keyword: &str,
        values_of: impl Fn(&Module) -> &Vec<String>,
        format_value: impl Fn(&str, &str) -> String,
    ) -> String {
        let mut text = String::new();
        for (name, module) in &self.modules {
            for value in values_of(module) {
                let _ = writeln!(text, "{keyword} {}", format_value(name, value));
            }
        }
        text
    }
}

/// The kernel's spelling of a module name, with `_` for `-`.
fn canonical_name(name: &str) -> String {
    name.replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection() -> Selection {
        let module = |path: &str, dependencies: &[&str], softdeps: &[&str]| Module {
            path: path.to_owned(),
            dependencies: dependencies.iter().map(|dependency| (*dependency).to_owned()).collect(),
            softdeps: softdeps.iter().map(|soft| (*soft).to_owned()).collect(),
            aliases: vec![format!("of:N*T*C{path}")],
        };
        let modules = [
            ("a", module("kernel/a.ko.xz", &["b", "c"], &["pre: d post: e"])),
            ("b", module("kernel/b.ko.xz", &["c"], &[])),
            ("c", module("kernel/c.ko.xz", &[], &[])),
        ];
        Selection { modules: modules.map(|(name, module)| (name.to_owned(), module)).into() }
    }

    #[test]
    fn dependencies_are_listed_in_reverse_load_order() {
        assert_eq!(
            selection().dependencies(),
            "kernel/a.ko.xz: kernel/b.ko.xz kernel/c.ko.xz\n\
             kernel/b.ko.xz: kernel/c.ko.xz\n\
             kernel/c.ko.xz:\n"
        );
    }

    #[test]
    fn indexes_are_as_depmod_writes_them() {
        assert!(selection().aliases().starts_with("alias of:N*T*Ckernel/a.ko.xz a\n"));
        assert_eq!(selection().softdeps(), "softdep a pre: d post: e\n");
        let names = selection();
        assert_eq!(names.modules["a"].softdep_names().collect::<Vec<_>>(), ["d", "e"]);
    }
}
