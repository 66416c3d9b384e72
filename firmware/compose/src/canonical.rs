//! Expansion of short syntax to long syntax.

use serde_json::{Map, Value, json};

use crate::{
    error::ComposeError,
    key_path::{self, ELEMENT, KeyPath, next},
    port, volume,
};

/// Maximum number of published ports across all services.
const PORTS_MAX: usize = 70_000;

type Rule = fn(Value) -> Result<Value, String>;

/// The keys that have a short syntax.
const RULES: &[(&str, Rule)] = &[
    ("services.*.build", |value| named(value, "context")),
    ("services.*.configs.[]", |value| named(value, "source")),
    ("services.*.depends_on", dependencies),
    ("services.*.devices.[]", device),
    ("services.*.dns", list),
    ("services.*.dns_search", list),
    ("services.*.tmpfs", list),
    ("services.*.env_file", environment_files),
    ("services.*.label_file", list),
    ("services.*.extends", |value| named(value, "service")),
    ("services.*.networks", keys),
    ("services.*.ports", ports),
    ("services.*.secrets.[]", |value| named(value, "source")),
    ("services.*.volumes.[]", mount),
    ("volumes.*", external),
    ("networks.*", external),
    ("secrets.*", external),
    ("configs.*", external),
    ("include.[]", |value| named(value, "path")),
];

/// Expands all short syntax below `key_path`.
pub(crate) fn expand_short_syntax(
    value: &mut Value,
    key_path: &KeyPath,
) -> Result<(), ComposeError> {
    if let Some(rule) = key_path::find(RULES, key_path) {
        let expanded = rule(value.take());
        *value = expanded.map_err(|reason| ComposeError::at(key_path, reason))?;
        return Ok(());
    }
    match value {
        Value::Object(mapping) => mapping
            .iter_mut()
            .try_for_each(|(key, value)| expand_short_syntax(value, &next(key_path, key))),
        Value::Array(elements) => {
            let element = next(key_path, ELEMENT);
            elements.iter_mut().try_for_each(|value| expand_short_syntax(value, &element))
        }
        _ => Ok(()),
    }
}

/// Limits the number of published ports, because a short range can expand to thousands.
pub(crate) fn check_ports(model: &Value) -> Result<(), ComposeError> {
    let mut all = 0;
    for (name, service) in model["services"].as_object().into_iter().flatten() {
        let ports = service["ports"].as_array().into_iter().flatten();
        all += ports.map(|port| port.as_str().map_or(1, port::count)).sum::<usize>();
        if all > PORTS_MAX {
            let key_path = ["services".to_owned(), name.clone(), "ports".to_owned()];
            return Err(ComposeError::at(
                &key_path,
                format!("too many ports: the limit is {PORTS_MAX}"),
            ));
        }
    }
    Ok(())
}

/// Fills in defaults for omitted keys.
pub(crate) fn fill_defaults(model: &mut Value) {
    for service in services(model) {
        if let Some(build) = service.get_mut("build").and_then(Value::as_object_mut) {
            build.entry("context").or_insert_with(|| ".".into());
        }
        for port in list_objects(service, "ports") {
            port.entry("protocol").or_insert_with(|| "tcp".into());
            port.entry("mode").or_insert_with(|| "ingress".into());
        }
        for secret in list_objects(service, "secrets") {
            let source = secret.get("source").and_then(Value::as_str).unwrap_or_default();
            let target = format!("/run/secrets/{source}");
            secret.entry("target").or_insert_with(|| target.into());
        }
        for mount in list_objects(service, "volumes") {
            if let Some(bind) = mount.get_mut("bind").and_then(Value::as_object_mut) {
                bind.entry("create_host_path").or_insert(true.into());
            }
        }
    }
}

/// The services of a model.
pub(crate) fn services(model: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    let services = model.get_mut("services").and_then(Value::as_object_mut);
    services.into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut)
}

/// The objects in a list of a service.
fn list_objects<'a>(
    service: &'a mut Map<String, Value>,
    key: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    let list = service.get_mut(key).and_then(Value::as_array_mut);
    list.into_iter().flatten().filter_map(Value::as_object_mut)
}

