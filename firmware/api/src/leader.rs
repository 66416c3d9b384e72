//! Bringing a request to the leader, from whichever board it arrives at.
//!
//! The leader answers from its state. Any other board passes the request on, as it is, and passes
//! the answer back. While there is no leader, a manager answers reads from its own state and says
//! how old that is; changes fail at once if the quorum is lost, and wait for the election otherwise.

use std::time::{Duration, Instant};

use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderName, HeaderValue, Method, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use bramble_cluster::NodeId;
use bramble_manager::{
    Leadership,
    consensus::{LEADER_TIMEOUT, ProposeError},
};
use serde_json::Value;

use crate::{
    api::Api,
    body::JSON_BYTES,
    error::ApiError,
    forward::{FORWARDED, Lost, forward},
    membership::Standing,
    routes::Right,
    swarm::lock,
};

/// Says how many seconds old the state is that an answer was made from.
pub const STATE_AGE: HeaderName = HeaderName::from_static("bramble-state-age");

/// How long a change waits for an election to end. Elections take less than a second; the leader's
/// loss is noticed in as much.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// How long a read does, before the board answers by itself.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How long the leader may take to begin its answer.
const ANSWER_WAIT: Duration = Duration::from_secs(25);
/// For how long a leader may go unheard of before it counts as lost. A board that becomes a manager by the very
/// change that it asked for does not know at first who leads, and one that hands over still answers.
const UNHEARD: Duration = Duration::from_millis(500);
/// Between two looks at who leads.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Has the leader answer a request, or this board if there is none and it can.
pub(crate) async fn answer(api: &Api, right: Right, request: Request, next: Next) -> Response {
    // What the other boards want of each other goes on.
    if !request.headers().contains_key(FORWARDED)
        && let Err(locked) = lock::check(api)
    {
        return locked.into_response();
    }
    match pass_on(api, right, request).await {
        Ok(Passed::Answered(response)) => response,
        Ok(Passed::Own(request)) => answer_by_itself(api, request, next).await,
        Err(error) => error.into_response(),
    }
}

/// What became of a request.
enum Passed {
    /// The leader answered.
    Answered(Response),
    /// This board leads, or there is no leader and this board can answer.
    Own(Request),
}

