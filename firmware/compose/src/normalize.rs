//! Resolves a model's implicit networks, names, file contents and paths.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde_json::{Map, Value, json};

use crate::{
    budget::Budget,
    canonical::{services, type_error},
    dotenv,
    error::ComposeError,
    files::{Environment, Files, is_absent, text},
    volume,
};

/// Rejects other types where a mapping is required.
pub(crate) fn check_mappings(model: &Value) -> Result<(), ComposeError> {
    for section in ["services", "networks", "volumes", "secrets", "configs"] {
        let invalid = |key_path: &[String], value| {
            Err(ComposeError::at(key_path, type_error(value, "mapping")))
        };
        let all = match &model[section] {
            Value::Null => continue,
            Value::Object(all) => all,
            other => return invalid(&[section.to_owned()], other),
        };
        for (name, object) in all {
            // Only services may not be null.
            if !(object.is_object() || (object.is_null() && section != "services")) {
                return invalid(&[section.to_owned(), name.clone()], object);
            }
        }
    }
    Ok(())
}

/// Removes services whose profiles are not enabled.
pub(crate) fn apply_profiles(model: &mut Value, profiles: &[String]) -> Result<(), ComposeError> {
    let Some(all) = model.get_mut("services").and_then(Value::as_object_mut) else { return Ok(()) };
    all.retain(|_, service| {
        let own = service["profiles"].as_array().filter(|own| !own.is_empty());
        let is_chosen = |own: &Value| {
            profiles.iter().any(|profile| profile == "*" || Some(profile.as_str()) == own.as_str())
        };
        own.is_none_or(|own| own.iter().any(is_chosen))
    });
    let names: BTreeSet<String> = all.keys().cloned().collect();
    for (name, service) in all {
        let Some(dependencies) = service["depends_on"].as_object_mut() else { continue };
        dependencies.retain(|other, dependencies| {
            names.contains(other) || dependencies["required"] != json!(false)
        });
        if let Some(other) = dependencies.keys().find(|other| !names.contains(*other)) {
            let key_path = ["services".to_owned(), name.clone(), "depends_on".to_owned()];
            return Err(ComposeError::at(&key_path, format!("undefined service `{other}`")));
        }
    }
    Ok(())
}

/// Loads `env_file` and `label_file`. Inline values take precedence.
pub(crate) fn read_files(
    model: &mut Value,
    directory: &Path,
    environment: &Environment,
    files: &dyn Files,
    budget: &mut Budget,
    warnings: &mut Vec<String>,
) -> Result<(), ComposeError> {
    for service in services(model) {
        for (key, target_key) in [("env_file", "environment"), ("label_file", "labels")] {
            let Some(Value::Array(named)) = service.remove(key) else { continue };
            let mut found = Environment::new();
            for file in &named {
                let path = file.as_str().or_else(|| file["path"].as_str()).unwrap_or_default();
                let fail = |error: ComposeError| error.in_file(path);
                let text = match text(files, &directory.join(path)) {
                    Ok(text) => text,
                    Err(error) if file["required"] == json!(false) && is_absent(&error) => continue,
                    Err(error) => {
                        return Err(fail(ComposeError::unreadable(&directory.join(path), &error)));
                    }
                };
                found.extend(match file["format"].as_str() {
                    Some("raw") => budget
                        .spend(text.len())
                        .map(|()| raw(&text))
                        .map_err(ComposeError::new)
                        .map_err(fail)?,
                    _ => dotenv::read(path, &text, environment, budget, warnings).map_err(fail)?,
                });
            }
            let mut all: Map<String, Value> =
                found.into_iter().map(|(name, value)| (name, value.into())).collect();
            all.extend(mapping(service.remove(target_key).unwrap_or_default()));
            service.insert(target_key.to_owned(), all.into());
        }
    }
    Ok(())
}

fn raw(text: &str) -> Environment {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Converts a list of `key=value` entries to a mapping. A mapping is returned unchanged.
pub(crate) fn mapping(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(mapping) => mapping,
        Value::Array(list) => {
            let entry = |entry: Value| {
                let text = entry.as_str().map_or_else(|| entry.to_string(), str::to_owned);
                match text.split_once('=') {
                    Some((key, value)) => (key.to_owned(), value.into()),
                    None => (text, Value::Null),
                }
            };
            list.into_iter().map(entry).collect()
        }
        _ => Map::new(),
    }
}

