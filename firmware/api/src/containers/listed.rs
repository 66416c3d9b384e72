//! Standalone and task containers as `docker ps` lists them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use bramble_api_types::{builtin, enum_names::docker_name};
use bramble_cluster::{
    AssignedTask, ClusterState, ContainerNetwork, ImageName, Labels, NetworkMap, PublishMode,
    Timestamp,
};
use bramble_containers::Health;
use bramble_control::{
    Control, ControlError,
    containers::{Kind, Subject},
    filters::Filters,
};
use bramble_engine::Phase;
use serde_json::{Value, json};

use super::{health, mounts, networking};
use crate::view::View;

/// The supported filters.
pub(super) const FILTERS: [&str; 16] = [
    "ancestor",
    "before",
    "expose",
    "exited",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
    "label!",
];
const STATES: [&str; 7] =
    ["created", "restarting", "running", "removing", "paused", "exited", "dead"];

/// A container in a list.
#[derive(Debug, Default)]
pub(super) struct ListedContainer {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) image: String,
    pub(super) image_id: String,
    pub(super) command: String,
    pub(super) created: Timestamp,
    /// When it entered its current state.
    pub(super) since: Timestamp,
    pub(super) state: &'static str,
    /// Its exit code, if it has exited.
    pub(super) exit_code: Option<i32>,
    pub(super) labels: Labels,
    /// Its endpoints, by network.
    pub(super) networks: BTreeMap<String, Value>,
    pub(super) network_mode: String,
    /// Its ports on this node.
    pub(super) ports: Vec<Value>,
    pub(super) mounts: Vec<Value>,
    pub(super) is_task: bool,
    /// Its health while running.
    pub(super) health: Health,
    /// The writable layer's size and the total size, if requested.
    pub(super) sizes: Option<(u64, u64)>,
}

impl ListedContainer {
    pub(super) fn new(control: &Control, subject: &Subject, view: View) -> Self {
        let Subject { config, host, state, .. } = subject;
        let has_exited = matches!(state.phase, Phase::Exited | Phase::Restarting);
        let since = if has_exited { state.finished_at } else { state.started_at };
        let volumes = control.engine.supervisor().layout().volumes();
        let mode = if host.network_mode.is_empty() { "default" } else { &host.network_mode };
        let listed = Self {
            id: subject.id.clone(),
            name: subject.name.clone(),
            image: config.image.clone(),
            image_id: subject.image.map(|digest| digest.to_string()).unwrap_or_default(),
            command: command_line(&config.command_line()),
            created: subject.created,
            since: since.unwrap_or(subject.created),
            state: state.status(),
            exit_code: has_exited.then_some(state.exit_code),
            labels: config.labels.clone(),
            network_mode: mode.to_owned(),
            mounts: subject.mounts.iter().map(|it| mounts::to_json(&volumes, it)).collect(),
            is_task: matches!(subject.kind, Kind::Task(_)),
            health: health::of(control, state.run),
            ..Self::default()
        };
        let mut listed = match &subject.kind {
            Kind::Standalone(container) => Self {
                networks: networking::networks(control.engine.networks(), container),
                ports: networking::ports(control.engine.networks(), container),
                ..listed
            },
            Kind::Task(container) => match &container.task {
                Some(task) => {
                    listed.with_task(control, task).with_exposed_ports(&config.exposed_ports)
                }
                None => listed,
            },
        };
        if let Some(identity) = subject.compose_identity(control).filter(|_| view != View::Node) {
            listed.labels.extend(identity.labels());
            listed.name = identity.name;
        }
        listed
    }

    /// Adds Swarm's labels, and the task's networks and published ports.
    fn with_task(mut self, control: &Control, task: &AssignedTask) -> Self {
        self.labels.extend([
            ("com.docker.swarm.node.id".to_owned(), control.cluster.node.to_string()),
            ("com.docker.swarm.service.id".to_owned(), task.service.to_string()),
            ("com.docker.swarm.service.name".to_owned(), task.service_name.clone()),
            ("com.docker.swarm.task.id".to_owned(), task.id.to_string()),
            ("com.docker.swarm.task.name".to_owned(), self.name.clone()),
        ]);
        self.networks = networks(&control.node.network_map(), task);
        if let Some(name) = self.networks.keys().next() {
            self.network_mode = name.clone();
        }
        if self.exit_code.is_none() {
            self.ports = ports(&control.cluster.state(), task);
        }
        self
    }

