//! What every request passes on its way to a noun: who may ask, and who answers.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::{self, Next},
    response::Response,
};
use bramble_control::{Control, ControlError, membership::MembershipState, peer::READ_ONLY};

use crate::{
    containers::elsewhere,
    error::ApiError,
    exec, forward, leader,
    routes::{Answerer, Right, Route, Routes},
    websocket,
};

/// The routes of nouns, each behind all that a request has to pass.
pub(crate) fn admitted(control: &Arc<Control>, nouns: &[fn() -> Routes]) -> Router<Arc<Control>> {
    let mut router = Router::new();
    for Route { path, answerer, right, methods } in nouns.iter().flat_map(|routes| routes()) {
        let passage = (Arc::clone(control), answerer, right);
        let methods = methods.route_layer(middleware::from_fn_with_state(passage, admit));
        router = router.route(path, methods);
    }
    router
}

/// Brings a request to whom it is for, if the client has the right to it. Every request to every route
/// passes here. Those of web sites end here: a browser may have been given an access, and shows it to
/// whoever asks; it says for whom. `http://localhost` is what programs write there that must write
/// something for a WebSocket; no web site can.
async fn admit(
    State((control, answerer, right)): State<(Arc<Control>, Answerer, Right)>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let headers = request.headers();
    let is_no_site =
        |origin: &HeaderValue| origin == "http://localhost" && websocket::is_asked_for(headers);
    if headers.get(header::ORIGIN).is_some_and(|origin| !is_no_site(origin)) {
        let message = "cross-origin browser requests to this API are not allowed".to_owned();
        return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message }.into());
    }
    if right == Right::Change && request.headers().contains_key(READ_ONLY) {
        return Err(ControlError::ReadOnly.into());
    }
    Ok(match answerer {
        Answerer::ThisBoard => next.run(request).await,
        Answerer::NamedBoard => forward::answer(&control, request, next).await?,
        Answerer::Container => elsewhere::answer(&control, request, next).await,
        Answerer::Exec => exec::answer(&control, request, next).await,
        Answerer::LeaderIfAny if control.membership.state() == MembershipState::Standalone => {
            next.run(request).await
        }
        Answerer::Leader | Answerer::LeaderIfAny => {
            leader::answer(&control, right, request, next).await?
        }
    })
}
