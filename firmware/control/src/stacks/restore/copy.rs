//! Turns a saved stack into a copy that can run beside the original.
//!
//! Whatever the two would share is renamed, dropped with a warning, or refused.

mod data;

use std::{collections::BTreeSet, mem::take};

use bramble_api_types::{
    network::{Ipam, NewNetwork},
    network_labels::{ADDRESSES_LABEL, HOST_IPS_LABEL},
    service::ServiceSpec,
    stack::StackSpec,
};
use bramble_cluster::{
    BACKUP_KEEP_LABEL, BACKUP_LABEL, BACKUP_TARGET_LABEL, CONTAINER_NAME_LABEL, DEVICES_LABEL,
    Labels, NETWORK_OF_LABEL, RESTORED_FROM_LABEL, STACK_LABEL,
    ingress::{PUBLIC_LABEL, ROUTE_LABEL},
};
use bramble_compose::stack::DEPENDS_LABEL;

use super::saved::SavedStack;

/// Labels that stay with the original, each with the words for the warning.
const EXCLUSIVE_LABELS: [(&str, Option<&str>); 10] = [
    (BACKUP_LABEL, Some("backup schedule")),
    (BACKUP_TARGET_LABEL, None),
    (BACKUP_KEEP_LABEL, None),
    (RESTORED_FROM_LABEL, None),
    ("bramble.adopted", None),
    (ROUTE_LABEL, Some("routes")),
    (PUBLIC_LABEL, None),
    (CONTAINER_NAME_LABEL, Some("container names")),
    (ADDRESSES_LABEL, Some("fixed addresses")),
    (DEVICES_LABEL, Some("devices")),
];
/// Proxies other than the ingress find their backends by labels with these prefixes.
const PROXY_PREFIXES: [&str; 2] = ["traefik.", "caddy"];

/// The conversion of one stack.
struct Renamer<'a> {
    old: &'a str,
    new: &'a str,
    original: &'a StackSpec,
    /// The kinds of settings that were dropped.
    dropped: BTreeSet<&'static str>,
    warnings: BTreeSet<String>,
}

/// Gives the stack `old` the name `new`.
pub(super) fn rename(saved: &mut SavedStack, old: &str, new: &str) -> Result<(), String> {
    check_name(old, new)?;
    // The Compose files are left out: deploying them would undo the separation.
    let original = &take(&mut saved.spec);
    let mut renamer =
        Renamer { old, new, original, dropped: BTreeSet::new(), warnings: BTreeSet::new() };
    saved.spec.services.clone_from(&original.services);
    saved.spec.secrets.clone_from(&original.secrets);
    saved.spec.configs.clone_from(&original.configs);
    data::relocate(&mut renamer, saved)?;
    for object in saved.spec.secrets.iter_mut().chain(&mut saved.spec.configs) {
        object.name = renamer.name(&object.name);
        renamer.relabel(&mut object.labels);
    }
    for network in &saved.external.networks {
        renamer
            .warnings
            .insert(format!("the copy has a private network in place of {}", network.name));
    }
    let networks = original.networks.iter().cloned().chain(take(&mut saved.external.networks));
    saved.spec.networks = networks.map(|network| renamer.network(network)).collect();
    for service in &mut saved.spec.services {
        renamer.isolate(service).map_err(|reason| format!("service {} {reason}", service.name))?;
        renamer.service(service);
    }
    saved.warnings.extend(renamer.warnings);
    if !renamer.dropped.is_empty() {
        let dropped = Vec::from_iter(renamer.dropped).join(", ");
        saved.warnings.push(format!("these stay with the original: {dropped}"));
    }
    saved.warnings.push(
        "the copy keeps the original's passwords, and can reach any outside server in its settings"
            .to_owned(),
    );
    Ok(())
}

fn check_name(old: &str, new: &str) -> Result<(), String> {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    if !new.starts_with(is_plain)
        || !new.chars().all(|letter| is_plain(letter) || "-_".contains(letter))
    {
        return Err(format!("invalid stack name `{new}`: use lowercase letters, digits, - and _"));
    }
    if old == new {
        return Err("the copy needs a different name".to_owned());
    }
    Ok(())
}

