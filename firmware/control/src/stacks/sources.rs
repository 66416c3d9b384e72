//! Loads a stack from a Compose file and other files in memory.

use std::{
    collections::BTreeMap,
    io,
    ops::Bound,
    path::{Path, PathBuf},
};

use crate::ControlError;
use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::{
    json::InvalidField,
    stack::{FileAttributes, SourceEntry, StackSources, StackSpec},
};
use bramble_compose::{
    Files, Request, default_files,
    deploy::{self, FileData, FileEntry, FileTree},
    stack::{Access, Stack},
};

/// The name of the Compose file in errors.
const COMPOSE: &str = "compose.yaml";
/// Relative paths start in a directory below this one that has the stack's name.
const ROOT: &str = "/stacks";
const PATH_BYTES: usize = 512;
/// How many unused files a warning names.
const UNUSED_SHOWN: usize = 5;
const MISSING: &str = "the file is missing from `Files`";

/// The files of a request. Directories are implied, except for empty ones.
#[derive(Default)]
pub(super) struct Directory {
    root: PathBuf,
    /// The relative path of the first Compose file.
    main: String,
    /// By absolute path.
    entries: BTreeMap<PathBuf, FileEntry>,
    /// The metadata in the revision that the request is based on, by absolute path.
    inherited: BTreeMap<PathBuf, SourceEntry>,
    /// Incomplete directories. Their files can be read, but are not delivered to services.
    hidden: Vec<PathBuf>,
}

impl Directory {
    /// Decodes the files of a request, and completes them from the revision that it is based on.
    pub(super) fn new(
        name: &str,
        sources: &StackSources,
        base: &StackSpec,
    ) -> Result<Self, InvalidField> {
        let root = Some(PathBuf::from(&base.tree.directory)).filter(|root| root.is_absolute());
        let root = root.unwrap_or_else(|| Path::new(ROOT).join(name));
        let inherited = base.tree.entries.iter();
        let inherited =
            inherited.map(|(path, it)| (normalize(&root.join(path)), it.clone())).collect();
        let main = sources.compose_files.first().map_or(COMPOSE, String::as_str);
        let mut files = Self { root, main: main.to_owned(), inherited, ..Self::default() };
        for (path, content) in &sources.files {
            let refuse = |reason: &str| InvalidField::new(format!("Files.{path}"), reason);
            if path.is_empty() || path.starts_with('/') || path.len() > PATH_BYTES {
                let reason = format!("expected a relative path of at most {PATH_BYTES} bytes");
                return Err(refuse(&reason));
            }
            let content = BASE64_STANDARD.decode(content).map_err(|_| refuse("invalid base64"))?;
            files.insert(path, content, sources.attributes.get(path)).map_err(refuse)?;
        }
        if let Some(path) = sources.attributes.keys().find(|it| !sources.files.contains_key(*it)) {
            return Err(InvalidField::new(format!("Attributes.{path}"), MISSING));
        }
        if !sources.compose.is_empty() || !sources.files.contains_key(main) {
            let inserted = files.insert(main, sources.compose.clone().into_bytes(), None);
            inserted.map_err(|reason| InvalidField::new(format!("Files.{main}"), reason))?;
        }
        files.restore(base);
        Ok(files)
    }

