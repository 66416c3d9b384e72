//! Finds the node that has a container.

use std::time::Duration;

use bramble_api_types::{escape_component, partial::qualify_missing};
use bramble_cluster::{NetworkMap, NodeId};
use futures_util::FutureExt;
use hyper::StatusCode;
use tokio::time::timeout;

use super::{
    stack_action::current_task,
    subject::{Kind, Subject},
};
use crate::{
    Control, ControlError,
    lookup::{self, TaskName},
    peer::{self, Call},
};

/// How long another node may take to report whether it has a container.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The other node that has a container; `None` if it is on this node, or does not exist.
pub async fn locate(control: &Control, name: &str) -> Result<Option<NodeId>, ControlError> {
    let plain = name.trim_start_matches('/');
    let is_local = match Subject::find(control, name) {
        Err(ControlError::NoSuchContainer { .. }) => false,
        // The name is that of a slot, which may have moved to another node.
        Ok(Subject { kind: Kind::Task(_), name: full, .. })
            if plain.contains('.') && full != plain =>
        {
            true
        }
        _ => return Ok(None),
    };
    let map = control.node.network_map();
    let node = match node_of_task(&map, plain) {
        None => node_from_leader(control, &map, plain).await,
        found => found,
    };
    if node.is_some() || is_local {
        return Ok(node.filter(|node| *node != control.cluster.node));
    }
    // The map has neither exited nor standalone containers.
    let answers = peer::ask_each(control, peer::others(control), SEARCH_TIMEOUT, |node| {
        has_container(control, node, name).boxed()
    });
    let answers = answers.await;
    let holders = answers.iter().filter(|answer| matches!(answer.result, Ok(true)));
    let found: Vec<NodeId> = holders.map(|answer| answer.node).collect();
    match found.as_slice() {
        [] => {
            let answered = answers.iter().filter(|answer| answer.result.is_ok());
            let answered = Vec::from_iter(answered.map(|answer| answer.node));
            let unanswered = peer::others_except(control, &answered);
            if unanswered.is_empty() {
                return Ok(None);
            }
            // The status stays 404, on which `docker inspect` tries other kinds of object.
            let message = format!("No such container: {name}");
            Err(ControlError::Missing(qualify_missing(message, &unanswered)))
        }
        [node] => Ok(Some(*node)),
        several => {
            let hostname = |node| map.nodes.get(node).map(|it| it.hostname.as_str());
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
fn node_of_task(map: &NetworkMap, name: &str) -> Option<NodeId> {
    let exact = name.parse().ok().and_then(|id| map.tasks.get(&id));
    if let Some(task) = exact {
        return Some(task.node);
    }
    let mut found = map.tasks.iter().filter(|(id, task)| {
        let task_name = TaskName {
            id: **id,
            service: task.service,
            service_name: map.services.get(&task.service).map_or("", String::as_str),
            slot: task.slot,
            hostname: map.nodes.get(&task.node).map(|node| node.hostname.as_str()),
        };
        lookup::has_prefix(id, name) || task_name.matches(name)
    });
    let first = found.next()?;
    // With several matches, all nodes are queried, so that the error can name them.
    found.next().is_none().then_some(first.1.node)
}

/// The node of a slot's current task, where the slot has no running task or several.
async fn node_from_leader(control: &Control, map: &NetworkMap, name: &str) -> Option<NodeId> {
    if !map.services.values().any(|service| name.starts_with(&format!("{service}."))) {
        return None;
    }
    let task = timeout(SEARCH_TIMEOUT, current_task(control, name)).await.ok()?.ok()?;
    task.node_id.parse().ok()
}

/// Whether another node has a container.
async fn has_container(control: &Control, node: NodeId, name: &str) -> Result<bool, ControlError> {
    let call = Call::get(format!("/containers/{}/json", escape_component(name)));
    Ok(peer::open(control, node, &call).await?.status() == StatusCode::OK)
}
