//! A Compose file that came over the API, with what came along.

use std::{
    collections::BTreeMap,
    io,
    ops::Bound,
    path::{Component, Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::{
    json::InvalidField,
    stack::content::{FileData, FileEntry, FileTree},
};
use bramble_compose::{
    Environment, Files, Request, load,
    stack::{Access, Stack, stack},
};
use bramble_control::ControlError;
use serde::Deserialize;

/// What the Compose file itself is called in errors.
const COMPOSE: &str = "compose.yaml";
/// Relative paths of the boards begin here, in a folder of the stack's name.
const FOLDER: &str = "/stacks";
const PATH_BYTES: usize = 512;
const MISSING: &str = "the file is missing from `Files`";

/// The body of a request for a stack.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct Sent {
    /// The text of the Compose file.
    compose: String,
    /// The variables that it uses.
    #[serde(default)]
    environment: Environment,
    /// The profiles whose services count, too.
    #[serde(default)]
    profiles: Vec<String>,
    /// The files that it names, by their paths from where it is, in base64.
    #[serde(default)]
    files: BTreeMap<String, String>,
    /// The metadata of those files, by the same paths.
    #[serde(default)]
    attributes: BTreeMap<String, Attributes>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct Attributes {
    /// The permission bits in octal. The default is 644, or 755 for a script.
    mode: String,
    /// The modification time, in seconds since the Unix epoch.
    modified: u64,
}

impl Sent {
    /// The stack that it describes, and its files.
    pub(super) fn stack(mut self, name: &str) -> Result<(Stack, Folder), ControlError> {
        let folder = Path::new(FOLDER).join(name);
        let mut files = Folder::default();
        for (path, content) in self.files {
            let refuse = |reason: &str| InvalidField::new(format!("Files.{path}"), reason);
            if path.is_empty() || path.starts_with('/') || path.len() > PATH_BYTES {
                let reason = format!("expected a relative path of at most {PATH_BYTES} bytes");
                return Err(refuse(&reason).into());
            }
            let content = BASE64_STANDARD.decode(content).map_err(|_| refuse("invalid base64"))?;
            let attributes = self.attributes.remove(&path).unwrap_or_default();
            files.insert(&folder.join(&path), content, &attributes).map_err(refuse)?;
        }
        if let Some(path) = self.attributes.keys().next() {
            return Err(InvalidField::new(format!("Attributes.{path}"), MISSING).into());
        }
        let inserted =
            files.insert(&folder.join(COMPOSE), self.compose.into(), &Attributes::default());
        inserted.map_err(|reason| InvalidField::new(format!("Files.{COMPOSE}"), reason))?;
        let request = Request {
            files: vec![COMPOSE.into()],
            folder,
            name: name.to_owned(),
            environment: self.environment,
            profiles: self.profiles,
            keeps_paths: false,
        };
        let model = load(&request, &files)?;
        if model.name != name {
            let message = format!(
                "invalid stack name `{name}`: use lowercase letters, digits, - and _, such as `{}`",
                model.name
            );
            return Err(ControlError::BadRequest(message));
        }
        let mut stack = stack(&model, &request.folder, &request.environment, &files)?;
        stack.warnings.splice(..0, model.warnings);
        Ok((stack, files))
    }
}

/// The files of a request, by absolute path. Directories are implied.
#[derive(Default)]
pub(super) struct Folder(BTreeMap<PathBuf, FileEntry>);

impl Folder {
    fn insert(
        &mut self,
        path: &Path,
        content: Vec<u8>,
        attributes: &Attributes,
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
    fn below(&self, directory: &Path) -> impl Iterator<Item = &Path> {
        let after = self.0.range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded));
        after.map_while(move |(path, _)| path.strip_prefix(directory).ok())
    }
}

impl Files for Folder {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self.0.get(&normalize(path)).map(|entry| &entry.data) {
            Some(FileData::InMemory(content)) => Ok(content.clone()),
            _ => Err(io::Error::new(io::ErrorKind::NotFound, MISSING)),
        }
    }
}

impl FileTree for Folder {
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
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
}
