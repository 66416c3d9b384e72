//! Collects the files and variables that a stack came from, so that the cluster can store them.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::stack::{FileAttributes, SourceEntry, StackSources};

use super::content::{FileData, FileTree};
use crate::{
    ComposeError, Environment, Files, Request,
    files::text,
    load,
    stack::{Access, Stack, stack},
    volume::clean_local,
};

/// The size up to which mounted files and build contexts are stored with a stack.
const SOURCE_BYTES: u64 = 1 << 20;
/// The overhead counted for each file or directory, in addition to its content.
const ENTRY_BYTES: u64 = 512;

/// Remembers the files that are read through it.
struct Recorder<'a, F> {
    files: &'a F,
    read: RefCell<BTreeMap<PathBuf, Vec<u8>>>,
}

impl<F: Files> Files for Recorder<'_, F> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if let Some(content) = self.read.borrow().get(path) {
            return Ok(content.clone());
        }
        let content = self.files.read(path)?;
        self.read.borrow_mut().insert(path.to_owned(), content.clone());
        Ok(content)
    }
}

/// The result of [`small_tree`].
struct SmallTree {
    contents: BTreeMap<PathBuf, Vec<u8>>,
    entries: Vec<(PathBuf, SourceEntry)>,
    left: u64,
}

/// Loads a stack together with its sources.
pub fn load_stack(
    request: &Request,
    files: &(impl Files + FileTree),
) -> Result<Stack, ComposeError> {
    let recorder = Recorder { files, read: RefCell::default() };
    let model = load(request, &recorder)?;
    let paths: Vec<PathBuf> = recorder.read.borrow().keys().cloned().collect();
    let texts: Vec<String> = paths.iter().filter_map(|path| text(&recorder, path).ok()).collect();
    let mut stack = stack(&model, &request.directory, &request.environment, &recorder)?;
    stack.warnings.splice(..0, model.warnings);

    let name = |path: &PathBuf| relative(&request.directory, path);
    let main = request.files.first().map(|file| request.directory.join(file)).unwrap_or_default();
    let mut sources = StackSources {
        compose: text(&recorder, &main).unwrap_or_default(),
        environment: used_variables(&texts.join("\n"), &request.environment),
        profiles: request.profiles.clone(),
        compose_files: request.files.iter().map(name).collect(),
        env_files: request.env_files.iter().map(name).collect(),
        ..StackSources::default()
    };
    let (mut read, mut left) = (recorder.read.into_inner(), SOURCE_BYTES);
    let contexts =
        stack.builds.iter().map(|it| &it.context).filter(|it| Path::new(it).is_absolute());
    let roots: BTreeSet<PathBuf> =
        stack.relative_paths.keys().chain(contexts).map(PathBuf::from).collect();
    for root in roots {
        // It was stored with a directory that contains it.
        if stack.tree.entries.contains_key(&name(&root)) {
            continue;
        }
        match small_tree(files, &root, left) {
            Some(tree) => {
                read.extend(tree.contents);
                let entries = tree.entries.into_iter();
                stack.tree.entries.extend(entries.map(|(path, entry)| (name(&path), entry)));
                left = tree.left;
            }
            None => sources.omitted.push(name(&root)),
        }
    }
    for (path, content) in read.into_iter().filter(|(path, _)| name(path) != name(&main)) {
        if let Ok(Some(entry)) = files.entry(&path) {
            let attributes = FileAttributes {
                mode: format!("{:o}", entry.access.mode),
                modified: entry.modified,
            };
            sources.attributes.insert(name(&path), attributes);
        }
        sources.files.insert(name(&path), BASE64_STANDARD.encode(content));
    }
    stack.sources = sources;
    stack.tree.directory = clean_local(&request.directory);
    Ok(stack)
}

/// The files at or below a path, and the rest of the budget. `None` if they exceed it, cannot be
/// read, or include a symbolic link.
fn small_tree(files: &(impl Files + FileTree), root: &Path, mut left: u64) -> Option<SmallTree> {
    let (mut contents, mut entries) = (BTreeMap::new(), Vec::new());
    let mut pending = Vec::from_iter(files.entry(root).ok()?.map(|it| (root.to_owned(), it)));
    while let Some((path, entry)) = pending.pop() {
        left = left.checked_sub(entry.size() + ENTRY_BYTES)?;
        let (Access { mode, user, group }, is_directory) = (entry.access, !entry.is_file());
        let modified = if is_directory { 0 } else { entry.modified };
        let stored = SourceEntry { mode, user, group, modified, is_directory, config: None };
        entries.push((path.clone(), stored));
        match entry.data {
            FileData::Link(_) => return None,
            FileData::Directory => {
                let children =
                    files.children(&path, usize::try_from(left / ENTRY_BYTES + 1).ok()?).ok()?;
                pending.extend(children.into_iter().map(|(name, child)| (path.join(name), child)));
            }
            _ => drop(contents.insert(path.clone(), files.read(&path).ok()?)),
        }
    }
    Some(SmallTree { contents, entries, left })
}

/// The variables that a text interpolates or names without a value. The rest of the user's shell
/// must not reach the cluster.
fn used_variables(text: &str, environment: &Environment) -> Environment {
    let is_letter = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let mut used = BTreeSet::from(["COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME"]);
    used.extend(text.contains("~/").then_some("HOME"));
    for line in
        text.lines().filter(|line| !line.trim_start().starts_with('#') || line.contains('$'))
    {
        let mut rest = line;
        while let Some(start) = rest.find(is_letter) {
            let (before, word) = rest.split_at(start);
            let (name, after) = word.split_at(word.find(|it| !is_letter(it)).unwrap_or(word.len()));
            let value = after.trim_start_matches(['"', '\'', ':', ' ']);
            let is_bare = value.is_empty()
                || value.starts_with([',', ']', '}', '#', '~'])
                || value.starts_with("null");
            used.extend(
                (is_bare || before.ends_with('$') || before.ends_with("${")).then_some(name),
            );
            rest = after;
        }
    }
    let used = environment.iter().filter(|(name, _)| used.contains(name.as_str()));
    used.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// The path of a file from the project's directory, with slashes.
#[must_use]
pub fn relative(directory: &Path, file: &Path) -> String {
    if file.ends_with("-") {
        return "compose.yaml".to_owned();
    }
    let (from, to) = (clean_local(directory), clean_local(&directory.join(file)));
    let (from, to) = (from.split_terminator('/'), to.split_terminator('/'));
    let common = from.clone().zip(to.clone()).take_while(|(one, other)| one == other).count();
    let parts: Vec<_> = from.skip(common).map(|_| "..").chain(to.skip(common)).collect();
    if parts.is_empty() { ".".to_owned() } else { parts.join("/") }
}
