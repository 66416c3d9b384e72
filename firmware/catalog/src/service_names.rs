//! The names of an entry's services in the stack.
//!
//! A service keeps its name when the entry renames it, because anonymous volumes, backups and the
//! administrator's edits depend on that name. The entry's name becomes an alias.

use std::collections::BTreeMap;

use bramble_cluster::{database::split_image, limits::NAME_BYTES};
use serde_json::{Value, json};

use crate::{
    installed::Installed,
    text::{add, fields, map_strings, numbered, slug, string},
};

/// The names in the stack, by those in the entry.
pub(crate) type Names = BTreeMap<String, String>;

pub(crate) fn choose(document: &Value, stack: &str, installed: &Installed) -> Names {
    let (services, record) = (&document["services"], &installed.record);
    let (mut names, removed): (Names, Names) =
        record.services.clone().into_iter().partition(|(name, _)| services.get(name).is_some());
    let added = Vec::from_iter(fields(services).filter(|(name, _)| !names.contains_key(*name)));
    let space = NAME_BYTES.saturating_sub(stack.len() + 1);
    for (name, service) in &added {
        let is_alike = |other: &Value| {
            split_image(string(&other["image"])).0 == split_image(string(&service["image"])).0
        };
        let former =
            Vec::from_iter(removed.values().filter(|it| is_alike(&record.base["services"][*it])));
        let chosen = match former[..] {
            [former] if added.iter().filter(|it| is_alike(it.1)).count() == 1 => former.clone(),
            _ => {
                let fits = name.len() <= space && !name.contains('.');
                let wanted =
                    if fits { (*name).clone() } else { slug(name, space.saturating_sub(3)) };
                // A service that the administrator added must not lend its privileges.
                numbered(&wanted, '-', |it| {
                    installed.model["services"].get(it).is_some()
                        || names.values().chain(removed.values()).any(|taken| taken == it)
                        || (it != name.as_str() && services.get(it).is_some())
                })
            }
        };
        names.insert((*name).clone(), chosen);
    }
    names
}

/// Renames the services of a document, and the references between them.
pub(crate) fn apply(document: &mut Value, names: &Names) {
    let new = |name: &str| names.get(name).map_or(name, String::as_str).to_owned();
    for (name, service) in fields(&document["services"].take()) {
        let mut service = service.clone();
        if new(name) != *name {
            add_alias(&mut service, name);
        }
        if let Some(all) = service.get_mut("depends_on") {
            *all = fields(all).map(|(name, it)| (new(name), it.clone())).collect();
        }
        if let Some(owner) = string(&service["network_mode"]).strip_prefix("service:") {
            service["network_mode"] = format!("service:{}", new(owner)).into();
        }
        if let Some(all) = service.get_mut("volumes_from") {
            map_strings(all, &mut |text| {
                let mode = if text.ends_with(":ro") { ":ro" } else { "" };
                new(text.split(':').next().unwrap_or(text)) + mode
            });
        }
        document["services"][new(name)] = service;
    }
}

/// Adds a DNS name on all networks of a service.
pub(crate) fn add_alias(service: &mut Value, alias: &str) {
    if service.get("network_mode").is_some() {
        return;
    }
    if service["networks"].is_null() {
        service["networks"] = json!({"default": {}});
    }
    for (_, network) in service["networks"].as_object_mut().into_iter().flatten() {
        add(&mut network["aliases"], alias);
    }
}