    /// Loads the stack that the files describe.
    pub(super) fn load_stack(
        &self,
        name: &str,
        sources: StackSources,
    ) -> Result<Stack, ControlError> {
        let mut names: Vec<PathBuf> =
            sources.compose_files.into_iter().map(PathBuf::from).collect();
        if names.is_empty() {
            let found = default_files(&self.root, self)?;
            names.extend(found.iter().filter_map(|path| path.file_name()).map(PathBuf::from));
        }
        let request = Request {
            files: names,
            env_files: sources.env_files.into_iter().map(PathBuf::from).collect(),
            directory: self.root.clone(),
            name: name.to_owned(),
            environment: sources.environment,
            profiles: sources.profiles,
            keeps_paths: false,
        };
        let mut stack = deploy::load_stack(&request, self)?;
        if stack.name != name {
            let message = format!(
                "invalid stack name `{name}`: use lowercase letters, digits, - and _, such as `{}`",
                stack.name
            );
            return Err(ControlError::BadRequest(message));
        }
        let sent = sources.files.keys().filter(|path| **path != self.main);
        let sent = sent.map(|path| self.relative(Path::new(path))).collect();
        stack.warnings.extend(unused_warning(sent, &stack.sources));
        Ok(stack)
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn main(&self) -> &str {
        &self.main
    }

    pub(super) fn relative(&self, path: &Path) -> String {
        deploy::relative(&self.root, path)
    }

    /// Makes a directory count as missing when it is mounted, so that its deployed content is kept.
    pub(super) fn hide(&mut self, path: PathBuf) {
        self.hidden.push(path);
    }

    /// A file or an empty directory.
    pub(super) fn stored(&self, path: &Path) -> Option<&FileEntry> {
        self.entries.get(&normalize(path))
    }

    fn insert(
        &mut self,
        path: &str,
        content: Vec<u8>,
        attributes: Option<&FileAttributes>,
    ) -> Result<(), &'static str> {
        let path = normalize(&self.root.join(path));
        let before = self.inherited.get(&path).filter(|entry| !entry.is_directory);
        let default = if content.starts_with(b"#!") { 0o755 } else { 0o644 };
        let mode = match attributes.map_or("", |it| it.mode.as_str()) {
            "" => Some(before.map_or(default, |entry| entry.mode)),
            mode => u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o7777),
        };
        let mode = mode.ok_or("the mode must be an octal number, such as 600")?;
        if self.has_conflict(&path) {
            return Err("a path cannot be both a file and a directory");
        }
        let modified = attributes.map(|it| it.modified).or_else(|| before.map(|it| it.modified));
        let (data, access) = (FileData::InMemory(content), self.access(&path, mode));
        let (modified, identity) = (modified.unwrap_or(0), String::new());
        self.entries.insert(path, FileEntry { data, access, modified, identity });
        Ok(())
    }

    /// Adds what an export lacks: empty directories, and files that are only stored as configs.
    fn restore(&mut self, base: &StackSpec) {
        for (relative, entry) in &base.tree.entries {
            let path = normalize(&self.root.join(relative));
            let is_known =
                self.entries.contains_key(&path) || base.sources.files.contains_key(relative);
            if is_known || self.has_conflict(&path) {
                continue;
            }
            let after = (Bound::Excluded(path.as_path()), Bound::Unbounded);
            let next = self.inherited.range::<Path, _>(after).next();
            let was_empty = next.is_none_or(|(next, _)| !next.starts_with(&path));
            let config = base.configs.iter().find(|it| entry.config.as_ref() == Some(&it.name));
            let data = match config.and_then(|it| BASE64_STANDARD.decode(&it.data).ok()) {
                Some(content) => FileData::InMemory(content),
                None if entry.is_directory && was_empty => FileData::Directory,
                None => continue,
            };
            let (access, identity) = (self.access(&path, entry.mode), String::new());
            self.entries.insert(path, FileEntry { data, access, modified: 0, identity });
        }
    }

    fn has_conflict(&self, path: &Path) -> bool {
        self.below(path).next().is_some()
            || path.ancestors().skip(1).any(|it| self.entries.contains_key(it))
    }

    /// A path keeps its owner. A new one gets that of its directory, or else belongs to root.
    fn access(&self, path: &Path, mode: u32) -> Access {
        let owner = path.ancestors().find_map(|it| self.inherited.get(it));
        let (user, group) = owner.map_or((0, 0), |entry| (entry.user, entry.group));
        Access { mode, user, group }
    }

    /// The relative paths of all files inside a directory.
    pub(super) fn below(&self, directory: &Path) -> impl Iterator<Item = &Path> {
        let after = self.entries.range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded));
        after.map_while(move |(path, _)| path.strip_prefix(directory).ok())
    }
}

impl Files for Directory {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self.stored(path).map(|entry| &entry.data) {
            Some(FileData::InMemory(content)) => Ok(content.clone()),
            _ => Err(io::Error::new(io::ErrorKind::NotFound, MISSING)),
        }
    }
}

impl FileTree for Directory {
    fn entry(&self, path: &Path) -> io::Result<Option<FileEntry>> {
        let path = normalize(path);
        if self.hidden.iter().any(|hidden| path.starts_with(hidden)) {
            return Ok(None);
        }
        if self.below(&path).next().is_none() {
            return Ok(self.entries.get(&path).cloned());
        }
        let implied = FileEntry::implied_directory();
        let before = self.inherited.get(&path).filter(|entry| entry.is_directory);
        let access = self.access(&path, before.map_or(implied.access.mode, |entry| entry.mode));
        Ok(Some(FileEntry { access, ..implied }))
    }

    fn children(&self, path: &Path, limit: usize) -> io::Result<Vec<(String, FileEntry)>> {
        let mut names: Vec<_> =
            self.below(path).filter_map(|it| it.iter().next()?.to_str()).collect();
        names.dedup();
        let child = |name: &str| Some((name.to_owned(), self.entry(&path.join(name)).ok()??));
        Ok(names.into_iter().take(limit).filter_map(child).collect())
    }
}

/// Names the files that were sent and will not be in the revision because nothing refers to them.
fn unused_warning(mut sent: Vec<String>, stored: &StackSources) -> Option<String> {
    let is_omitted =
        |path: &str| stored.omitted.iter().any(|it| it == "." || Path::new(path).starts_with(it));
    sent.retain(|path| !stored.files.contains_key(path) && !is_omitted(path));
    let more = sent.len().saturating_sub(UNUSED_SHOWN);
    sent.truncate(UNUSED_SHOWN);
    sent.extend((more > 0).then(|| format!("and {more} more")));
    (!sent.is_empty())
        .then(|| format!("files that no service uses are not stored: {}", sent.join(", ")))
}

/// Resolves `..` in an absolute path.
fn normalize(path: &Path) -> PathBuf {
    bramble_compose::clean_path(&path.to_string_lossy()).into()
}
