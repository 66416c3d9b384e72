//! Finding the board that has a container, whichever was asked.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{FromRequestParts, Path, Request},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse, Response},
};
use bramble_api_types::task::name_in_service;
use bramble_cluster::{NetworkMap, NodeId};
use bramble_control::{Control, ControlError, lookup, peer::FORWARDED};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::subject::Subject;
use crate::{
    error::ApiError,
    forward,
    parameters::{Parameters, parameter},
};

/// How long the other boards have to say whether they have a container.
const SEARCH: Duration = Duration::from_secs(3);

/// Has the board answer that has the container in the request's path, whichever was asked.
pub(crate) async fn answer(control: &Control, request: Request, next: Next) -> Response {
    if request.headers().contains_key(FORWARDED) {
        return next.run(request).await;
    }
    let (mut parts, body) = request.into_parts();
    let named = Path::<Vec<(String, String)>>::from_request_parts(&mut parts, &()).await;
    let request = Request::from_parts(parts, body);
    if forward::names_a_board(&request) {
        return forward::answer(control, request, next).await.map_err(ApiError).into_response();
    }
    let in_path = named.ok().and_then(|Path(named)| Some(named.into_iter().next()?.1));
    let parameters = Parameters::try_from_uri(request.uri()).unwrap_or_default();
    let name = in_path.as_deref().or_else(|| parameter(&parameters, "container"));
    match elsewhere(control, name.unwrap_or_default()).await {
        Ok(Some(node)) => {
            forward::to(control, node, request).await.map_err(ApiError).into_response()
        }
        Ok(None) => next.run(request).await,
        Err(error) => ApiError(error).into_response(),
    }
}

/// The other board that has a container; `None` if it is here, or nowhere.
async fn elsewhere(control: &Control, name: &str) -> Result<Option<NodeId>, ControlError> {
    let Err(ControlError::NoSuchContainer { .. }) = Subject::find(control, name) else {
        return Ok(None);
    };
    let map = control.node.network_map();
    if let Some(node) = of_task(&map, name) {
        return Ok(Some(node).filter(|node| *node != control.cluster.node));
    }
    // The map has no containers that have ended, nor those that are no task's.
    let boards =
        map.boards.iter().filter(|(id, board)| **id != control.cluster.node && board.is_ready);
    let asked =
        boards.map(|(node, _)| async move { has(control, *node, name).await.then_some(*node) });
    let found: Vec<NodeId> = join_all(asked).await.into_iter().flatten().collect();
    match found.as_slice() {
        [] => Ok(None),
        [node] => Ok(Some(*node)),
        several => {
            let hostname = |node| map.boards.get(node).map(|board| board.hostname.as_str());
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

/// The board of a task that runs, by the name or id of its container.
fn of_task(map: &Arc<NetworkMap>, name: &str) -> Option<NodeId> {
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
    // Of several, each board is asked: the answer names them.
    found.next().is_none().then_some(first.1.node)
}

/// Whether another board has a container.
async fn has(control: &Control, node: NodeId, name: &str) -> bool {
    let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    let Ok(uri) = format!("/containers/{name}/json").parse() else { return false };
    let answer = timeout(SEARCH, forward::fetch(control, node, uri)).await;
    matches!(answer, Ok(Ok(response)) if response.status() == StatusCode::OK)
}
