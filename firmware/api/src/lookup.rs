//! Finding what a request names: by id, by name, by the beginning of an id.

use std::sync::Arc;

use bramble_api_types::builtin::{self, BUILTIN, Builtin};
use bramble_cluster::{
    ClusterState, Document, DocumentId, DocumentKind, Image, ImageName, Network, Node, NodeId,
    Service, ServiceId, Task, TaskId,
};

use crate::error::ApiError;

/// A network that a request names.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NamedNetwork<'a> {
    /// One that every board has.
    Builtin(&'static Builtin),
    /// One that was created.
    Created(&'a Network),
}

/// The service of that id or name, or whose id alone begins so.
pub(crate) fn service<'a>(
    state: &'a ClusterState,
    name: &str,
) -> Result<&'a Arc<Service>, ApiError> {
    let by_id = name.parse().ok().and_then(|id: ServiceId| state.services().get(&id));
    let by_name = || state.services().get(&state.service_by_name(name)?.id);
    match by_id.or_else(by_name) {
        Some(service) => Ok(service),
        None => {
            let services = state.services().values();
            only("service", name, services.filter(|service| begins(service.id, name)).collect())
        }
    }
}

/// The node of that id or host name, or whose id alone begins so.
pub(crate) fn node<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Arc<Node>, ApiError> {
    if let Some(node) = name.parse().ok().and_then(|id: NodeId| state.nodes().get(&id)) {
        return Ok(node);
    }
    let nodes = || state.nodes().values();
    let named: Vec<_> = nodes().filter(|node| node.description.hostname == name).collect();
    if !named.is_empty() {
        return only("node", name, named);
    }
    only("node", name, nodes().filter(|node| begins(node.id, name)).collect())
}

/// The task of that id, or whose id alone begins so, or whose name (`web.2`) the newest has.
pub(crate) fn task<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Arc<Task>, ApiError> {
    if let Some(task) = name.parse().ok().and_then(|id: TaskId| state.tasks().get(&id)) {
        return Ok(task);
    }
    only("task", name, state.tasks().values().filter(|task| begins(task.id, name)).collect())
}

/// The network of that name or id, or whose id alone begins so.
pub(crate) fn network<'a>(
    state: &'a ClusterState,
    name: &str,
) -> Result<NamedNetwork<'a>, ApiError> {
    if let Some(network) = builtin::find(name) {
        return Ok(NamedNetwork::Builtin(network));
    }
    if let Some(network) = state.network(name) {
        return Ok(NamedNetwork::Created(network));
    }
    let created = state.networks().values().filter(|network| begins(network.id, name));
    let created = created.map(|network| NamedNetwork::Created(network));
    let builtin = BUILTIN.iter().filter(|network| begins(network.id, name));
    only("network", name, builtin.map(NamedNetwork::Builtin).chain(created).collect())
}

/// The secret or config of that id or name, or whose id alone begins so.
pub(crate) fn document<'a>(
    state: &'a ClusterState,
    kind: DocumentKind,
    name: &str,
) -> Result<&'a Document, ApiError> {
    let documents = || state.documents().values().map(AsRef::as_ref);
    let of_kind = || documents().filter(|document: &&Document| document.spec.kind == kind);
    let by_id = name.parse().ok().and_then(|id: DocumentId| of_kind().find(|it| it.id == id));
    if let Some(document) = by_id.or_else(|| state.document_by_name(kind, name)) {
        return Ok(document);
    }
    let noun = match kind {
        DocumentKind::Secret => "secret",
        DocumentKind::Config => "config",
    };
    only(noun, name, of_kind().filter(|document| begins(document.id, name)).collect())
}

/// The image of that name or digest, or whose digest alone begins so.
pub(crate) fn image<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Image, ApiError> {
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
    parsed.map_err(|error| ApiError::BadRequest(format!("{error}")))?;
    state.image_by_name(name).ok_or_else(|| ApiError::NoSuchImage { name: name.to_owned() })
}

/// Whether an id begins with what the request gives, which must not be nothing.
pub(crate) fn begins(id: impl std::fmt::Display, beginning: &str) -> bool {
    !beginning.is_empty() && id.to_string().starts_with(beginning)
}

pub(crate) fn only<T>(kind: &'static str, name: &str, mut found: Vec<T>) -> Result<T, ApiError> {
    match found.len() {
        0 => Err(ApiError::NotFound { kind, name: name.to_owned() }),
        1 => Ok(found.remove(0)),
        count => Err(ApiError::Ambiguous { kind, name: name.to_owned(), count }),
    }
}