    /// Adds a running container's exposed but unpublished ports.
    fn with_exposed_ports(mut self, exposed: &BTreeSet<String>) -> Self {
        if self.exit_code.is_some() {
            return self;
        }
        for port in exposed {
            let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            let Ok(number) = number.parse::<u16>() else { continue };
            let is_match = |port: &Value| port["PrivatePort"] == number && port["Type"] == protocol;
            if !self.ports.iter().any(is_match) {
                self.ports.push(json!({ "PrivatePort": number, "Type": protocol }));
            }
        }
        self
    }

    pub(super) fn matches_filters(&self, filters: &Filters) -> bool {
        let has_port = |name: &str, value: &str| {
            let (number, protocol) = value.split_once('/').unwrap_or((value, "tcp"));
            let number = number.parse().unwrap_or(0_u16);
            let is_match = |port: &Value| port[name] == number && port["Type"] == protocol;
            self.ports.iter().any(is_match)
        };
        filters.accepts("id", |value| self.id.starts_with(value))
            && filters.accepts("name", |value| matches_name(&self.name, value))
            && filters.accepts("ancestor", |value| {
                is_same_image(&self.image, value)
                    || self.image.split(':').next() == Some(value)
                    || is_digest(&self.image_id, value)
            })
            && filters.accepts("status", |value| self.state == value)
            && filters.accepts("exited", |value| {
                self.exit_code.is_some_and(|code| code.to_string() == value)
            })
            && filters.accepts("network", |value| {
                let mut networks = self.networks.iter();
                networks.any(|(name, endpoint)| name == value || endpoint["NetworkID"] == value)
            })
            && filters.accepts("volume", |value| {
                let mut mounts = self.mounts.iter();
                mounts
                    .any(|it| ["Name", "Source", "Destination"].iter().any(|key| it[key] == value))
            })
            && filters.accepts("publish", |value| has_port("PublicPort", value))
            && filters.accepts("expose", |value| has_port("PrivatePort", value))
            && filters.accepts("is-task", |value| (value == "true" || value == "1") == self.is_task)
            && filters.accepts("health", |value| value == health::name(self.health))
            && filters.selects_labels(&self.labels)
    }

    pub(super) fn to_json(&self, now: Timestamp) -> Value {
        let elapsed = now.as_millis().saturating_sub(self.since.as_millis());
        let elapsed = format_duration(Duration::from_millis(elapsed));
        let status = match (self.state, self.exit_code) {
            ("created", _) => "Created".to_owned(),
            ("paused", _) => format!("Up {elapsed} (Paused)"),
            ("restarting", code) => {
                format!("Restarting ({}) {elapsed} ago", code.unwrap_or_default())
            }
            (_, None) => format!("Up {elapsed}{}", health::status_suffix(self.health)),
            (_, Some(code)) => format!("Exited ({code}) {elapsed} ago"),
        };
        let mut json = json!({
            "Id": self.id,
            "Names": [format!("/{}", self.name)],
            "Image": self.image,
            "ImageID": self.image_id,
            "Command": self.command,
            "Created": self.created.as_millis() / 1_000,
            "Ports": self.ports,
            "Labels": self.labels,
            "State": self.state,
            "Status": status,
            "HostConfig": {"NetworkMode": self.network_mode},
            "NetworkSettings": {"Networks": self.networks},
            "Mounts": self.mounts,
        });
        if let Some((written, total)) = self.sizes {
            (json["SizeRw"], json["SizeRootFs"]) = (written.into(), total.into());
        }
        json
    }
}

/// Rejects invalid status and health filters.
pub(super) fn check(filters: &Filters) -> Result<(), ControlError> {
    filters.check_values("status", &STATES)?;
    filters.check_values("health", &["starting", "healthy", "unhealthy", "none"])
}

/// Matches a name filter. Of Docker's regular expressions, only the commonly used `^` and `$` are
/// supported.
fn matches_name(name: &str, pattern: &str) -> bool {
    let (anchors_start, pattern) = match pattern.strip_prefix('^') {
        Some(rest) => (true, rest),
        None => (false, pattern),
    };
    let (anchors_end, pattern) = match pattern.strip_suffix('$') {
        Some(rest) => (true, rest),
        None => (false, pattern),
    };
    let pattern = pattern.strip_prefix('/').unwrap_or(pattern);
    match (anchors_start, anchors_end) {
        (true, true) => name == pattern,
        (true, false) => name.starts_with(pattern),
        (false, true) => name.ends_with(pattern),
        (false, false) => name.contains(pattern),
    }
}

