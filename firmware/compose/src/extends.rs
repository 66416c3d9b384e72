//! `extends`: inheritance between services.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::{canonical, error::ComposeError, key_path::KeyPath, loader::Loader, merge, normalize};

/// Maximum length of an `extends` chain.
const DEPTH_MAX: usize = 32;

/// Resolves `extends` in all services.
pub(crate) fn apply(
    loader: &mut Loader<'_>,
    directory: &Path,
    file: &str,
    root: &mut Value,
) -> Result<(), ComposeError> {
    let Some(Value::Object(services)) = root.get("services") else { return Ok(()) };
    let services = services.clone();
    for name in services.keys() {
        let source = Source { directory, file: file.to_owned(), services: &services };
        root["services"][name] = resolve_service(loader, &source, name, 0)?;
    }
    Ok(())
}

/// The file in which base services are looked up.
struct Source<'a> {
    directory: &'a Path,
    file: String,
    services: &'a Map<String, Value>,
}

/// Merges a service with its base services.
fn resolve_service(
    loader: &mut Loader<'_>,
    source: &Source<'_>,
    name: &str,
    depth: usize,
) -> Result<Value, ComposeError> {
    let key_path: KeyPath = vec!["services".to_owned(), name.to_owned()];
    let invalid = |reason: String| ComposeError::at(&key_path, reason);
    let Some(service) = source.services.get(name) else {
        return Err(invalid(format!(
            "cannot extend this service: it is not defined in {}",
            source.file
        )));
    };
    let mut service = service.clone();
    if depth > 0 {
        loader.spend(size(&service)).map_err(|error| ComposeError::at(&key_path, error.reason))?;
    }
    let Some(extends) = service.as_object_mut().and_then(|service| service.remove("extends"))
    else {
        return Ok(service);
    };
    if depth > DEPTH_MAX {
        return Err(invalid("circular `extends`: the service extends itself".to_owned()));
    }
    let base = extends.as_str().or_else(|| extends["service"].as_str());
    let base = base.ok_or_else(|| invalid("`extends` requires a service name".to_owned()))?;
    let base = match extends["file"].as_str() {
        None => resolve_service(loader, source, base, depth + 1)?,
        Some(file) => {
            let path = PathBuf::from(file);
            let mut services = Map::new();
            for document in loader.documents(source.directory, &path)? {
                if let Some(Value::Object(found)) = document.root.get("services") {
                    services.extend(found.clone());
                }
            }
            let own_directory = path.parent().unwrap_or_else(|| Path::new(""));
            let directory = source.directory.join(own_directory);
            let inner =
                Source { directory: &directory, file: file.to_owned(), services: &services };
            let found = resolve_service(loader, &inner, base, depth + 1)?;
            let mut model = serde_json::json!({"services": {base: found}});
            canonical::check_ports(&model).map_err(|error| error.in_file(file))?;
            canonical::expand_short_syntax(&mut model, &KeyPath::new())
                .map_err(|error| error.in_file(file))?;
            normalize::resolve_paths(&mut model, own_directory);
            model["services"][base].take()
        }
    };
    merge::merge(base, service, &key_path)
}

/// Estimates a value's memory use.
fn size(value: &Value) -> usize {
    const BYTES_PER_VALUE: usize = 64;
    BYTES_PER_VALUE
        + match value {
            Value::String(text) => text.len(),
            Value::Array(list) => list.iter().map(size).sum(),
            Value::Object(mapping) => {
                mapping.iter().map(|(key, value)| key.len() + size(value)).sum()
            }
            _ => 0,
        }
}
