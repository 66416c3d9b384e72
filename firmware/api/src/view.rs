//! Which containers a client sees, and under which names.

use std::{fs, path::PathBuf};

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, header},
};
use bramble_cluster::SocketScope;
use bramble_control::{
    Control,
    containers::{compose, task_state},
    filters::Filters,
    peer::{Call, FORWARDED, VIEW},
};
use serde_json::Value;

use crate::connections::Client;

/// The label that only the containers of tasks have.
const TASK_LABEL: &str = "com.docker.swarm.task.id";

/// A client's view. It travels with forwarded requests, in a header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    /// This node's containers, with Swarm's names.
    Node,
    /// All nodes' containers. Those of stacks have Compose's names and labels.
    Cluster,
    /// As `Cluster`, but without other nodes' standalone containers, which Compose would manage.
    Compose,
}

impl View {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let value = headers.get(VIEW);
        let named = |view: &Self| value.is_some_and(|value| value == view.name());
        [Self::Cluster, Self::Compose].into_iter().find(named).unwrap_or(Self::Node)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Cluster => "cluster",
            Self::Compose => "compose",
        }
    }

    /// Whether other nodes may have containers for a client's request.
    pub(crate) fn spans_nodes(
        self,
        control: &Control,
        headers: &HeaderMap,
        filters: &Filters,
    ) -> bool {
        let project = filters.values("label").find_map(|label| {
            label.strip_prefix(compose::PROJECT_LABEL).and_then(|rest| rest.strip_prefix('='))
        });
        match self {
            _ if headers.contains_key(FORWARDED) => false,
            Self::Node => false,
            Self::Cluster => true,
            // A project of its own must not wait for other nodes.
            Self::Compose => project.is_none_or(|project| compose::is_stack(control, project)),
        }
    }

    /// Whether it has another node's container with these labels.
    pub(crate) fn includes_remote(self, labels: &Value) -> bool {
        self == Self::Cluster || labels.get(TASK_LABEL).is_some()
    }

    /// A request for another node's part of this view.
    pub(crate) fn call(self, path: String) -> Call {
        Call::get(path).header(VIEW, HeaderValue::from_static(self.name()))
    }
}

/// Sets the header for a request from Docker Compose, or from a container that sees the cluster.
pub(crate) fn assign(control: &Control, request: &mut Request) {
    let agent = request.headers().get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let path = request.uri().path();
    let has_containers = path.starts_with("/containers/") || path == "/events";
    let view = match request.extensions().get() {
        _ if agent.is_some_and(|agent| agent.contains("compose/")) => View::Compose,
        Some(Client::Process(pid)) if has_containers && sees_cluster(control, *pid) => {
            View::Cluster
        }
        _ => return,
    };
    request.headers_mut().insert(VIEW, HeaderValue::from_static(view.name()));
}

/// Whether a process is in a container whose label selects the cluster. Each container has its own
/// mount namespace.
fn sees_cluster(control: &Control, pid: i32) -> bool {
    let Some(namespace) = mount_namespace(pid) else { return false };
    if mount_namespace("self").as_ref() == Some(&namespace) {
        return false;
    }
    let is_client = |labels, pid: u32| {
        SocketScope::of(labels) == Some(SocketScope::Cluster)
            && mount_namespace(pid).as_ref() == Some(&namespace)
    };
    let tasks = control.containers.list();
    let standalone = control.engine.list();
    tasks.iter().any(|container| {
        let labels = container.task.as_ref().map(|task| &task.spec.container.labels);
        labels.is_some_and(|labels| is_client(labels, task_state(container).pid))
    }) || standalone
        .iter()
        .any(|container| is_client(&container.config.labels, container.state.pid))
}

fn mount_namespace(process: impl std::fmt::Display) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/mnt")).ok()
}
