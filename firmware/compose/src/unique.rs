//! List deduplication: the last entry wins.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::key_path::{self, KeyPath, next};

/// Returns the deduplication key of an entry, if it has one.
type Key = fn(&Value) -> Option<String>;

const LISTS: &[(&str, Key)] = &[
    ("networks.*.labels", name),
    ("networks.*.ipam.options", name),
    ("services.*.annotations", name),
    ("services.*.build.args", name),
    ("services.*.build.labels", name),
    ("services.*.cap_add", name),
    ("services.*.cap_drop", name),
    ("services.*.configs", |value| file(value, "")),
    ("services.*.deploy.labels", name),
    ("services.*.devices", target),
    ("services.*.dns", name),
    ("services.*.dns_opt", name),
    ("services.*.dns_search", name),
    ("services.*.env_file", path),
    ("services.*.environment", name),
    ("services.*.expose", name),
    ("services.*.labels", name),
    ("services.*.links", name),
    ("services.*.networks.*.aliases", name),
    ("services.*.ports", port),
    ("services.*.profiles", name),
    ("services.*.secrets", |value| file(value, "/run/secrets")),
    ("services.*.sysctls", name),
    ("services.*.tmpfs", name),
    ("services.*.volumes", target),
];

/// Keeps the last duplicate, at the position of the first.
pub(crate) fn deduplicate(value: &mut Value, key_path: &KeyPath) {
    match value {
        Value::Object(mapping) => {
            mapping.iter_mut().for_each(|(key, value)| deduplicate(value, &next(key_path, key)));
        }
        Value::Array(list) => {
            let Some(key) = key_path::find(LISTS, key_path) else { return };
            let mut indexes = BTreeMap::new();
            let mut kept: Vec<Value> = Vec::with_capacity(list.len());
            for element in list.drain(..) {
                let end = kept.len();
                match key(&element).map(|key| *indexes.entry(key).or_insert(end)) {
                    Some(at) if at < end => kept[at] = element,
                    _ => kept.push(element),
                }
            }
            *list = kept;
        }
        _ => {}
    }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Null => None,
        other => Some(other.to_string()),
    }
}

fn name(value: &Value) -> Option<String> {
    let text = text(value)?;
    Some(text.split('=').next().unwrap_or_default().to_owned())
}

fn target(value: &Value) -> Option<String> {
    match value {
        Value::Object(mount) => text(mount.get("target")?),
        Value::String(mount) => {
            let parts: Vec<&str> = mount.split(':').collect();
            Some((*parts.get(1).or_else(|| parts.first())?).to_owned())
        }
        _ => None,
    }
}

fn path(value: &Value) -> Option<String> {
    text(value.get("path").unwrap_or(value))
}

fn file(value: &Value, directory: &str) -> Option<String> {
    match value {
        Value::Object(file) => match file.get("target") {
            Some(target) => text(target),
            None => Some(format!("{directory}/{}", text(file.get("source")?)?)),
        },
        other => Some(format!("{directory}/{}", text(other)?)),
    }
}

fn port(value: &Value) -> Option<String> {
    let Value::Object(port) = value else { return text(value) };
    let part = |key: &str, default: &str| {
        port.get(key).and_then(text).unwrap_or_else(|| default.to_owned())
    };
    let target = text(port.get("target")?)?;
    let (address, published) = (part("host_ip", "0.0.0.0"), part("published", ""));
    Some(format!("{address}:{published}:{target}/{}", part("protocol", "tcp")))
}
