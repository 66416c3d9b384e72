//! Finds the node that has a container.

use std::time::Duration;

use bramble_api_types::task::name_in_service;
use bramble_cluster::{NetworkMap, NodeId};
use futures_util::future::join_all;
use hyper::StatusCode;
use tokio::time::timeout;

use super::subject::Subject;
use crate::{
    Control, ControlError, lookup,
    peer::{self, Call},
};

/// How long another node may take to report whether it has a container.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The other node that has a container; `None` if it is on this node, or does not exist.
pub async fn locate(control: &Control, name: &str) -> Result<Option<NodeId>, ControlError> {
    let Err(ControlError::NoSuchContainer { .. }) = Subject::find(control, name) else {
        return Ok(None);
    };
    let map = control.node.network_map();
    if let Some(node) = of_task(&map, name) {
        return Ok(Some(node).filter(|node| *node != control.cluster.node));
    }
    // The map has neither exited nor standalone containers.
    let query = |node| async move { has(control, node, name).await.then_some(node) };
    let found = join_all(peer::others(control).into_iter().map(query)).await;
    let found: Vec<NodeId> = found.into_iter().flatten().collect();
    match found.as_slice() {
        [] => Ok(None),
        [node] => Ok(Some(*node)),
        several => {
            let hostname = |node| map.boards.get(node).map(|it| it.hostname.as_str());
            let names: Vec<&str> = several.iter().filter_map(hostname).collect();
            let message = format!(
                "container name {name} is ambiguous: it exists on nodes {}; connect to one of \
                 them, or use the container ID",
                names.join(", ")
            );
            Err(ControlError::BadRequest(message))
        }
    }
}

/// The node of a running task, by the name or ID of its container.
fn of_task(map: &NetworkMap, name: &str) -> Option<NodeId> {
    let exact = name.parse().ok().and_then(|id| map.tasks.get(&id));
    if let Some(task) = exact {
        return Some(task.node);
    }
    let plain = name.trim_start_matches('/');
    let mut found = map.tasks.iter().filter(|(id, task)| {
        let service = map.services.get(&task.service).map_or("", String::as_str);
        lookup::begins(id, name)
            || plain.strip_suffix(&id.to_string()).and_then(|start| start.strip_suffix('.'))
                == Some(&name_in_service(service, task.slot))
    });
    let first = found.next()?;
    // With several matches, all nodes are queried, so that the error can name them.
    found.next().is_none().then_some(first.1.node)
}

/// Whether another node has a container.
async fn has(control: &Control, node: NodeId, name: &str) -> bool {
    let call = Call::get(format!("/containers/{}/json", peer::escape(name)));
    let response = timeout(SEARCH_TIMEOUT, peer::open(control, node, &call)).await;
    matches!(response, Ok(Ok(response)) if response.status() == StatusCode::OK)
}
