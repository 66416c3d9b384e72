//! The access to nodes and the cluster that an entry needs.

use std::collections::{BTreeMap, BTreeSet};

use bramble_compose::clean_path;
use serde_json::Value;

use crate::{
    mounts::{LOCAL_TIME, Mount, Source, below},
    questions::{Consent, ConsentKind, Facts},
    record::Record,
    text::{fields, is_word, items, string},
};

pub(crate) const UNCONFINED: &str = "seccomp:unconfined";
/// Every container has these, so entries add them only after dropping all.
const DEFAULT_CAPABILITIES: [&str; 8] =
    ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "SETGID", "SETUID"];
const SOCKETS: [&str; 4] = [
    "/run/docker.sock",
    "/var/run/docker.sock",
    "/run/bramble/bramble.sock",
    "/var/run/bramble/bramble.sock",
];
const NAMESPACES: [(&str, &str, &str); 3] = [
    ("network_mode", "host-network", "Use the node's network, including its local ports"),
    ("pid", "host-pid", "See and signal all processes of the node"),
    ("ipc", "host-ipc", "Use the node's shared memory"),
];

#[derive(Debug, Clone)]
pub(crate) struct Device {
    pub(crate) service: String,
    pub(crate) source: String,
    /// The item of `devices`.
    pub(crate) text: String,
}

impl Device {
    pub(crate) fn read(service: &str, device: &Value) -> Result<Self, String> {
        let source = clean_path(string(&device["source"]));
        let target = device["target"].as_str().unwrap_or(&source);
        let access = device["permissions"].as_str().unwrap_or("rwm");
        // A space would add a second device to the service's label.
        let are_plain = [source.as_str(), target, access].iter().all(|it| is_word(it, "/._-+"));
        if !are_plain || !source.starts_with("/dev/") {
            return Err(format!("invalid device `{source}:{target}`: expected a path in /dev"));
        }
        let text = format!("{source}:{target}:{access}").trim_end_matches(":rwm").to_owned();
        Ok(Self { service: service.to_owned(), source, text })
    }

    pub(crate) fn consent(&self) -> String {
        format!("device:{}", self.source)
    }
}

/// The devices that one node can supply together. A granted device stays while it is unplugged.
pub(crate) fn available<'a>(
    devices: &'a [Device],
    facts: &Facts,
    record: &Record,
) -> Vec<&'a Device> {
    let is_granted = |device: &Device| record.consents.contains_key(&device.consent());
    let score = |node: &&BTreeSet<String>| {
        let present = || devices.iter().filter(|it| node.contains(&it.source));
        (present().filter(|it| is_granted(it)).count(), present().count())
    };
    let best = facts.devices.iter().max_by_key(score);
    devices
        .iter()
        .filter(|it| is_granted(it) || best.is_some_and(|node| node.contains(&it.source)))
        .collect()
}

pub(crate) fn needed(document: &Value, mounts: &[Mount], devices: &[&Device]) -> Vec<Consent> {
    let mut all = BTreeMap::new();
    let mut need = |service: &String, kind: ConsentKind, id: &str, description: &str| {
        let consent = all.entry(id.to_owned()).or_insert_with(|| Consent {
            id: id.to_owned(),
            kind,
            services: Vec::new(),
            description: description.to_owned(),
            is_optional: kind == ConsentKind::Device,
        });
        if !consent.services.contains(service) {
            consent.services.push(service.clone());
        }
    };
    for (name, service) in fields(&document["services"]) {
        if service["privileged"] == true {
            need(name, ConsentKind::Privileged, "privileged", "Control the node and all its data");
        }
        if items(&service["security_opt"]).any(|it| it == UNCONFINED) {
            need(name, ConsentKind::Privileged, "unconfined", "Run without the seccomp filter");
        }
        for added in
            items(&service["cap_add"]).map(string).filter(|it| !DEFAULT_CAPABILITIES.contains(it))
        {
            let description = format!("Use the Linux capability {added}");
            need(name, ConsentKind::Capability, &format!("capability:{added}"), &description);
        }
        for (_, id, description) in NAMESPACES.iter().filter(|it| service[it.0] == "host") {
            need(name, ConsentKind::HostNamespace, id, description);
        }
    }
    for mount in mounts.iter().filter(|it| it.source == Source::System && it.path != LOCAL_TIME) {
        let Mount { service, path, .. } = mount;
        if SOCKETS.iter().any(|socket| below(path, socket).is_some()) {
            let description = "Control the whole cluster through the API socket";
            need(service, ConsentKind::ApiSocket, "api-socket", description);
        }
        if !SOCKETS.contains(&path.as_str()) {
            let (mode, verb) =
                if mount.is_read_only { (":ro", "Read") } else { ("", "Read and change") };
            let description = format!("{verb} {path} on the node");
            need(service, ConsentKind::SystemMount, &format!("mount:{path}{mode}"), &description);
        }
    }
    for device in devices {
        let description = format!("Use the device {}", device.source);
        need(&device.service, ConsentKind::Device, &device.consent(), &description);
    }
    all.into_values().collect()
}
