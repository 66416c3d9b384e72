//! Routes a client's request to the leader.

use axum::{body::Body, extract::Request, http::HeaderName, middleware::Next, response::Response};
use bramble_control::{
    Control, ControlError, leader,
    peer::{Call, FORWARDED, JSON_BYTES},
};

use crate::{
    body,
    routes::{Permission, Target},
};

/// The age in seconds of the state that a follower served the response from.
const STATE_AGE: HeaderName = HeaderName::from_static("bramble-state-age");

/// Forwards a request to the leader. Without a leader, this node serves it if it can.
pub(crate) async fn handle(
    control: &Control,
    target: Target,
    permission: Permission,
    request: Request,
    next: Next,
) -> Result<Response, ControlError> {
    // A locked manager still serves other nodes.
    if !request.headers().contains_key(FORWARDED) {
        leader::require_unlocked(control)?;
    }
    if control.cluster.leadership.borrow().is_leader_here {
        return Ok(next.run(request).await);
    }
    leader::require_forwardable(control, request.headers())?;
    let (parts, body) = request.into_parts();
    let (body, is_read) = (body::bytes(body, JSON_BYTES).await?, permission == Permission::Read);
    let call = Call { body, is_read, ..Call::from_parts(&parts) };
    match leader::forward(control, &call).await {
        Ok(Some(response)) => return Ok(response.map(Body::new)),
        Ok(None) => {}
        Err(ControlError::Unavailable(_)) if target == Target::LeaderIfReachable => {}
        Err(error) => return Err(error),
    }
    let age = control.cluster.leadership.borrow().state_age();
    let is_leader = control.cluster.leadership.borrow().is_leader_here;
    let mut response = next.run(Request::from_parts(parts, call.body.into())).await;
    if !is_leader {
        response.headers_mut().insert(STATE_AGE, age.as_secs().into());
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::fixture::{World, node_id};

    /// The change itself may have caused the handover, by filling the leader's disk.
    #[tokio::test]
    async fn a_deposed_leader_has_a_grace_period_to_respond() {
        let (world, requested) = (World::new(3), Instant::now());
        world.set_leader(Some(3));
        leader::until_deposed(&world.control(2), node_id(1)).await;
        assert!(requested.elapsed() >= leader::DEPOSED_GRACE);
    }
}
