//! Where requests for a service should go, as the leader knows it.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use bramble_api_types::{task::name_in_service, words::word};
use bramble_cluster::{
    ClusterState, ContainerNetwork, DesiredState, PortConfig, PortProtocol, Service, Slot, Task,
    TaskState,
};
use bramble_control::{ControlError, lookup};
use serde::{Deserialize, Serialize};

/// Services that are named when there is none of the name that was asked for.
const NAMES: usize = 10;

/// Where requests for a service should go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Way {
    /// Why there is none; the rest is empty then.
    pub(super) stop: Option<String>,
    /// The service's name.
    pub(super) service: String,
    /// Whether its containers use their boards' network.
    pub(super) is_on_boards: bool,
    /// The published ports that were asked for.
    pub(super) ports: Vec<PortConfig>,
    /// What its name means, by network; nothing means the addresses of its tasks.
    pub(super) names: BTreeMap<String, Option<IpAddr>>,
    /// Its tasks: those that take requests, and for each place without one the newest.
    pub(super) tasks: Vec<Place>,
}

/// Where a task is, or why it is nowhere.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Place {
    /// Its id.
    pub(super) id: String,
    /// `web.1`
    pub(super) name: String,
    /// The host name of its board.
    pub(super) board: String,
    /// Its board's node.
    pub(super) node: String,
    /// Its address on the network that published ports lead through.
    pub(super) ip: Option<IpAddr>,
    /// Whether it takes requests.
    pub(super) is_serving: bool,
    /// Its state, and why it waits or has ended.
    pub(super) state: String,
}

impl Way {
    /// The way to the service that a person names, or that publishes the port.
    pub(super) fn find(state: &ClusterState, target: &str) -> Result<Self, ControlError> {
        let whole = |service: &Service| Self::to(state, service, service.endpoint.ports.clone());
        if let Some(service) = state.service_by_name(target) {
            return Ok(whole(service));
        }
        // Before ids, which may begin with any number.
        let (number, protocol) = target.split_once('/').unwrap_or((target, ""));
        if let Ok(number) = number.parse() {
            return Ok(Self::by_port(state, number, protocol));
        }
        match lookup::service(state, target) {
            Ok(service) => Ok(whole(service)),
            Err(ControlError::NotFound { .. }) => {
                let names = state.services().values().map(|service| service.spec.name.as_str());
                let names: Vec<&str> = names.take(NAMES).collect();
                let there = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                Ok(Self::none(format!("service {target} not found; available services: {there}")))
            }
            Err(error) => Err(error),
        }
    }

    /// The way to whoever publishes a port; no protocol means any.
    fn by_port(state: &ClusterState, number: u16, protocol: &str) -> Self {
        let is_asked_for = |port: &PortConfig| {
            port.published == number
                && (protocol.is_empty() || port.protocol.to_string() == protocol)
        };
        let publisher = state.services().values().find_map(|service| {
            let ports = service.endpoint.ports.iter().filter(|port| is_asked_for(port));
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
            let virtual_ones = &service.endpoint.addresses;
            let address = virtual_ones.iter().find(|address| address.network == network.id);
            (network.spec.name.clone(), address.map(|address| address.ip))
        });
        Self {
            stop: None,
            service: spec.name.clone(),
            is_on_boards: spec.task.network() == ContainerNetwork::Board,
            ports,
            names: names.collect(),
            tasks: places(state, service),
        }
    }

    /// Whether a port is one that can be connected to without saying something.
    pub(super) fn is_connected(port: &PortConfig) -> bool {
        port.protocol == PortProtocol::Tcp
    }
}

fn places(state: &ClusterState, service: &Service) -> Vec<Place> {
    let mut slots: BTreeMap<Slot, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        slots.entry(task.slot).or_default().push(task);
    }
    let mut places = Vec::new();
    for mut tasks in slots.into_values() {
        tasks.sort_by_key(|task| std::cmp::Reverse(task.created));
        let mut serving = tasks.iter().filter(|task| is_serving(task)).peekable();
        if serving.peek().is_some() {
            places.extend(serving.map(|task| place(state, task, String::new())));
            continue;
        }
        // What is to stop and has no successor is a place that the service gave up.
        let wanted = tasks.iter().find(|task| task.desired == DesiredState::Running);
        if let Some(task) = wanted {
            places.push(place(state, task, explanation(task, &tasks)));
        }
    }
    places
}

fn is_serving(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == DesiredState::Running
}

/// Why a task does not run. One that is about to start may follow others that failed.
fn explanation(task: &Task, slot: &[&Arc<Task>]) -> String {
    let state = word(task.status.state);
    if !task.status.error.is_empty() {
        return format!("{state}: {}", task.status.error);
    }
    let failed = slot.iter().find(|other| other.id != task.id && !other.status.error.is_empty());
    match failed {
        Some(other) => format!("{state}; the previous task failed: {}", other.status.error),
        None => state.to_owned(),
    }
}

fn place(state: &ClusterState, task: &Task, explanation: String) -> Place {
    let ingress = state.ingress().map(|network| network.id);
    let address = task.addresses.iter().find(|address| Some(address.network) == ingress);
    let node = task.node.and_then(|id| state.node(id));
    Place {
        id: task.id.to_string(),
        name: name_in_service(&task.service_name, task.slot),
        board: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
        node: task.node.map(|id| id.to_string()).unwrap_or_default(),
        ip: address.map(|address| address.ip),
        is_serving: is_serving(task),
        state: explanation,
    }
}
