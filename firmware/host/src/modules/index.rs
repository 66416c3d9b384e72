//! Parses `depmod`'s index of modules, dependencies and aliases.

use std::collections::{BTreeMap, BTreeSet};

use super::alias::{Aliases, canonical};

/// The maximum number of modules loaded for one request. Real dependency chains have about ten.
const ORDER_MAX: usize = 256;

/// The index of one kernel release's modules. Names are canonical, see [`canonical`].
#[derive(Debug, Default)]
pub(super) struct Index {
    modules: BTreeMap<String, Module>,
    aliases: Aliases,
    builtin: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Module {
    path: String,
    /// In the order of `modules.dep`: the deepest dependency comes last.
    dependencies: Vec<String>,
    before: Vec<String>,
    after: Vec<String>,
}

/// A module to load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) name: String,
    /// Its file, relative to the release's directory.
    pub(super) path: String,
    /// Whether it is an optional dependency.
    pub(super) is_soft: bool,
}

impl Index {
    /// Reads `modules.dep`, `modules.alias`, `modules.softdep` and `modules.builtin`.
    pub(super) fn parse(dependencies: &str, aliases: &str, soft: &str, builtin: &str) -> Self {
        let mut modules = BTreeMap::new();
        for line in dependencies.lines() {
            let Some((path, required)) = line.split_once(':') else { continue };
            let required = required.split_ascii_whitespace().map(name_of).collect();
            let module =
                Module { path: path.to_owned(), dependencies: required, ..Module::default() };
            modules.insert(name_of(path), module);
        }
        for line in soft.lines() {
            add_soft(&mut modules, line);
        }
        let builtin = builtin.lines().map(name_of).collect();
        Self { modules, aliases: Aliases::parse(aliases), builtin }
    }

    /// The module with this name, or else those with a matching alias.
    pub(super) fn named(&self, name: &str) -> Vec<String> {
        let canonical = canonical(name);
        if self.modules.contains_key(&canonical) {
            return vec![canonical];
        }
        self.matching(name)
    }

    /// The modules with an alias that matches.
    pub(super) fn matching(&self, modalias: &str) -> Vec<String> {
        let mut names = self.aliases.matching(modalias);
        names.retain(|name| self.modules.contains_key(name));
        names
    }

    /// Whether a module is built into the kernel.
    pub(super) fn is_builtin(&self, name: &str) -> bool {
        self.builtin.contains(&canonical(name))
    }

    /// The load order of a module and its dependencies.
    pub(super) fn order(&self, name: &str) -> Vec<Step> {
        let mut order = Order { index: self, steps: Vec::new(), seen: BTreeSet::new() };
        order.add(name, false);
        order.steps
    }
}

struct Order<'a> {
    index: &'a Index,
    steps: Vec<Step>,
    seen: BTreeSet<String>,
}

impl Order<'_> {
    fn add(&mut self, name: &str, is_soft: bool) {
        // Built-in modules are not in the index and need no loading.
        let Some(module) = self.index.modules.get(name) else { return };
        if self.seen.len() >= ORDER_MAX || !self.seen.insert(name.to_owned()) {
            return;
        }
        for request in module.before.iter().flat_map(|request| self.index.named(request)) {
            self.add(&request, true);
        }
        for dependency in module.dependencies.iter().rev() {
            self.add(dependency, is_soft);
        }
        let path = module.path.clone();
        self.steps.push(Step { name: name.to_owned(), path, is_soft });
        for request in module.after.iter().flat_map(|request| self.index.named(request)) {
            self.add(&request, true);
        }
    }
}

/// `softdep NAME pre: A B post: C`
fn add_soft(modules: &mut BTreeMap<String, Module>, line: &str) {
    let mut fields = line.split_ascii_whitespace();
    if fields.next() != Some("softdep") {
        return;
    }
    let Some(module) = fields.next().and_then(|name| modules.get_mut(&canonical(name))) else {
        return;
    };
    let mut is_before = true;
    for field in fields {
        match field {
            "pre:" => is_before = true,
            "post:" => is_before = false,
            request if is_before => module.before.push(request.to_owned()),
            request => module.after.push(request.to_owned()),
        }
    }
}

/// The name of the module in a file: `kernel/fs/nls/nls_cp437.ko.xz` is `nls_cp437`.
fn name_of(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or(path);
    canonical(file.split(".ko").next().unwrap_or(file))
}