impl Renamer<'_> {
    /// Explicit names get another separator, so `data` and `shop_data` remain distinct.
    fn name(&self, name: &str) -> String {
        match name.strip_prefix(self.old).filter(|rest| rest.starts_with(['_', '.'])) {
            Some(rest) => format!("{}{rest}", self.new),
            None => format!("{}-{name}", self.new),
        }
    }

    /// The new name of one of the stack's services.
    fn own_service(&self, name: &str) -> Option<String> {
        let service = self.original.services.iter().find(|service| {
            service.name == name
                || service.labels.get(CONTAINER_NAME_LABEL).is_some_and(|own| own == name)
        });
        service.map(|service| self.name(&service.name))
    }

    fn relabel(&mut self, labels: &mut Labels) {
        labels.insert(STACK_LABEL.to_owned(), self.new.to_owned());
        for (key, setting) in EXCLUSIVE_LABELS {
            self.dropped.extend(labels.remove(key).and(setting));
        }
        let before = labels.len();
        labels.retain(|key, _| !PROXY_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
        self.dropped.extend((labels.len() < before).then_some("routes"));
    }

    fn network(&mut self, mut network: NewNetwork) -> NewNetwork {
        if matches!(network.driver.as_str(), "macvlan" | "ipvlan") {
            self.dropped.insert("LAN addresses");
            network.options.clear();
        }
        self.dropped.extend(network.ipam.config.first().map(|_| "subnets"));
        self.relabel(&mut network.labels);
        let name = self.name(&network.name);
        NewNetwork { name, driver: "overlay".to_owned(), ipam: Ipam::default(), ..network }
    }

    /// Moves a service to the copy's networks and to ports of its own.
    fn isolate(&mut self, service: &mut ServiceSpec) -> Result<(), String> {
        if let Some(owner) = service.labels.get_mut(NETWORK_OF_LABEL) {
            *owner = self.own_service(owner).ok_or_else(|| {
                format!("shares the network of {owner}, which is outside the stack")
            })?;
        }
        for attachment in &mut service.task_template.networks {
            match attachment.target.as_str() {
                "host" => {
                    return Err(
                        "uses the host network, where it would meet the original".to_owned()
                    );
                }
                "none" | "bridge" => {}
                network => {
                    attachment.target = self.name(network);
                    // Settings that name the original service must lead to its copy.
                    if !attachment.aliases.contains(&service.name) {
                        attachment.aliases.push(service.name.clone());
                    }
                }
            }
        }
        let is_restricted = service.labels.remove(HOST_IPS_LABEL).is_some();
        let Some(endpoint) = &mut service.endpoint_spec else { return Ok(()) };
        for mut port in take(&mut endpoint.ports) {
            port.published_port = 0;
            if is_restricted || port.publish_mode == "host" {
                self.dropped.insert("ports on a node's own addresses");
            } else if !endpoint.ports.contains(&port) {
                self.warnings.insert("the copy's published ports have new numbers".to_owned());
                endpoint.ports.push(port);
            }
        }
        Ok(())
    }

    fn service(&mut self, service: &mut ServiceSpec) {
        service.name = self.name(&service.name);
        self.relabel(&mut service.labels);
        if let Some(dependencies) = service.labels.get_mut(DEPENDS_LABEL) {
            let own = dependencies.split_whitespace().filter_map(|dependency| {
                let (name, condition) =
                    dependency.split_once('=').unwrap_or((dependency, "started"));
                Some(format!("{}={condition}", self.own_service(name)?))
            });
            *dependencies = Vec::from_iter(own).join(" ");
        }
        let container = &mut service.task_template.container_spec;
        self.relabel(&mut container.labels);
        let StackSpec { secrets, configs, .. } = self.original;
        let secrets = container.secrets.iter_mut().map(|file| (&mut file.secret_name, secrets));
        let configs = container.configs.iter_mut().map(|file| (&mut file.config_name, configs));
        for (name, own) in secrets.chain(configs) {
            if own.iter().any(|object| object.name == *name) {
                *name = self.name(name);
            }
        }
    }
}

#[cfg(test)]
mod tests;
