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
    stack::{FileAttributes, StackSources},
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
const MISSING: &str = "the file is missing from `Files`";

/// Returns the stack and its files.
pub(super) fn load_stack(
    mut sources: StackSources,
    name: &str,
) -> Result<(Stack, Directory), ControlError> {
    let directory = Path::new(ROOT).join(name);
    let mut files = Directory::default();
    for (path, content) in sources.files {
        let refuse = |reason: &str| InvalidField::new(format!("Files.{path}"), reason);
        if path.is_empty() || path.starts_with('/') || path.len() > PATH_BYTES {
            let reason = format!("expected a relative path of at most {PATH_BYTES} bytes");
            return Err(refuse(&reason).into());
        }
        let content = BASE64_STANDARD.decode(content).map_err(|_| refuse("invalid base64"))?;
        let attributes = sources.attributes.remove(&path).unwrap_or_default();
        files.insert(&directory.join(&path), content, &attributes).map_err(refuse)?;
    }
    if let Some(path) = sources.attributes.keys().next() {
        return Err(InvalidField::new(format!("Attributes.{path}"), MISSING).into());
    }
    let main = sources.compose_files.first().map_or(COMPOSE, String::as_str);
    let inserted =
        files.insert(&directory.join(main), sources.compose.into(), &FileAttributes::default());
    inserted.map_err(|reason| InvalidField::new(format!("Files.{main}"), reason))?;
    let env_files: Vec<PathBuf> = sources.env_files.into_iter().map(PathBuf::from).collect();
    let mut names: Vec<PathBuf> = sources.compose_files.into_iter().map(PathBuf::from).collect();
    if names.is_empty() {
        let found = default_files(&directory, &files)?;
        names.extend(found.iter().filter_map(|path| path.file_name()).map(PathBuf::from));
    }
    let request = Request {
        files: names,
        env_files,
        folder: directory,
        name: name.to_owned(),
        environment: sources.environment,
        profiles: sources.profiles,
        keeps_paths: false,
    };
    let stack = deploy::load_stack(&request, &files)?;
    if stack.name != name {
        let message = format!(
            "invalid stack name `{name}`: use lowercase letters, digits, - and _, such as `{}`",
            stack.name
        );
        return Err(ControlError::BadRequest(message));
    }
    Ok((stack, files))
}

/// The files of a request, by absolute path. Directories are implied.
#[derive(Default)]
pub(super) struct Directory(BTreeMap<PathBuf, FileEntry>);

impl Directory {
    fn insert(
        &mut self,
        path: &Path,
        content: Vec<u8>,
        attributes: &FileAttributes,
    ) -> Result<(), &'static str> {
        let mode = match attributes.mode.as_str() {
            "" => Some(if content.starts_with(b"#!") { 0o755 } else { 0o644 }),
            mode => u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o7777),
        };
        let mode = mode.ok_or("the mode must be an octal number, such as 600")?;
        let path = normalize(path);
        if self.below(&path).next().is_some()
            || path.ancestors().skip(1).any(|it| self.0.contains_key(it))
        {
            return Err("a path cannot be both a file and a directory");
        }
        let (data, access) = (FileData::InMemory(content), Access { mode, user: 0, group: 0 });
        let (modified, identity) = (attributes.modified, String::new());
        self.0.insert(path, FileEntry { data, access, modified, identity });
        Ok(())
    }

    /// The relative paths of all files inside a directory.
    pub(super) fn below(&self, directory: &Path) -> impl Iterator<Item = &Path> {
        let after = self.0.range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded));
        after.map_while(move |(path, _)| path.strip_prefix(directory).ok())
    }
}

impl Files for Directory {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self.0.get(&normalize(path)).map(|entry| &entry.data) {
            Some(FileData::InMemory(content)) => Ok(content.clone()),
            _ => Err(io::Error::new(io::ErrorKind::NotFound, MISSING)),
        }
    }
}

impl FileTree for Directory {
    fn entry(&self, path: &Path) -> io::Result<Option<FileEntry>> {
        let directory = || self.below(path).next().map(|_| FileEntry::implied_directory());
        Ok(self.0.get(path).cloned().or_else(directory))
    }

    fn children(&self, path: &Path, limit: usize) -> io::Result<Vec<(String, FileEntry)>> {
        let mut names: Vec<_> =
            self.below(path).filter_map(|it| it.iter().next()?.to_str()).collect();
        names.dedup();
        let child = |name: &str| Some((name.to_owned(), self.entry(&path.join(name)).ok()??));
        Ok(names.into_iter().take(limit).filter_map(child).collect())
    }
}

/// Resolves `..` in an absolute path.
fn normalize(path: &Path) -> PathBuf {
    bramble_compose::clean_path(&path.to_string_lossy()).into()
}