/// The message for a value of the wrong type.
pub(crate) fn type_error(value: &Value, expected: &str) -> String {
    // A misplaced block or assignment may hold passwords.
    match value {
        Value::Object(_) => format!("expected a {expected}, found a mapping"),
        Value::Array(_) => format!("expected a {expected}, found a list"),
        Value::String(text) if text.contains(['=', '@']) => {
            format!("expected a {expected}, found a string")
        }
        _ => format!("invalid value `{value}`: expected a {expected}"),
    }
}

fn list(value: Value) -> Result<Value, String> {
    Ok(if value.is_string() { json!([value]) } else { value })
}

fn named(value: Value, key: &str) -> Result<Value, String> {
    match value {
        Value::String(name) => Ok(json!({key: name})),
        Value::Object(_) => Ok(value),
        other => Err(type_error(&other, "mapping")),
    }
}

fn keys(value: Value) -> Result<Value, String> {
    let Value::Array(list) = value else { return Ok(value) };
    let key = |key: Value| match key {
        Value::String(key) => Ok((key, Value::Null)),
        other => Err(type_error(&other, "name")),
    };
    list.into_iter().map(key).collect::<Result<Map<_, _>, _>>().map(Value::Object)
}

fn dependencies(value: Value) -> Result<Value, String> {
    let Value::Object(mut all) = keys(value)? else {
        return Err("expected a list of services or a mapping".to_owned());
    };
    for (name, dependency) in &mut all {
        if dependency.is_null() {
            *dependency = json!({});
        }
        let Some(dependency) = dependency.as_object_mut() else {
            return Err(format!("the entry for `{name}` must be a mapping"));
        };
        dependency.entry("condition").or_insert_with(|| "service_started".into());
        dependency.entry("required").or_insert(true.into());
    }
    Ok(all.into())
}

fn device(value: Value) -> Result<Value, String> {
    let Value::String(text) = &value else { return Ok(value) };
    let mut parts: Vec<&str> = text.split(':').collect();
    // USB device names contain colons: `usb:10c4:ea60`.
    if parts[0] == "usb" && parts.len() > 2 {
        let name = &text[..parts[..3].join(":").len()];
        parts.splice(..3, [name]);
    }
    let (source, target, permissions) = match parts[..] {
        [source] => (source, source, "rwm"),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => return Err(format!("`{text}` has too many colons")),
    };
    Ok(json!({"source": source, "target": target, "permissions": permissions}))
}

fn environment_files(value: Value) -> Result<Value, String> {
    let files = match value {
        Value::Array(files) => files,
        other => vec![other],
    };
    let file = |file: Value| {
        let mut file = named(file, "path")?;
        if file.get("required").is_none() {
            file["required"] = true.into();
        }
        Ok(file)
    };
    files.into_iter().map(file).collect::<Result<Vec<_>, String>>().map(Value::Array)
}

fn ports(value: Value) -> Result<Value, String> {
    let Value::Array(entries) = value else { return Err(type_error(&value, "list of ports")) };
    let mut all = Vec::new();
    for entry in entries {
        match entry {
            Value::Object(_) => all.push(entry),
            Value::String(text) => all.extend(port::ports(&text)?),
            Value::Number(number) => all.extend(port::ports(&number.to_string())?),
            other => return Err(type_error(&other, "port")),
        }
    }
    Ok(all.into())
}

fn mount(value: Value) -> Result<Value, String> {
    match value {
        Value::String(text) => volume::mount(&text),
        Value::Object(_) => Ok(value),
        other => Err(type_error(&other, "mount")),
    }
}

/// Converts the legacy `external: {name: x}` to `name: x` and `external: true`.
fn external(value: Value) -> Result<Value, String> {
    let Value::Object(mut object) = value else {
        return if value.is_null() { Ok(value) } else { Err(type_error(&value, "mapping")) };
    };
    if let Some(Value::Object(old)) = object.get("external") {
        let name = old.get("name").cloned();
        object.insert("external".to_owned(), true.into());
        if let Some(name) = name {
            object.entry("name").or_insert(name);
        }
    }
    Ok(object.into())
}
