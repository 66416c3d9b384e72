//! Merging of Compose files: later files extend or override earlier ones.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::{
    error::ComposeError,
    key_path::{self, KeyPath, next},
    shape::text,
};

/// A merge rule that overrides the default for a key.
#[derive(Debug, Clone, Copy)]
enum Rule {
    /// The later value wins.
    Replace,
    /// Mappings count as lists of `key=value`; the lists are joined.
    Join,
    /// Lists count as mappings of keys; the mappings are merged.
    Keys,
    /// Merged if both have the same driver; otherwise the later value wins.
    SameDriver,
    /// A string is shorthand for the build context.
    Build,
}

const RULES: &[(&str, Rule)] = &[
    ("networks.*.labels", Rule::Join),
    ("volumes.*.labels", Rule::Join),
    ("services.*.annotations", Rule::Join),
    ("services.*.build", Rule::Build),
    ("services.*.build.args", Rule::Join),
    ("services.*.build.labels", Rule::Join),
    ("services.*.command", Rule::Replace),
    ("services.*.depends_on", Rule::Keys),
    ("services.*.deploy.labels", Rule::Join),
    ("services.*.dns", Rule::Join),
    ("services.*.dns_opt", Rule::Join),
    ("services.*.dns_search", Rule::Join),
    ("services.*.entrypoint", Rule::Replace),
    ("services.*.env_file", Rule::Join),
    ("services.*.label_file", Rule::Join),
    ("services.*.environment", Rule::Join),
    ("services.*.extra_hosts", Rule::Join),
    ("services.*.healthcheck.test", Rule::Replace),
    ("services.*.labels", Rule::Join),
    ("services.*.logging", Rule::SameDriver),
    ("services.*.networks", Rule::Keys),
    ("services.*.sysctls", Rule::Join),
    ("services.*.tmpfs", Rule::Join),
    ("services.*.ulimits.*", Rule::Replace),
];

/// Merges a later value into an earlier one.
pub(crate) fn merge(
    earlier: Value,
    later: Value,
    key_path: &KeyPath,
) -> Result<Value, ComposeError> {
    match key_path::find(RULES, key_path) {
        Some(Rule::Replace) => return Ok(later),
        Some(Rule::Join) => {
            let mut all = as_list(earlier);
            all.extend(as_list(later));
            return Ok(all.into());
        }
        Some(Rule::Keys) => return mappings(as_keys(earlier), as_keys(later), key_path),
        Some(Rule::Build) => {
            let expand = |build| match build {
                Value::String(context) => json!({"context": context}),
                other => other,
            };
            return mappings(as_keys(expand(earlier)), as_keys(expand(later)), key_path);
        }
        Some(Rule::SameDriver) => {
            let (one, other) = (earlier.get("driver"), later.get("driver"));
            if one.is_some() && other.is_some() && one != other {
                return Ok(later);
            }
        }
        None => {}
    }
    match (earlier, later) {
        (earlier, Value::Null) => Ok(earlier),
        (Value::Object(earlier), Value::Object(later)) => mappings(earlier, later, key_path),
        (Value::Array(mut earlier), Value::Array(later)) => {
            // Skip duplicates.
            let known: BTreeSet<String> = earlier.iter().map(Value::to_string).collect();
            earlier
                .extend(later.into_iter().filter(|element| !known.contains(&element.to_string())));
            Ok(earlier.into())
        }
        (Value::Object(_), _) | (Value::Array(_), _) => {
            Err(ComposeError::at(key_path, "cannot merge values of different types from two files"))
        }
        (_, later) => Ok(later),
    }
}

fn mappings(
    mut earlier: Map<String, Value>,
    later: Map<String, Value>,
    key_path: &KeyPath,
) -> Result<Value, ComposeError> {
    for (key, value) in later {
        let merged = match earlier.remove(&key) {
            Some(known) => merge(known, value, &next(key_path, &key))?,
            None => value,
        };
        earlier.insert(key, merged);
    }
    Ok(earlier.into())
}

fn as_list(value: Value) -> Vec<Value> {
    match value {
        Value::Array(list) => list,
        Value::Null => Vec::new(),
        Value::Object(mapping) => {
            let entry = |(key, value): (String, Value)| match value {
                Value::Null => vec![key],
                Value::Array(all) => all.iter().map(|it| format!("{key}={}", text(it))).collect(),
                other => vec![format!("{key}={}", text(&other))],
            };
            let mut entries: Vec<String> = mapping.into_iter().flat_map(entry).collect();
            entries.sort();
            entries.into_iter().map(Value::String).collect()
        }
        other => vec![other],
    }
}

fn as_keys(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(mapping) => mapping,
        Value::Array(list) => {
            let key = |key: Value| Some((key.as_str()?.to_owned(), Value::Null));
            list.into_iter().filter_map(key).collect()
        }
        _ => Map::new(),
    }
}

/// Removes the keys that a later file resets or overrides.
pub(crate) fn apply_resets(value: &mut Value, key_paths: &BTreeSet<KeyPath>, parent: &KeyPath) {
    let Value::Object(mapping) = value else { return };
    if key_paths.is_empty() {
        return;
    }
    mapping.retain(|key, value| {
        let key_path = next(parent, key);
        let is_kept = !key_paths.contains(&key_path);
        if is_kept {
            apply_resets(value, key_paths, &key_path);
        }
        is_kept
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_file_extends_or_overrides_an_earlier_one() {
        let earlier = json!({"services": {"web": {
            "command": ["a"], "environment": {"A": 1, "B": null}, "ports": ["80"],
            "networks": ["one"], "image": "old", "group_add": ["a", "b"],
        }}});
        let later = json!({"services": {"web": {
            "command": "b", "environment": ["A=2"], "ports": ["81"],
            "networks": {"two": {"aliases": ["x"]}}, "image": "new", "group_add": ["b", "c"],
        }}});
        let merged = merge(earlier, later, &KeyPath::new()).expect("valid");
        assert_eq!(
            merged["services"]["web"],
            json!({
                "command": "b", "environment": ["A=1", "B", "A=2"], "ports": ["80", "81"],
                "networks": {"one": null, "two": {"aliases": ["x"]}}, "image": "new",
                "group_add": ["a", "b", "c"],
            })
        );
        let clash = merge(json!({"services": {}}), json!({"services": []}), &KeyPath::new());
        assert!(clash.is_err_and(|error| error.key_path == "services"));
    }
}
