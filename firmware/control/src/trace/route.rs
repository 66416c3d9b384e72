//! Where requests for a service should go, as the leader knows it.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use bramble_api_types::{enum_names::docker_name, task::name_in_service};
use bramble_cluster::{
    ClusterState, ContainerNetwork, DesiredState, PortConfig, PortProtocol, Service, Slot, Task,
    TaskState,
};
use serde::{Deserialize, Serialize};

use crate::{ControlError, lookup};

/// How many services are suggested for an unknown name.
const MAX_SUGGESTIONS: usize = 10;

/// Where requests for a service should go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// The reason why there is no route. If set, the other fields are empty.
    pub(super) stop: Option<String>,
    /// The service's name.
    pub(super) service: String,
    /// Whether its containers use the host network.
    #[serde(rename = "is_on_boards")]
    pub(super) has_host_network: bool,
    /// The requested published ports.
    pub(super) ports: Vec<PortConfig>,
    /// Its virtual IP by network; `None` if its name resolves to its tasks.
    pub(super) names: BTreeMap<String, Option<IpAddr>>,
    /// Its tasks: those that serve requests, and the newest of each slot without one.
    pub(super) tasks: Vec<Backend>,
}

/// Where a task runs, or why it does not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Backend {
    /// Its ID.
    pub(super) id: String,
    /// `web.1`
    pub(super) name: String,
    /// Its node's hostname.
    #[serde(rename = "board")]
    pub(super) hostname: String,
    /// Its node's ID.
    pub(super) node: String,
    /// Its address on the ingress network.
    pub(super) ip: Option<IpAddr>,
    /// Whether it serves requests.
    pub(super) is_serving: bool,
    /// Its state, and why it waits or has exited.
    pub(super) state: String,
}

impl Route {
    /// The route to the service with this name or ID, or that publishes this port.
    pub fn find(state: &ClusterState, target: &str) -> Result<Self, ControlError> {
        let all_ports =
            |service: &Service| Self::to(state, service, service.endpoint.ports.clone());
        if let Some(service) = state.service_by_name(target) {
            return Ok(all_ports(service));
        }
        // Try ports before ID prefixes, which can also be numeric.
        let (number, protocol) = target.split_once('/').unwrap_or((target, ""));
        if let Ok(number) = number.parse() {
            return Ok(Self::by_port(state, number, protocol));
        }
        match lookup::service(state, target) {
            Ok(service) => Ok(all_ports(service)),
            Err(ControlError::NotFound { .. }) => {
                let names = state.services().values().map(|service| service.spec.name.as_str());
                let names: Vec<&str> = names.take(MAX_SUGGESTIONS).collect();
                let available = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                Ok(Self::none(format!(
                    "service {target} not found; available services: {available}"
                )))
            }
            Err(error) => Err(error),
        }
    }

    /// The route to the service that publishes a port; an empty protocol matches any.
    fn by_port(state: &ClusterState, number: u16, protocol: &str) -> Self {
        let is_requested = |port: &PortConfig| {
            port.published == number
                && (protocol.is_empty() || port.protocol.to_string() == protocol)
        };
        let publisher = state.services().values().find_map(|service| {
            let ports = service.endpoint.ports.iter().filter(|port| is_requested(port));
            let ports: Vec<PortConfig> = ports.cloned().collect();
            (!ports.is_empty()).then_some((service, ports))
        });
        if let Some((service, ports)) = publisher {
            return Self::to(state, service, ports);
        }
        let slash = if protocol.is_empty() { "" } else { "/" };
        Self::none(format!(
            "no service publishes port {number}{slash}{protocol}: run `docker service update \
             --publish-add {number}:80 SERVICE` for a program that listens on port 80"
        ))
    }

    fn none(stop: String) -> Self {
        Self { stop: Some(stop), ..Self::default() }
    }

    fn to(state: &ClusterState, service: &Service, ports: Vec<PortConfig>) -> Self {
        let spec = &service.spec;
        if spec.task.network() == ContainerNetwork::Nothing {
            let reason = "has no network (`--network none`) and is unreachable";
            return Self::none(format!("service {} {reason}", spec.name));
        }
        let named = spec.task.networks.iter().filter_map(|it| state.network(&it.target));
        let named = named.filter(|network| !network.spec.is_ingress);
        let names = named.map(|network| {
            let virtual_ips = &service.endpoint.addresses;
            let address = virtual_ips.iter().find(|address| address.network == network.id);
            (network.spec.name.clone(), address.map(|address| address.ip))
        });
        Self {
            stop: None,
            service: spec.name.clone(),
            has_host_network: spec.task.network() == ContainerNetwork::Host,
            ports,
            names: names.collect(),
            tasks: backends(state, service),
        }
    }

    /// Whether a port can be tested without sending data.
    pub(super) fn can_probe(port: &PortConfig) -> bool {
        port.protocol == PortProtocol::Tcp
    }
}

fn backends(state: &ClusterState, service: &Service) -> Vec<Backend> {
    let mut slots: BTreeMap<Slot, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        slots.entry(task.slot).or_default().push(task);
    }
    let mut backends = Vec::new();
    for mut tasks in slots.into_values() {
        tasks.sort_by_key(|task| std::cmp::Reverse(task.created));
        // A task that is failing over is represented by its replacement.
        let newest = tasks.iter().find(|it| it.desired == DesiredState::Running).map(|it| it.id);
        let current = tasks.iter().filter(|task| state.runs(task) || Some(task.id) == newest);
        let mut serving = current.filter(|task| is_serving(task)).peekable();
        if serving.peek().is_some() {
            backends.extend(serving.map(|task| backend(state, task, String::new())));
            continue;
        }
        // A slot whose tasks are all stopping was removed from the service.
        let desired = tasks.iter().find(|task| task.desired == DesiredState::Running);
        if let Some(task) = desired {
            backends.push(backend(state, task, explanation(task, &tasks)));
        }
    }
    backends
}

fn is_serving(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == DesiredState::Running
}

/// Why a task does not run. One that is about to start may follow others that failed.
fn explanation(task: &Task, slot: &[&Arc<Task>]) -> String {
    let state = docker_name(task.status.state);
    if !task.status.error.is_empty() {
        return format!("{state}: {}", task.status.error);
    }
    let failed = slot.iter().find(|other| other.id != task.id && !other.status.error.is_empty());
    match failed {
        Some(other) => format!("{state}; the previous task failed: {}", other.status.error),
        None => state.to_owned(),
    }
}

fn backend(state: &ClusterState, task: &Task, explanation: String) -> Backend {
    let ingress = state.ingress().map(|network| network.id);
    let address = task.addresses.iter().find(|address| Some(address.network) == ingress);
    let node = task.node.and_then(|id| state.node(id));
    Backend {
        id: task.id.to_string(),
        name: name_in_service(&task.service_name, task.slot),
        hostname: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
        node: task.node.map(|id| id.to_string()).unwrap_or_default(),
        ip: address.map(|address| address.ip),
        is_serving: is_serving(task),
        state: explanation,
    }
}
