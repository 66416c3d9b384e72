//! Gives an entry networks of its own, so that it meets neither other stacks nor a second instance.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Entry;
use crate::{
    error::ReadError,
    service_names::add_alias,
    text::{fields, items, private_key, string},
};

const NETWORKS: usize = 16;
const ALIASES: usize = 64;

pub(super) fn read(entry: &mut Entry, model: &Value) -> Result<(), ReadError> {
    let (networks, services) = (&model["networks"], &model["services"]);
    ReadError::check(fields(networks).count(), NETWORKS, "networks")?;
    let is_segmented =
        fields(networks).count() > 1 || fields(networks).any(|(_, it)| it["internal"] == true);
    for (name, network) in fields(networks) {
        if !matches!(string(&network["driver"]), "" | "bridge" | "overlay" | "default") {
            let key_path = format!("networks.{name}.driver");
            return Err(ReadError::forbidden(key_path, "attach a network to a node's interfaces"));
        }
        if network["external"] == true || network["ipam"].get("config").is_some() {
            let note =
                format!("network {name} is private to the stack, and has allocated addresses");
            entry.notes.push(note);
        }
        if is_segmented {
            entry.document["networks"][private_key(name)] =
                json!({"internal": network["internal"] == true});
        }
    }
    for (name, service) in fields(services) {
        let kept = &mut entry.document["services"][name];
        if let Some(mode) = mode(name, services)? {
            kept["network_mode"] = mode.into();
        }
        for (network, _) in fields(&service["networks"]).filter(|_| is_segmented) {
            kept["networks"][private_key(network)] = json!({});
        }
        let aliases = aliases(name, services);
        ReadError::check(aliases.len(), ALIASES, "aliases for a service")?;
        aliases.into_iter().for_each(|alias| add_alias(kept, alias));
    }
    Ok(())
}

fn mode(name: &str, services: &Value) -> Result<Option<String>, ReadError> {
    let mode = string(&services[name]["network_mode"]);
    let owner = match mode.split_once(':').unwrap_or((mode, "")) {
        ("" | "bridge" | "default", "") => return Ok(None),
        (mode @ ("host" | "none"), "") => return Ok(Some(mode.to_owned())),
        ("service", owner) => fields(services).find(|it| it.0 == owner),
        ("container", owner) => fields(services).find(|it| it.1["container_name"] == owner),
        _ => None,
    };
    owner.map(|(owner, _)| Some(format!("service:{owner}"))).ok_or_else(|| {
        let key_path = format!("services.{name}.network_mode");
        ReadError::forbidden(key_path, "join a network outside its stack")
    })
}

/// A `container_name` becomes an alias, because the whole cluster would see that name.
fn aliases<'a>(name: &str, services: &'a Value) -> BTreeSet<&'a str> {
    let service = &services[name];
    let links = fields(services).flat_map(|(_, it)| items(&it["links"]));
    let links = links.filter_map(|it| string(it).strip_prefix(name)?.strip_prefix(':'));
    let declared = fields(&service["networks"]).flat_map(|(_, it)| items(&it["aliases"]));
    let all = declared.map(string).chain(links).chain(service["container_name"].as_str());
    all.filter(|alias| *alias != name).collect()
}
