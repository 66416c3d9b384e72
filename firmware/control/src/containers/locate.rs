//! Finds the node that has a container.

use std::time::Duration;

use bramble_api_types::{
    escape_component,
    partial::{describe_unanswered, qualify_missing},
};
use bramble_cluster::{NetworkMap, NodeId};
use futures_util::FutureExt;
use hyper::StatusCode;
use serde::Deserialize;
use tokio::time::timeout;

use super::{
    compose,
    stack_action::current_task,
    subject::{Kind, Subject, with_container_name},
};
use crate::{
    Control, ControlError,
    lookup::{self, SHORT_ID_LENGTH, TaskName},
    peer::{self, Call, NodeAnswer},
};

/// How long another node may take to report whether it has a container.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// A shorter name, such as `db`, often begins some ID by chance. It is taken for an ID only after
/// every node has answered that it has no container of that name.
const UNLIKELY_NAME_LENGTH: usize = 4;

/// How a node's container matches a reference. As in Docker, a name takes precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    IdPrefix,
    Name,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    id: String,
    name: String,
}

/// The other node that has a container; `None` if it is on this node, or does not exist.
pub async fn locate(control: &Control, name: &str) -> Result<Option<NodeId>, ControlError> {
    let plain = name.trim_start_matches('/');
    let local = Subject::find(control, name);
    let mut searched = None;
    if is_short_id_prefix(control, &local, plain) {
        let answers = search(control, name).await;
        let named = holders(&answers, Match::Name);
        if !named.is_empty() || compose::is_container_name(control, plain) {
            let missing = || ControlError::NoSuchContainer { name: name.to_owned() };
            return only_holder(control, name, &answers, &named)?.map(Some).ok_or_else(missing);
        }
        if plain.len() < UNLIKELY_NAME_LENGTH
            && let Some(clause) = describe_unanswered(&unanswered(control, &answers))
        {
            return Err(ControlError::Missing(format!(
                "{clause} and may have a container named {name}: to select a container by its ID, \
                 type at least {UNLIKELY_NAME_LENGTH} characters"
            )));
        }
        searched = Some(answers);
    }
    let is_local = match local {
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
    let answers = match searched {
        Some(answers) => answers,
        None => search(control, name).await,
    };
    let best = answers.iter().filter_map(|answer| *answer.result.as_ref().ok()?).max();
    only_holder(control, name, &answers, &holders(&answers, best.unwrap_or(Match::Name)))
}

/// Whether this node knows of a container that the reference may select, even if [`locate`] fails.
pub fn is_known(control: &Control, name: &str) -> bool {
    let local = Subject::find(control, name);
    compose::is_container_name(control, name)
        || is_short_id_prefix(control, &local, name.trim_start_matches('/'))
}

/// Whether a reference such as `db` selects a container only by the beginning of its ID, while
/// another node may have a container of that name.
fn is_short_id_prefix(
    control: &Control,
    local: &Result<Subject, ControlError>,
    name: &str,
) -> bool {
    if name.len() >= SHORT_ID_LENGTH {
        return false;
    }
    match local {
        Ok(subject) => {
            lookup::has_prefix(&subject.id, name)
                && subject.name.trim_start_matches('/') != name
                && with_container_name(control, name).is_none()
        }
        Err(ControlError::NoSuchContainer { .. }) => {
            control.node.network_map().tasks.keys().any(|id| lookup::has_prefix(id, name))
        }
        // Several IDs begin with it.
        Err(_) => true,
    }
}

async fn search(control: &Control, name: &str) -> Vec<NodeAnswer<Option<Match>>> {
    let others = peer::others(control);
    peer::ask_each(control, others, SEARCH_TIMEOUT, |node| match_on(control, node, name).boxed())
        .await
}

fn holders(answers: &[NodeAnswer<Option<Match>>], wanted: Match) -> Vec<NodeId> {
    let matching = answers
        .iter()
        .filter(|answer| answer.result.as_ref().is_ok_and(|found| *found == Some(wanted)));
    matching.map(|answer| answer.node).collect()
}

/// The host names of the other nodes that are down or have not answered.
fn unanswered(control: &Control, answers: &[NodeAnswer<Option<Match>>]) -> Vec<String> {
    let answered = answers.iter().filter(|answer| answer.result.is_ok());
    peer::others_except(control, &Vec::from_iter(answered.map(|answer| answer.node)))
}

/// Fails if several nodes have the container, or if one that may have it has not answered.
fn only_holder(
    control: &Control,
    name: &str,
    answers: &[NodeAnswer<Option<Match>>],
    found: &[NodeId],
) -> Result<Option<NodeId>, ControlError> {
    match found {
        [] => {
            let unanswered = unanswered(control, answers);
            if unanswered.is_empty() {
                return Ok(None);
            }
            // The status stays 404, on which `docker inspect` tries other kinds of object.
            let message = format!("No such container: {name}");
            Err(ControlError::Missing(qualify_missing(message, &unanswered)))
        }
        [node] => Ok(Some(*node)),
        several => {
            let map = control.node.network_map();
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

/// How another node's container matches, if it has one.
async fn match_on(
    control: &Control,
    node: NodeId,
    name: &str,
) -> Result<Option<Match>, ControlError> {
    let call = Call::get(format!("/containers/{}/json", escape_component(name)));
    let response = peer::open(control, node, &call).await?;
    if response.status() != StatusCode::OK {
        return Ok(None);
    }
    let found: Inspected = peer::json(response).await?;
    let plain = name.trim_start_matches('/');
    let is_named = found.name.trim_start_matches('/') == plain || !found.id.starts_with(plain);
    Ok(Some(if is_named { Match::Name } else { Match::IdPrefix }))
}