async fn pass_on(api: &Api, right: Right, request: Request) -> Result<Passed, ApiError> {
    if api.cluster.leadership.borrow().is_leader_here {
        return Ok(Passed::Own(request));
    }
    if request.headers().contains_key(FORWARDED) {
        return Err(ApiError::Misdirected);
    }
    if api.membership.standing() == Standing::Apart {
        return Err(ApiError::Apart);
    }
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, JSON_BYTES).await.map_err(|_| {
        let message = format!("the body is incomplete or longer than {JSON_BYTES} bytes");
        ApiError::BadRequest(message)
    })?;
    let is_read = right == Right::Read;
    let started = Instant::now();
    loop {
        if let Some(leader) = (api.cluster.leader)() {
            if leader == api.cluster.node {
                // Elected, and still applying what earlier leaders committed.
                if api.cluster.leadership.borrow().is_leader_here {
                    return Ok(Passed::Own(Request::from_parts(parts, Body::from(body))));
                }
            } else {
                let lost = until_deposed(api, leader);
                match forward(api, leader, &parts, Body::from(body.clone()), lost).await {
                    Ok(response) if response.status() != StatusCode::MISDIRECTED_REQUEST => {
                        return Ok(Passed::Answered(response));
                    }
                    Err(Lost::NoAnswer) if !is_read => {
                        return Err(ProposeError::Uncertain.into());
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        let has_state = api.cluster.states.borrow().cluster().is_some();
        if is_read && has_state && started.elapsed() >= READ_WAIT {
            return Ok(Passed::Own(Request::from_parts(parts, Body::from(body))));
        }
        if let Some(error) = no_quorum(api) {
            return if is_read && has_state {
                Ok(Passed::Own(Request::from_parts(parts, Body::from(body))))
            } else {
                Err(error)
            };
        }
        // Slow disks prolong an election.
        let can_elect = api.cluster.leadership.borrow().reaches_majority();
        if started.elapsed() >= if can_elect { LEADER_TIMEOUT } else { ELECTION_WAIT } {
            return Err(nobody_leads(api));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// The error of changes while the quorum is lost; `None` while it is not, or nobody here can tell.
///
/// One that was lost a moment ago may be an election, or a board that has just started and not yet
/// heard of the others.
fn no_quorum(api: &Api) -> Option<ApiError> {
    let leadership = api.cluster.leadership.borrow();
    let is_lost = leadership.leader.is_none()
        && leadership.quorum_lost.is_some_and(|since| since.elapsed() >= READ_WAIT)
        && leadership.reachable.len() <= leadership.voters.len() / 2;
    is_lost.then(|| quorum_lost(&leadership))
}

/// Refuses to list while nobody can lead: an old answer would mislead whoever looks for what is wrong. While
/// a leader is elected, what was so a moment ago will do.
pub(crate) fn has_one(api: &Api) -> Result<(), ApiError> {
    no_quorum(api).map_or(Ok(()), Err)
}

/// In Docker's words, with what this board knows of it.
fn quorum_lost(leadership: &Leadership) -> ApiError {
    let known = match leadership.voters.len() {
        0 => "this node is a worker and cannot reach a manager".to_owned(),
        voters => format!(
            "no quorum: {} of {voters} managers reachable; if the others are permanently lost, \
             `docker swarm init --force-new-cluster` recovers from this node's state",
            leadership.reachable.len()
        ),
    };
    ApiError::Unavailable(format!(
        "The swarm does not have a leader. It's possible that too few managers are online. Make sure \
         more than half of the managers are online. ({known})"
    ))
}

fn nobody_leads(api: &Api) -> ApiError {
    if api.membership.standing() != Standing::Member {
        return ApiError::Seeking;
    }
    quorum_lost(&api.cluster.leadership.borrow())
}

/// Answers from this board's own state, and says how old it is.
async fn answer_by_itself(api: &Api, request: Request, next: Next) -> Response {
    let age = api.cluster.leadership.borrow().state_age();
    let is_leader = api.cluster.leadership.borrow().is_leader_here;
    let mut response = next.run(request).await;
    if !is_leader && let Ok(age) = HeaderValue::from_str(&age.as_secs().to_string()) {
        response.headers_mut().insert(STATE_AGE, age);
    }
    response
}

/// Ends when a board is no longer held for the leader, or takes too long: there is no use in waiting
/// for it then.
async fn until_deposed(api: &Api, leader: NodeId) {
    let asked = Instant::now();
    let mut led = asked;
    while asked.elapsed() < ANSWER_WAIT {
        if (api.cluster.leader)() == Some(leader) {
            led = Instant::now();
        } else if led.elapsed() >= UNHEARD {
            return;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Asks the leader on behalf of this board; `None` if this board is the one to answer.
pub(crate) async fn ask(
    api: &Api,
    right: Right,
    method: Method,
    path: &str,
    body: Body,
) -> Result<Option<Bytes>, ApiError> {
    let request = Request::builder().method(method).uri(path).body(body);
    let request = request.map_err(|error| ApiError::internal(&error))?;
    match pass_on(api, right, request).await? {
        Passed::Answered(response) => success(response).await.map(Some),
        Passed::Own(_) => Ok(None),
    }
}

/// The body of an answer that says yes; a no is an error in the same words.
pub(crate) async fn success(response: Response) -> Result<Bytes, ApiError> {
    let status = response.status();
    let answer = axum::body::to_bytes(response.into_body(), JSON_BYTES).await;
    let answer = answer.map_err(|error| ApiError::internal(&error))?;
    if status.is_success() {
        return Ok(answer);
    }
    let message = serde_json::from_slice::<Value>(&answer)
        .ok()
        .and_then(|answer| answer.get("message")?.as_str().map(str::to_owned))
        .unwrap_or_else(|| format!("the leader returned {status}"));
    Err(ApiError::Refused { status, message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, node_id};

    /// The very change may have made it hand over: its disk is full.
    #[tokio::test]
    async fn a_leader_that_hands_over_has_a_moment_to_answer_what_it_was_asked() {
        let (world, asked) = (World::new(3), Instant::now());
        world.lead(Some(3));
        until_deposed(&world.api(2), node_id(1)).await;
        assert!(asked.elapsed() >= UNHEARD);
    }
}