/// Whether two references are equivalent, such as `alpine` and `alpine:latest`.
fn is_same_image(name: &str, other: &str) -> bool {
    let full = |name: &str| name.parse::<ImageName>().ok().map(|name| name.to_string());
    name == other || full(name).is_some_and(|name| Some(name) == full(other))
}

fn is_digest(digest: &str, value: &str) -> bool {
    let hex = value.strip_prefix("sha256:").unwrap_or(value);
    let found = digest.strip_prefix("sha256:").unwrap_or(digest);
    hex.len() >= 4 && found.starts_with(hex)
}

/// A task's endpoints, by network name.
fn networks(map: &NetworkMap, task: &AssignedTask) -> BTreeMap<String, Value> {
    let builtin = match task.spec.network() {
        ContainerNetwork::Own if !task.attachments.is_empty() => None,
        // A task has no address until the cluster has networks, and uses the host network.
        ContainerNetwork::Own | ContainerNetwork::Host => builtin::find("host"),
        ContainerNetwork::Nothing => builtin::find("none"),
    };
    if let Some(network) = builtin {
        return BTreeMap::from([(network.name.to_owned(), json!({"NetworkID": network.id}))]);
    }
    // Traefik picks any of a container's addresses, and cannot reach the one on the ingress network.
    let is_backend = task.spec.container.labels.keys().any(|key| key.starts_with("traefik."));
    let visible = task.attachments.iter().filter(|attachment| {
        let (id, requested) = (attachment.network.to_string(), &task.spec.networks);
        !is_backend || task.attachments.len() == 1 || requested.iter().any(|it| it.target == id)
    });
    let endpoints = visible.map(|attachment| {
        let id = attachment.network.to_string();
        let network = map.networks.get(&attachment.network);
        let requested = task.spec.networks.iter().filter(|requested| requested.target == id);
        let endpoint = json!({
            "NetworkID": id,
            "EndpointID": task.id.to_string(),
            "Aliases": requested.flat_map(|requested| &requested.aliases).collect::<Vec<_>>(),
            "IPAddress": attachment.ip,
            "IPPrefixLen": attachment.subnet.prefix(),
        });
        (network.map_or(id, |network| network.name.clone()), endpoint)
    });
    endpoints.collect()
}

/// The host-mode ports of a task's service.
fn ports(state: &ClusterState, task: &AssignedTask) -> Vec<Value> {
    let service = state.service(task.service);
    let ports = service.into_iter().flat_map(|service| &service.endpoint.ports);
    let ports = ports.filter(|port| port.mode == PublishMode::Host).map(|port| {
        json!({
            "IP": Ipv4Addr::UNSPECIFIED,
            "PrivatePort": port.target,
            "PublicPort": port.published,
            "Type": docker_name(port.protocol),
        })
    });
    ports.collect()
}

/// Formats a duration as `docker ps` does.
fn format_duration(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    match seconds {
        0 => "Less than a second".to_owned(),
        1 => "1 second".to_owned(),
        2..60 => format!("{seconds} seconds"),
        60..120 => "About a minute".to_owned(),
        120..3_600 => format!("{} minutes", seconds / 60),
        3_600..7_200 => "About an hour".to_owned(),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Joins a command, quoting arguments that contain spaces.
fn command_line(arguments: &[String]) -> String {
    let quoted = |(index, argument): (usize, &String)| match index > 0 && argument.contains(' ') {
        true => format!("'{argument}'"),
        false => argument.clone(),
    };
    arguments.iter().enumerate().map(quoted).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::{command_line, is_same_image, matches_name};

    #[test]
    fn image_comparison_applies_default_registry_and_tag() {
        assert!(is_same_image("alpine", "alpine:latest"));
        assert!(is_same_image("docker.io/library/alpine", "alpine"));
        assert!(!is_same_image("alpine:3", "alpine"));
    }

    #[test]
    fn command_arguments_with_spaces_are_quoted() {
        let arguments = ["sh", "-c", "echo a", "b"].map(str::to_owned);
        assert_eq!(command_line(&arguments), "sh -c 'echo a' b");
    }

    #[test]
    fn name_filters_match_substrings_and_anchors() {
        for (pattern, is_found) in [
            ("b-1", true),
            ("/web-1", true),
            ("^web-1$", true),
            ("^/web-1$", true),
            ("^eb", false),
            ("web$", false),
        ] {
            assert_eq!(matches_name("web-1", pattern), is_found, "{pattern}");
        }
    }
}
