//! A Compose file that came over the API, with what came along.

use std::{
    collections::BTreeMap,
    io,
    path::{Component, Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_compose::{
    Environment, Files, Request, load,
    stack::{Stack, stack},
};
use serde::Deserialize;

use crate::{error::ApiError, json::InvalidField};

/// What the Compose file itself is called in errors.
const COMPOSE: &str = "compose.yaml";
/// Relative paths of the boards begin here, in a folder of the stack's name.
const FOLDER: &str = "/stacks";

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
}

impl Sent {
    /// The stack that it describes, and what a person should know of it.
    pub(super) fn stack(self, name: &str) -> Result<(Stack, Vec<String>), ApiError> {
        let folder = Path::new(FOLDER).join(name);
        let mut files = Folder::default();
        for (path, content) in self.files {
            let refuse = |reason: &str| InvalidField::new(format!("Files.{path}"), reason);
            let place = inside(Path::new(&path))
                .ok_or_else(|| refuse("the path is outside the Compose file's directory"))?;
            let content = BASE64_STANDARD.decode(content);
            let content = content.map_err(|_| refuse("invalid base64"))?;
            files.0.insert(folder.join(place), content);
        }
        files.0.insert(folder.join(COMPOSE), self.compose.into_bytes());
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
            return Err(ApiError::BadRequest(message));
        }
        let stack = stack(&model, &request.folder, &request.environment, &files)?;
        let stack = stack.with_files_beside(&request.folder, &files);
        let warnings = model.warnings.iter().chain(&stack.warnings).cloned().collect();
        Ok((stack, warnings))
    }
}

/// What came along, by whole paths.
#[derive(Default)]
struct Folder(BTreeMap<PathBuf, Vec<u8>>);

impl Files for Folder {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let place = path.strip_prefix("/").ok().and_then(inside);
        let found = place.and_then(|place| self.0.get(&Path::new("/").join(place)));
        found.cloned().ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, "the file is missing from `Files`")
        })
    }
}

/// A relative path without detours; `None` if it leads out.
fn inside(path: &Path) -> Option<PathBuf> {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::CurDir => {}
            Component::ParentDir => {
                if !plain.pop() {
                    return None;
                }
            }
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(plain)
}