/// Resolves networks, names and dependencies, and relative paths against `directory` if given.
pub(crate) fn resolve(
    model: &mut Value,
    name: &str,
    environment: &Environment,
    directory: Option<&Path>,
    budget: &mut Budget,
) -> Result<(), ComposeError> {
    if model.get("services").is_none_or(Value::is_null) {
        return Err(ComposeError::new("no services are defined"));
    }
    let named = model["services"].as_object().into_iter().flatten();
    for (name, service) in named {
        if service.get("network_mode").is_some() && service.get("networks").is_some() {
            let key_path = ["services".to_owned(), name.clone()];
            return Err(ComposeError::at(
                &key_path,
                "network_mode and networks cannot be combined: remove one",
            ));
        }
    }
    let mut uses_default = false;
    for service in services(model) {
        resolve_scale(service)?;
        resolve_variables(service, environment, budget).map_err(ComposeError::new)?;
        depend_on_links(service);
        if service.get("pull_policy") == Some(&json!("if_not_present")) {
            service.insert("pull_policy".to_owned(), "missing".into());
        }
        if let Some(build) = service.get_mut("build").and_then(Value::as_object_mut)
            && !build.contains_key("dockerfile_inline")
        {
            build.entry("dockerfile").or_insert_with(|| "Dockerfile".into());
        }
        if service.contains_key("network_mode") || service.contains_key("provider") {
            continue;
        }
        let networks = service.entry("networks").or_insert(Value::Null);
        if networks.as_object().is_none_or(Map::is_empty) {
            *networks = json!({"default": null});
        }
        uses_default |= networks.get("default").is_some();
    }
    if uses_default && model["networks"].get("default").is_none() {
        model["networks"]["default"] = Value::Null;
    }
    for kind in ["networks", "volumes", "secrets", "configs"] {
        let Some(objects) = model.get_mut(kind).and_then(Value::as_object_mut) else { continue };
        for (key, object) in objects {
            if object.is_null() {
                *object = json!({});
            }
            let is_external = object["external"] == json!(true);
            if object["name"].is_null() {
                let own = if is_external { key.clone() } else { format!("{name}_{key}") };
                object["name"] = own.into();
            }
            if let Some(value) = object["environment"].as_str().and_then(|it| environment.get(it)) {
                budget.spend(value.len()).map_err(ComposeError::new)?;
                if kind == "configs" {
                    object["content"] = value.clone().into();
                }
            }
        }
    }
    if let Some(directory) = directory {
        resolve_paths(model, directory);
        if let Some(home) = environment.get("HOME") {
            expand_home(model, home);
        }
    }
    Ok(())
}

/// `scale` is an alias of `deploy.replicas`.
fn resolve_scale(service: &mut Map<String, Value>) -> Result<(), ComposeError> {
    let Some(scale) = service.get("scale").filter(|scale| !scale.is_null()).cloned() else {
        return Ok(());
    };
    let Some(deploy) = service.get_mut("deploy").and_then(Value::as_object_mut) else {
        return Ok(());
    };
    match deploy.get("replicas").filter(|replicas| !replicas.is_null()) {
        Some(replicas) if *replicas != scale => {
            let reason = format!(
                "scale ({scale}) conflicts with deploy.replicas ({replicas}): set only one"
            );
            Err(ComposeError::new(reason))
        }
        _ => {
            deploy.insert("replicas".to_owned(), scale);
            Ok(())
        }
    }
}

/// A variable without a value inherits it from the environment.
fn resolve_variables(
    service: &mut Map<String, Value>,
    environment: &Environment,
    budget: &mut Budget,
) -> Result<(), String> {
    let mut resolve = |variables: Value| -> Result<_, String> {
        let mut variables = mapping(variables);
        for (name, value) in variables.iter_mut().filter(|(_, value)| value.is_null()) {
            budget.spend(environment.get(name).map_or(0, String::len))?;
            *value = environment.get(name).cloned().into();
        }
        Ok(variables)
    };
    if let Some(variables) = service.remove("environment") {
        service.insert("environment".to_owned(), resolve(variables)?.into());
    }
    if let Some(build) = service.get_mut("build").and_then(Value::as_object_mut)
        && let Some(arguments) = build.remove("args")
    {
        let mut arguments = resolve(arguments)?;
        arguments.retain(|_, value| !value.is_null());
        build.insert("args".to_owned(), arguments.into());
    }
    Ok(())
}

