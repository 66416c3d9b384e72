//! Reads and writes the files of a stack.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_api_types::stack::{FileAttributes, StackSources};
use bramble_compose::{
    ComposeError, Environment, Files, Model, Request, clean_path, default_files, read_text,
};
use serde_json::Value;

use crate::{
    error::ConvertError,
    markers::PREFIX,
    mounts::normalize,
    record::{self, Origin, PlacedMount, Record},
    text::{fields, items, string},
};

/// A stack before a conversion. The default stands for a new one.
#[derive(Default)]
pub(crate) struct Installed {
    pub(crate) record: Record,
    /// All of its files merged, with the administrator's edits.
    pub(crate) model: Value,
    pub(crate) environment: Environment,
}

impl Installed {
    pub(crate) fn read(sources: &StackSources) -> Result<Self, ConvertError> {
        let record =
            Record::read(&text(sources, record::FILE)).ok_or(ConvertError::NotInstalled)?;
        let model = load(sources)?;
        Ok(Self { record, environment: model.variables().clone(), model: model.json })
    }
}

/// The entry that a stack was installed from, if any.
pub fn origin(sources: &StackSources) -> Option<Origin> {
    Record::read(&text(sources, record::FILE)).map(|record| record.origin)
}

/// The current values of a stack's passwords and secret settings, by ID.
pub fn passwords(sources: &StackSources) -> BTreeMap<String, String> {
    let Installed { record, mut environment, .. } = Installed::read(sources).unwrap_or_default();
    let secrets = record.variables.into_iter().filter(|(_, it)| it.is_secret);
    let values = secrets
        .filter_map(|(id, _)| environment.remove(&format!("{PREFIX}{id}")).map(|it| (id, it)));
    values.filter(|(_, value)| !value.is_empty()).collect()
}

/// Loads the files as a deployment would, but keeps paths relative.
pub(crate) fn load(sources: &StackSources) -> Result<Model, ComposeError> {
    let paths = |names: &[String]| Vec::from_iter(names.iter().map(PathBuf::from));
    let files = match sources.compose_files.as_slice() {
        [] => default_files(Path::new(""), &Stored(sources))?,
        names => paths(names),
    };
    let request = Request {
        files,
        name: "app".to_owned(),
        environment: sources.environment.clone(),
        env_files: paths(&sources.env_files),
        profiles: sources.profiles.clone(),
        keeps_paths: true,
        ..Request::default()
    };
    bramble_compose::load(&request, &Stored(sources))
}

pub(crate) fn main_file(sources: &StackSources) -> &str {
    sources.compose_files.first().map_or("compose.yaml", String::as_str)
}

/// The text of a file; empty if it is missing.
pub(crate) fn text(sources: &StackSources, path: &str) -> String {
    read_text(&Stored(sources), Path::new(path)).unwrap_or_default()
}

pub(crate) fn store(sources: &mut StackSources, path: &str, text: &str) {
    sources.files.insert(path.to_owned(), BASE64_STANDARD.encode(text));
}

/// Adds an empty file unless it exists.
pub(crate) fn create(sources: &mut StackSources, path: &str, mode: &str) {
    if !sources.files.contains_key(path) && !sources.omitted.iter().any(|omitted| omitted == path) {
        store(sources, path, "");
        sources
            .attributes
            .insert(path.to_owned(), FileAttributes { mode: mode.to_owned(), modified: 0 });
    }
}

/// The volumes and bind mounts of a model.
pub(crate) fn mounts_of(model: &Value) -> Vec<PlacedMount> {
    let mut all = Vec::new();
    for (name, service) in fields(&model["services"]) {
        for mount in items(&service["volumes"]).filter(|it| it["type"] != "tmpfs") {
            let source = string(&mount["source"]);
            let is_path = mount["type"] == "bind" && !source.starts_with('~');
            all.push(PlacedMount {
                service: name.clone(),
                target: clean_path(string(&mount["target"])),
                source: if is_path { normalize(source) } else { source.to_owned() },
                entry: String::new(),
            });
        }
    }
    all
}

struct Stored<'a>(&'a StackSources);

impl Files for Stored<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let (sources, path) = (self.0, clean_path(&path.to_string_lossy()));
        if path == main_file(sources) && !sources.compose.is_empty() {
            return Ok(sources.compose.clone().into_bytes());
        }
        let content = sources.files.get(&path).ok_or(io::ErrorKind::NotFound)?;
        BASE64_STANDARD.decode(content).map_err(io::Error::other)
    }
}
