//! Finds objects by ID, name or ID prefix.

mod task_name;

use std::sync::Arc;

use bramble_api_types::builtin::{self, BUILTIN, Builtin};
use bramble_cluster::{
    ClusterState, DesiredState, Image, ImageName, Network, Node, NodeId, SecretOrConfig,
    SecretOrConfigId, SecretOrConfigKind, Service, ServiceId, Slot, Task, TaskId,
};

pub(crate) use self::task_name::{SHORT_ID_LENGTH, TaskName};
use crate::ControlError;

/// A network that a request names.
#[derive(Debug, Clone, Copy)]
pub enum NamedNetwork<'a> {
    /// A predefined network.
    Builtin(&'static Builtin),
    /// A cluster network.
    Created(&'a Network),
}

/// The service with this ID, name or unique ID prefix.
pub fn service<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Arc<Service>, ControlError> {
    let by_id = name.parse().ok().and_then(|id: ServiceId| state.services().get(&id));
    let by_name = || state.services().get(&state.service_by_name(name)?.id);
    match by_id.or_else(by_name) {
        Some(service) => Ok(service),
        None => {
            let services = state.services().values();
            only("service", name, services.filter(|service| has_prefix(service.id, name)).collect())
        }
    }
}

/// The node with this ID, name or unique ID prefix.
pub fn node<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Arc<Node>, ControlError> {
    if let Some(node) = name.parse().ok().and_then(|id: NodeId| state.nodes().get(&id)) {
        return Ok(node);
    }
    let nodes = || state.nodes().values();
    let named: Vec<_> = nodes().filter(|node| node.description.hostname == name).collect();
    if !named.is_empty() {
        return only("node", name, named);
    }
    only("node", name, nodes().filter(|node| has_prefix(node.id, name)).collect())
}

/// The task with this ID, name or unique ID prefix. A slot (`web.2`) names its current task.
pub fn task<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Arc<Task>, ControlError> {
    if let Some(task) = name.parse().ok().and_then(|id: TaskId| state.tasks().get(&id)) {
        return Ok(task);
    }
    let named = state.tasks().values().filter(|task| task_name(state, task).matches(name));
    if let Some(task) = named.max_by_key(|it| (it.desired == DesiredState::Running, it.created)) {
        return Ok(task);
    }
    only("task", name, state.tasks().values().filter(|task| has_prefix(task.id, name)).collect())
}

fn task_name<'a>(state: &'a ClusterState, task: &'a Task) -> TaskName<'a> {
    let node = match task.slot {
        Slot::Node(node) => state.node(node),
        Slot::Replica(_) => None,
    };
    TaskName {
        id: task.id,
        service: task.service,
        service_name: &task.service_name,
        slot: task.slot,
        hostname: node.map(|node| node.description.hostname.as_str()),
    }
}

/// The network with this ID, name or unique ID prefix.
pub fn network<'a>(state: &'a ClusterState, name: &str) -> Result<NamedNetwork<'a>, ControlError> {
    if let Some(network) = builtin::find(name) {
        return Ok(NamedNetwork::Builtin(network));
    }
    if let Some(network) = state.network(name) {
        return Ok(NamedNetwork::Created(network));
    }
    let created = state.networks().values().filter(|network| has_prefix(network.id, name));
    let created = created.map(|network| NamedNetwork::Created(network));
    let builtin = BUILTIN.iter().filter(|network| has_prefix(network.id, name));
    only("network", name, builtin.map(NamedNetwork::Builtin).chain(created).collect())
}

/// The secret or config with this ID, name or unique ID prefix.
pub fn secret_or_config<'a>(
    state: &'a ClusterState,
    kind: SecretOrConfigKind,
    name: &str,
) -> Result<&'a SecretOrConfig, ControlError> {
    let objects = || state.secrets_and_configs().values().map(AsRef::as_ref);
    let of_kind = || objects().filter(|object: &&SecretOrConfig| object.spec.kind == kind);
    let by_id = name.parse().ok().and_then(|id: SecretOrConfigId| of_kind().find(|it| it.id == id));
    if let Some(object) = by_id.or_else(|| state.secret_or_config_by_name(kind, name)) {
        return Ok(object);
    }
    let kind_name = match kind {
        SecretOrConfigKind::Secret => "secret",
        SecretOrConfigKind::Config => "config",
    };
    only(kind_name, name, of_kind().filter(|object| has_prefix(object.id, name)).collect())
}

/// The image with this name, digest or unique digest prefix.
pub fn image<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Image, ControlError> {
    let hex = name.strip_prefix("sha256:").unwrap_or(name);
    if hex.len() >= 4 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let images = state.images().values().map(AsRef::as_ref);
        let found: Vec<&Image> =
            images.filter(|image| image.digest.hex().starts_with(hex)).collect();
        if !found.is_empty() {
            return only("image", name, found);
        }
    }
    let parsed: Result<ImageName, _> = name.parse();
    parsed.map_err(|error| ControlError::BadRequest(format!("{error}")))?;
    state.image_by_name(name).ok_or_else(|| ControlError::NoSuchImage { name: name.to_owned() })
}

/// Whether an ID starts with a non-empty prefix.
pub fn has_prefix(id: impl std::fmt::Display, prefix: &str) -> bool {
    !prefix.is_empty() && id.to_string().starts_with(prefix)
}

pub fn only<T>(kind: &'static str, name: &str, mut found: Vec<T>) -> Result<T, ControlError> {
    match found.len() {
        0 => Err(ControlError::NotFound { kind, name: name.to_owned() }),
        1 => Ok(found.remove(0)),
        count => Err(ControlError::Ambiguous { kind, name: name.to_owned(), count }),
    }
}