/// Adds implicit dependencies on the services that this one links to or shares resources with.
fn depend_on_links(service: &mut Map<String, Value>) {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let first = |value: String| value.split(':').next().unwrap_or_default().to_owned();
    let list = |key: &str| service.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    let mut dependencies: Vec<(String, bool)> =
        list("links").iter().filter_map(text).map(|link| (first(link), true)).collect();
    for key in ["network_mode", "ipc", "pid", "uts", "cgroup"] {
        let shared = service.get(key).and_then(Value::as_str);
        let shared = shared.and_then(|shared| shared.strip_prefix("service:"));
        dependencies.extend(shared.map(|shared| (shared.to_owned(), true)));
    }
    let volumes = list("volumes_from").iter().filter_map(text).collect::<Vec<_>>();
    let volumes = volumes.into_iter().filter(|from| !from.starts_with("container:"));
    dependencies.extend(volumes.map(|from| (first(from), false)));
    if dependencies.is_empty() {
        return;
    }
    let known = service.entry("depends_on").or_insert_with(|| json!({}));
    for (name, restarts) in dependencies {
        if known.get(&name).is_none() {
            known[&name] =
                json!({"condition": "service_started", "restart": restarts, "required": true});
        }
    }
}

/// Expands `~` to the deploying user's home directory.
fn expand_home(model: &mut Value, home: &str) {
    let mounts = services(model).filter_map(|service| service.get_mut("volumes"));
    for mount in mounts.filter_map(Value::as_array_mut).flatten() {
        let source = mount["source"].as_str().and_then(|source| source.strip_prefix('~'));
        if let Some(rest) = source.filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            mount["source"] = volume::clean(&format!("{home}{rest}")).into();
        }
    }
}

/// The relative sources of bind mounts, normalized, by the absolute form that they get in
/// `directory`.
pub(crate) fn relative_paths(model: &Value, directory: &Path) -> BTreeMap<String, String> {
    let services = model["services"].as_object().into_iter().flat_map(Map::values);
    let mounts = services.filter_map(|service| service["volumes"].as_array()).flatten();
    let sources = mounts.filter(|it| it["type"] == "bind").filter_map(|it| it["source"].as_str());
    let is_relative = |source: &&str| {
        !source.starts_with(['/', '~', '\\']) && source.as_bytes().get(1) != Some(&b':')
    };
    let forms = |source: &str| {
        let clean = volume::clean_local(Path::new(source));
        let prefix = if matches!(clean.split('/').next(), Some("." | "..")) { "" } else { "./" };
        (volume::clean_local(&directory.join(source)), format!("{prefix}{clean}"))
    };
    sources.filter(is_relative).map(forms).collect()
}

/// Resolves relative paths against `directory`.
pub(crate) fn resolve_paths(model: &mut Value, directory: &Path) {
    let resolve_path = |path: &mut Value| {
        let Some(text) = path.as_str() else { return };
        let is_remote = text.contains("://") || text.starts_with("git@") || text.starts_with('~');
        // Windows does not consider a node's path, such as `/etc/localtime`, absolute.
        if !Path::new(text).has_root() && !is_remote {
            *path = volume::clean_local(&directory.join(text)).into();
        }
    };
    for service in services(model) {
        if let Some(context) = service.get_mut("build").and_then(|build| build.get_mut("context")) {
            resolve_path(context);
        }
        for file in service.get_mut("env_file").and_then(Value::as_array_mut).into_iter().flatten()
        {
            if let Some(path) = file.get_mut("path") {
                resolve_path(path);
            }
        }
        let mounts = service.get_mut("volumes").and_then(Value::as_array_mut);
        for mount in mounts.into_iter().flatten().filter(|mount| mount["type"] == "bind") {
            if let Some(source) = mount.get_mut("source") {
                resolve_path(source);
            }
        }
    }
    for kind in ["secrets", "configs"] {
        let objects = model.get_mut(kind).and_then(Value::as_object_mut);
        for object in objects.into_iter().flat_map(Map::values_mut) {
            if let Some(file) = object.get_mut("file") {
                resolve_path(file);
            }
        }
    }
}
