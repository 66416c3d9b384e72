//! `include`: other Compose files, each with its own directory and variables.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::{
    canonical, dotenv,
    error::ComposeError,
    files::{is_absent, text},
    key_path::KeyPath,
    loader::{Loader, Read},
    merge, normalize,
};

/// Maximum `include` depth.
const DEPTH_MAX: usize = 16;

/// Merges included files into `root`.
pub(crate) fn apply(
    loader: &mut Loader<'_>,
    directory: &Path,
    root: &mut Value,
    read: Read,
) -> Result<(), ComposeError> {
    let Some(entries) = root.as_object_mut().and_then(|root| root.remove("include")) else {
        return Ok(());
    };
    let invalid = |reason: &str| ComposeError::at(&["include".to_owned()], reason);
    let Value::Array(entries) = entries else { return Err(invalid("expected a list")) };
    if loader.open.len() > DEPTH_MAX {
        return Err(invalid("includes are nested too deeply"));
    }
    for entry in entries {
        let entry = if entry.is_string() { json!({"path": entry}) } else { entry };
        let paths = paths(&entry["path"]);
        let Some(first) = paths.first() else { return Err(invalid("an entry has no path")) };
        let own_directory = match entry["project_directory"].as_str() {
            Some(named) => PathBuf::from(named),
            None => first.parent().unwrap_or_else(|| Path::new("")).to_owned(),
        };
        let included =
            load_entry(loader, directory, &own_directory, &paths, &entry["env_file"], read)?;
        for kind in ["services", "volumes", "networks", "secrets", "configs"] {
            let Some(Value::Object(objects)) = included.get(kind).cloned() else { continue };
            for (name, object) in objects {
                let key_path: KeyPath = vec![kind.to_owned(), name.clone()];
                let own = root[kind].as_object_mut().and_then(|known| known.remove(&name));
                // The including file takes precedence.
                root[kind][&name] = match own {
                    Some(own) => merge::merge(object, own, &key_path)?,
                    None => object,
                };
            }
        }
    }
    Ok(())
}

/// Loads one `include` entry, with paths relative to the including file's directory.
fn load_entry(
    loader: &mut Loader<'_>,
    directory: &Path,
    own_directory: &Path,
    paths: &[PathBuf],
    environment_files: &Value,
    read: Read,
) -> Result<Value, ComposeError> {
    let outer = loader.environment.clone();
    loader.spend(outer.iter().map(|(name, value)| name.len() + value.len()).sum())?;
    let named: Vec<PathBuf> = match environment_files {
        Value::Null => vec![own_directory.join(".env")],
        named => self::paths(named),
    };
    for file in &named {
        let name = file.display().to_string();
        let text = match text(loader.files, &directory.join(file)) {
            Ok(text) => text,
            Err(error) if environment_files.is_null() && is_absent(&error) => continue,
            Err(error) => {
                return Err(ComposeError::unreadable(&directory.join(file), &error).in_file(&name));
            }
        };
        let found = dotenv::read(&name, &text, &outer, &mut loader.budget, &mut loader.warnings)
            .map_err(|error| error.in_file(&name))?;
        for (name, value) in found {
            loader.environment.entry(name).or_insert(value);
        }
    }
    let mut model = Value::Null;
    for path in paths {
        model = read(loader, directory, path, model)?;
    }
    canonical::fill_defaults(&mut model);
    normalize::resolve_paths(&mut model, own_directory);
    loader.environment = outer;
    Ok(model)
}

/// One path, or a list of them.
fn paths(value: &Value) -> Vec<PathBuf> {
    let one = |value: &Value| value.as_str().map(PathBuf::from);
    match value {
        Value::Array(list) => list.iter().filter_map(one).collect(),
        other => one(other).into_iter().collect(),
    }
}
