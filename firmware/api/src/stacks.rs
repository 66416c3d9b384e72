//! `/bramble/stacks`: whole applications from Compose files. A board that is sent one makes the same requests
//! of the API as `bramble stack deploy` does.

mod layout;
mod sent;
mod upload;

use std::sync::Arc;

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Request, State},
    http::{HeaderMap, Method, StatusCode},
    middleware::map_request,
    routing::{get, post},
};
use bramble_api_types::stack::{
    ListedStack, StackChange, StackPlan,
    deployment::{Preview, Requests, existing, preview, stacks, take},
    preparation::prepare,
};
use bramble_compose::stack::{Existing, Stack, Step, plan, removal};
use bramble_control::{
    Control, ControlError, peer::REGISTRY_AUTH, transfers::on_thread, volume_survey,
};
use serde_json::Value;

use self::sent::Sent;
use crate::{
    admission::admitted,
    body, documents,
    error::ApiError,
    images, networks, own_board,
    parameters::{Parameters, flag},
    routes::{Answerer, Routes},
    services, volumes,
};

/// Bytes of a Compose file with all that comes along.
const BYTES: usize = 8 * 1_024 * 1_024;

/// What a stack consists of.
const NOUNS: &[fn() -> Routes] = &[
    documents::routes,
    images::routes,
    networks::routes,
    routes,
    services::routes,
    volumes::routes,
];

/// Deploys a Compose file that the firmware has, with these variables.
pub async fn deploy_stack(
    control: &Router,
    name: &str,
    compose: &str,
    environment: Value,
) -> Result<(), ControlError> {
    let sent = serde_json::json!({"Compose": compose, "Environment": environment});
    own_board::ask::<Value>(control, Method::POST, &format!("/bramble/stacks/{name}"), sent)
        .await
        .map(drop)
}

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::ThisBoard)
        .read("/bramble/stacks", get(list))
        .change("/bramble/stacks/{name}", post(deploy).delete(remove))
        .change("/bramble/stack-files/{digest}", post(upload::fetch).put(upload::receive))
        .change(volume_survey::ROUTE, post(survey))
        .and_by(Answerer::Leader)
        .read("/bramble/stacks/{name}/layout", post(layout::respond))
        .read("/bramble/stacks/{name}/skipped-files", get(layout::skipped_files))
}

/// This board's API, from inside. Each request finds the leader by itself.
struct OwnBoard(Router);

impl OwnBoard {
    /// Whoever may pull the images of the stack may pull those of its services.
    fn new(control: &Arc<Control>, headers: &HeaderMap) -> Self {
        let router = admitted(control, NOUNS).with_state(Arc::clone(control));
        let Some(login) = headers.get(&REGISTRY_AUTH).cloned() else { return Self(router) };
        Self(router.layer(map_request(move |mut request: Request| {
            request.headers_mut().insert(REGISTRY_AUTH, login.clone());
            std::future::ready(request)
        })))
    }

    /// Makes requests one after the other. They are all made, even if nobody waits for the answer any more.
    async fn take_all(self, steps: Vec<Step>) -> Result<(), ControlError> {
        let taking = bramble_threads::spawn(async move {
            for step in &steps {
                take(&self, step).await.map_err(|error| ControlError::Refused {
                    status: error.status(),
                    message: format!("{}: {error}", step.text),
                })?;
            }
            Ok(())
        });
        taking.await.map_err(|error| ControlError::internal(&error))?
    }
}

impl Requests for OwnBoard {
    type Error = ControlError;

    async fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Value, ControlError> {
        let method: Method = method.parse().map_err(|error| ControlError::internal(&error))?;
        own_board::ask(&self.0, method, path, body.clone()).await
    }

    fn is_refusal(error: &ControlError) -> bool {
        error.status() != StatusCode::SERVICE_UNAVAILABLE
    }

    fn is_not_found(error: &ControlError) -> bool {
        error.status() == StatusCode::NOT_FOUND
    }
}

async fn survey(
    State(control): State<Arc<Control>>,
    body::JsonBody(query): body::JsonBody<volume_survey::Query>,
) -> Json<volume_survey::Report> {
    Json(volume_survey::report(&control, query).await)
}

async fn list(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
) -> Result<Json<Vec<ListedStack>>, ApiError> {
    let stacks = stacks(&OwnBoard::new(&control, &headers)).await?;
    let listed = stacks.into_iter().map(|(name, services)| ListedStack { name, services });
    Ok(Json(listed.collect()))
}

/// Creates a stack, or makes it what its file says now; answers with what that changes. `?dry-run=1` changes
/// nothing, `?prune=1` removes what the file no longer has.
async fn deploy(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<StackPlan>, ApiError> {
    let sent: Sent = body::read(body::json_within(BYTES, &headers, body).await?)?;
    let (stack, files) = on_thread(move || sent.stack(&name)).await??;
    let (board, prunes) = (OwnBoard::new(&control, &headers), flag(&parameters, "prune"));
    let (stack, images) = prepare(&board, stack, &files).await?;
    let warnings = stack.warnings.clone();
    let existing = existing(&board, &stack.name).await?;
    let (answer, is_same) = planned(&board, &stack, &existing, prunes, warnings).await?;
    if flag(&parameters, "dry-run") {
        return Ok(Json(answer));
    }
    // Even an unchanged stack replaces a content image that was lost.
    for image in &images {
        upload::store(&control, image).await?;
    }
    if !is_same {
        board.take_all(plan(&stack, &existing, prunes)).await?;
    }
    Ok(Json(answer))
}

/// Removes a stack; its volumes stay. `?dry-run=1` only says what would go.
async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<StackPlan>, ApiError> {
    let board = OwnBoard::new(&control, &headers);
    let existing = existing(&board, &name).await?;
    let nothing = Stack::empty(name);
    let (answer, is_same) = planned(&board, &nothing, &existing, true, Vec::new()).await?;
    if is_same {
        return Err(ControlError::NotFound { kind: "stack", name: nothing.name }.into());
    }
    if !flag(&parameters, "dry-run") {
        board.take_all(removal(&existing)).await?;
    }
    Ok(Json(answer))
}

/// What a deployment would change, and whether that is nothing.
async fn planned(
    board: &OwnBoard,
    stack: &Stack,
    existing: &Existing,
    prunes: bool,
    mut warnings: Vec<String>,
) -> Result<(StackPlan, bool), ControlError> {
    let Preview { changes, remarks } = preview(board, stack, existing, prunes).await?;
    warnings.extend(remarks);
    let is_same = changes.is_empty();
    let changes = changes.iter().map(StackChange::from).collect();
    Ok((StackPlan { name: stack.name.clone(), changes, warnings }, is_same))
}

#[cfg(test)]
mod tests;
