//! Validates the references of services and removes unused objects.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::error::ComposeError;

/// Removes unused networks, volumes, secrets and configs, and rejects undefined ones.
pub(crate) fn remove_unused(model: &mut Value) -> Result<(), ComposeError> {
    for (kind, noun) in [
        ("networks", "network"),
        ("volumes", "volume"),
        ("secrets", "secret"),
        ("configs", "config"),
    ] {
        let mut used = BTreeSet::new();
        for (name, service) in model["services"].as_object().into_iter().flatten() {
            let names = names(service, kind);
            if let Some(missing) = names.iter().find(|it| model[kind].get(it.as_str()).is_none()) {
                let key_path = ["services".to_owned(), name.clone(), kind.to_owned()];
                let reason = format!(
                    "undefined {noun} `{missing}`: declare it under the top-level `{noun}s` key"
                );
                return Err(ComposeError::at(&key_path, reason));
            }
            used.extend(names);
        }
        if let Some(known) = model.get_mut(kind).and_then(Value::as_object_mut) {
            known.retain(|name, _| used.contains(name));
            if known.is_empty() {
                model.as_object_mut().map(|model| model.remove(kind));
            }
        }
    }
    Ok(())
}

/// The names of the objects of one kind that a service refers to.
fn names(service: &Value, kind: &str) -> Vec<String> {
    if kind == "networks" {
        return service[kind].as_object().map(Map::keys).into_iter().flatten().cloned().collect();
    }
    let of_build = service["build"][kind].as_array().into_iter().flatten();
    let all = service[kind].as_array().into_iter().flatten().chain(of_build);
    let all = all.filter(|it| kind != "volumes" || it["type"] == "volume");
    all.filter_map(|it| it["source"].as_str().or_else(|| it.as_str()).map(str::to_owned)).collect()
}
