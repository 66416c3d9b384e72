//! A three-way merge of Compose files. Where both sides changed a value, the administrator's stays.

use std::collections::BTreeSet;

use bramble_cluster::ingress::ROUTE_LABEL;
use bramble_compose::clean_path;
use serde_json::{Map, Value, json};

use crate::text::{fields, items, numbered, scalar, string};

/// Lists whose items are independent. Others, such as commands, are single values.
const LISTS: &[&str] = &[
    "aliases",
    "cap_add",
    "cap_drop",
    "configs",
    "devices",
    "dns",
    "extra_hosts",
    "group_add",
    "ports",
    "secrets",
    "security_opt",
    "tmpfs",
    "volumes",
];

/// A value in the base, the administrator's file and the new version.
type Sides<'a> = [Option<&'a Value>; 3];

/// Applies the changes from `base` to `new` to `edited`, and notes each conflict.
pub(crate) fn merge(base: &Value, edited: &Value, new: &Value, notes: &mut Vec<String>) -> Value {
    value(&[], [base, edited, new].map(Some), notes).unwrap_or_default()
}

fn value(key_path: &[&str], sides: Sides<'_>, notes: &mut Vec<String>) -> Option<Value> {
    let [base, edited, new] = sides;
    if base == new || edited == new {
        return edited.cloned();
    }
    // A port whose target changed has passed its number on.
    if base == edited || matches!((key_path, new), (["services", _, "ports", _], None)) {
        return new.cloned();
    }
    if matches!(key_path, ["services", _, "image"]) && is_overtaken(sides) {
        return new.cloned();
    }
    let key = key_path.last().copied().unwrap_or_default();
    // Half a service, or half a mount, is invalid.
    let is_whole = sides.contains(&None)
        && matches!(
            key_path,
            [_, _] | [_, _, "volumes" | "configs" | "secrets", _] | [_, _, "healthcheck"]
        );
    if let [Some(base), Some(edited), Some(new)] = sides.map(|it| as_mapping(key, it))
        && !is_whole
    {
        let keys = BTreeSet::from_iter(edited.keys().chain(new.keys()));
        let merged = Map::from_iter(keys.into_iter().filter_map(|key| {
            let sides = [&base, &edited, &new].map(|it| it.get(key));
            Some((key.clone(), value(&[key_path, &[key.as_str()]].concat(), sides, notes)?))
        }));
        return (!merged.is_empty() || !sides.contains(&None)).then(|| merged.into());
    }
    if LISTS.contains(&key) && sides.iter().flatten().all(|it| it.is_array()) {
        return Some(list(key_path, key, sides, notes));
    }
    if key == ROUTE_LABEL
        && let Some(routes) = routes(sides)
    {
        return Some(routes.into());
    }
    let verb = if new.is_some() { "changes" } else { "removes" };
    notes.push(format!(
        "{} keeps your edit, although the new version {verb} it",
        key_path.join(".")
    ));
    edited.cloned()
}

/// Whether the edit only took a newer tag early, as `stack update --tag` does.
fn is_overtaken(sides: Sides<'_>) -> bool {
    let [base, edited, new] = sides.map(|image| {
        let (repository, tag) = string(image?).split('@').next()?.rsplit_once(':')?;
        let (version, variant) = tag.split_once('-').unwrap_or((tag, ""));
        let numbers = version.trim_start_matches('v').split('.').map(|it| it.parse::<u64>().ok());
        let variant = variant.replace(|it: char| it.is_ascii_digit(), "");
        Some(((repository, variant), numbers.collect::<Option<Vec<_>>>()?))
    });
    let (Some(base), Some(edited), Some(new)) = (base, edited, new) else { return false };
    base.0 == edited.0 && base.1 <= edited.1 && edited.1 <= new.1
}

/// A mapping, also from the list syntax that some keys have. A missing one is empty.
fn as_mapping(key: &str, value: Option<&Value>) -> Option<Map<String, Value>> {
    let item = |item: &Value| {
        let text = item.as_str()?;
        let (name, value) = match (key, text.split_once('=')) {
            ("depends_on", _) => (text, json!({"condition": "service_started"})),
            ("networks", _) => (text, json!({})),
            (_, Some((name, value))) => (name, value.into()),
            (_, None) => (text, Value::Null),
        };
        Some((name.to_owned(), value))
    };
    match (key, value) {
        (_, None) => Some(Map::new()),
        (
            "depends_on" | "environment" | "labels" | "networks" | "sysctls",
            Some(Value::Array(all)),
        ) => all.iter().map(item).collect(),
        (_, Some(value)) => value.as_object().cloned(),
    }
}

fn list(key_path: &[&str], key: &str, sides: Sides<'_>, notes: &mut Vec<String>) -> Value {
    let (mut order, mut seen) = (Vec::new(), BTreeSet::new());
    let [edited, new, base] = [sides[1], sides[2], sides[0]].map(|list| {
        let mut all = Map::new();
        for item in list.into_iter().flat_map(items) {
            let name = identity(key, item);
            if all.get(&name) != Some(item) {
                let name = numbered(&name, '#', |it| all.contains_key(it));
                order.extend(seen.insert(name.clone()).then(|| name.clone()));
                all.insert(name, item.clone());
            }
        }
        all
    });
    let merge = |name: &String| {
        value(
            &[key_path, &[name.as_str()]].concat(),
            [&base, &edited, &new].map(|it| it.get(name)),
            notes,
        )
    };
    order.iter().filter_map(merge).collect()
}

/// What makes an item the same on all sides: usually its target in the container.
fn identity(key: &str, item: &Value) -> String {
    if fields(item).next().is_some() {
        let target = item.get("target").unwrap_or_else(|| &item["source"]);
        return clean_path(&scalar(target)) + if item["protocol"] == "udp" { "/udp" } else { "" };
    }
    let text = scalar(item);
    match key {
        "ports" => text.rsplit(':').next().unwrap_or(&text).trim_end_matches("/tcp").to_owned(),
        "volumes" | "devices" => {
            clean_path(text.rsplit(':').find(|it| it.starts_with('/')).unwrap_or(&text))
        }
        _ => text,
    }
}

/// The administrator's host names with the new version's port.
fn routes([base, edited, new]: Sides<'_>) -> Option<String> {
    let (old, new) = (string(base?).rsplit_once(':')?.1, string(new?).rsplit_once(':')?.1);
    let routes = edited?.as_str()?.split(',').map(|route| match route.trim().rsplit_once(':') {
        Some((host, port)) if port == old => format!("{host}:{new}"),
        _ => route.to_owned(),
    });
    Some(Vec::from_iter(routes).join(","))
}
