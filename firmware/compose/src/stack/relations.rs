//! References between services, collected in one pass.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::tree::{entries, items};

/// A model, with indexes by service name.
pub(super) struct Relations<'a> {
    pub(super) stack: &'a str,
    pub(super) model: &'a Value,
    /// The services whose completion another one waits for.
    pub(super) awaited: BTreeSet<&'a str>,
    /// The aliases that `links` give to each service.
    pub(super) link_aliases: BTreeMap<&'a str, Vec<&'a str>>,
    /// The service of each `container_name`.
    containers: BTreeMap<&'a str, &'a str>,
}

/// The network namespace of a service.
pub(super) enum NetworkMode<'a> {
    /// Its own, on the networks that it lists.
    Own,
    /// `host`, `none`, `bridge` or the name of an existing network.
    Named(&'a str),
    /// That of another service or container, by its name in the cluster.
    Shared(String),
}

impl<'a> Relations<'a> {
    pub(super) fn of(stack: &'a str, model: &'a Value) -> Self {
        let mut found = Self {
            stack,
            model,
            awaited: BTreeSet::new(),
            link_aliases: BTreeMap::new(),
            containers: BTreeMap::new(),
        };
        for (name, service) in entries(&model["services"]) {
            let awaited = entries(&service["depends_on"])
                .filter(|(_, it)| it["condition"] == "service_completed_successfully");
            found.awaited.extend(awaited.map(|(name, _)| name.as_str()));
            for (target, alias) in
                items(&service["links"]).filter_map(|it| it.as_str()?.split_once(':'))
            {
                found.link_aliases.entry(target).or_default().push(alias);
            }
            found
                .containers
                .extend(service["container_name"].as_str().map(|it| (it, name.as_str())));
        }
        found
    }

    /// Follows `network_mode` to the service that owns the namespace.
    pub(super) fn network_mode(&self, mut service: &'a Value) -> Result<NetworkMode<'a>, String> {
        let (mut found, mut seen) = (NetworkMode::Own, BTreeSet::new());
        while let Some(mode) = service["network_mode"].as_str() {
            let owner = match mode.split_once(':') {
                Some(("service", name)) => name,
                Some(("container", name)) => match self.containers.get(name) {
                    Some(name) => name,
                    None => return Ok(NetworkMode::Shared(name.to_owned())),
                },
                _ if seen.is_empty() || mode == "host" => {
                    return Ok(NetworkMode::Named(if mode == "default" { "bridge" } else { mode }));
                }
                _ => break,
            };
            service = self.model["services"]
                .get(owner)
                .ok_or_else(|| format!("undefined service `{owner}`"))?;
            if !seen.insert(owner) {
                return Err(format!("circular reference through service `{owner}`"));
            }
            found = NetworkMode::Shared(format!("{}_{owner}", self.stack));
        }
        Ok(found)
    }

    /// The cluster's names for the entries of `volumes_from`, and whether each is read-only.
    pub(super) fn volumes_from(&self, service: &Value) -> Vec<(String, bool)> {
        let entries = items(&service["volumes_from"]).filter_map(Value::as_str).map(|entry| {
            let source =
                entry.strip_suffix(":ro").or_else(|| entry.strip_suffix(":rw")).unwrap_or(entry);
            let qualified = |name: &str| format!("{}_{name}", self.stack);
            let name = match source.strip_prefix("container:") {
                Some(name) => {
                    self.containers.get(name).map_or_else(|| name.to_owned(), |it| qualified(it))
                }
                None => qualified(source),
            };
            (name, entry.ends_with(":ro"))
        });
        entries.collect()
    }
}
