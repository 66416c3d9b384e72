//! Authorizes and routes every request.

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
    error::ApiError,
    forward, leader,
    routes::{Permission, Route, Routes, Target},
    view, websocket,
};

/// The routes of all resources, each behind [`admit`].
pub(crate) fn guarded_router(
    control: &Arc<Control>,
    resources: &[fn() -> Routes],
) -> Router<Arc<Control>> {
    let mut router = Router::new();
    for Route { path, target, permission, methods } in
        resources.iter().flat_map(|declare| declare().routes)
    {
        let state = (Arc::clone(control), target, permission);
        let methods = methods.route_layer(middleware::from_fn_with_state(state, admit));
        router = router.route(path, methods);
    }
    router
}

/// Authorizes a request and routes it to its target node. Every request to every route passes here.
///
/// Requests from web sites are refused, because a browser presents its client certificate for any of
/// them. Programs that must set an origin for a WebSocket use `http://localhost`, which no site can.
async fn admit(
    State((control, target, permission)): State<(Arc<Control>, Target, Permission)>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let headers = request.headers();
    let is_program =
        |origin: &HeaderValue| origin == "http://localhost" && websocket::is_requested(headers);
    if headers.get(header::ORIGIN).is_some_and(|origin| !is_program(origin)) {
        let message = "cross-origin browser requests to this API are not allowed".to_owned();
        return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message }.into());
    }
    if permission == Permission::Change && request.headers().contains_key(READ_ONLY) {
        return Err(ControlError::ReadOnly.into());
    }
    view::assign(&control, &mut request);
    Ok(match target {
        Target::Local => next.run(request).await,
        Target::NamedNode | Target::Container | Target::Exec => {
            forward::handle(&control, target, request, next).await?
        }
        Target::LeaderIfAny if control.membership.state() == MembershipState::Standalone => {
            next.run(request).await
        }
        Target::Leader | Target::LeaderIfAny | Target::LeaderIfReachable => {
            leader::handle(&control, target, permission, request, next).await?
        }
    })
}
