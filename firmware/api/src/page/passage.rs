//! The dashboard's way to the API: whoever says the token of an access may do what the access may.
//!
//! The token is no cookie. A browser sends a board's cookies to each port of it, and a container may
//! publish one.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_control::{ControlError, admin::Attempt, peer::FORWARDED, random::random};
use futures_util::StreamExt;
use serde_json::json;
use tower::ServiceExt;

use super::{Form, Page};
use crate::{
    access::token,
    connections::{Client, Hold},
    error::ApiError,
    metrics::Prefix,
    remote::restrict,
};

/// Where the dashboard finds the API.
const PREFIX: &str = "/api";
/// How long a browser stays signed in, in days.
const DAYS: u32 = 30;
/// A browser gives a WebSocket no header of its own. So it names two protocols: this one, and its token.
const PROTOCOL: &str = "bramble";
/// How long a stream or a terminal outlives its access at most.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// `POST /sign-in`: an access of the browser's own, which the owner can withdraw as any other.
pub(super) async fn sign_in(
    State(page): State<Page>,
    axum::Extension(client): axum::Extension<Client>,
    body: Body,
) -> Result<Response, ApiError> {
    let form = Form::read(body).await?;
    let name = format!("browser-{}", hex::encode(random::<4>()?));
    let attempt = Attempt { name: name.clone(), days: Some(DAYS), ..form.attempt(&client) };
    let bundle = page.give(&attempt).await?;
    Ok(axum::Json(json!({"name": name, "token": bundle.token})).into_response())
}

/// `/api/…`: the API, as the access may use it.
pub(super) async fn pass(State(page): State<Page>, mut request: Request) -> Response {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let path = path.strip_prefix(PREFIX).filter(|path| path.starts_with('/'));
    let Some(Ok(uri)) = path.map(str::parse) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let token = take_token(request.headers_mut());
    let Some((is_read_only, token)) = token.and_then(|it| Some((page.right_of(&it)?, it))) else {
        let message = "this session has ended: sign in again".to_owned();
        let status = StatusCode::UNAUTHORIZED;
        return ApiError(ControlError::Refused { status, message }).into_response();
    };
    *request.uri_mut() = uri;
    request.extensions_mut().insert(Prefix(PREFIX));
    let headers = request.headers_mut();
    // Its origin was looked at: it is this page.
    for name in [header::AUTHORIZATION, header::ORIGIN, FORWARDED] {
        headers.remove(name);
    }
    if is_read_only {
        request = restrict(request).await;
    }
    let end = request.extensions().get::<Hold>().map(Hold::end);
    let answered = page.api.clone().oneshot(request).await;
    let answer = answered.unwrap_or_else(|never: Infallible| match never {});
    let withdrawn = async move {
        tokio::time::sleep(LOOK_AGAIN).await;
        while page.right_of(&token).is_some() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(end)) = (answer.status(), end) {
        bramble_threads::spawn(async move {
            end.run_until_cancelled(withdrawn).await;
            end.cancel();
        });
        return answer;
    }
    answer.map(|body| match body.size_hint().exact() {
        Some(_) => body,
        None => Body::from_stream(body.into_data_stream().take_until(withdrawn)),
    })
}

/// The token of a request. It is no protocol for whoever answers.
fn take_token(headers: &mut HeaderMap) -> Option<String> {
    token::said(headers).or_else(|| {
        let named =
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL))?;
        Some(named.to_str().ok()?.strip_prefix(PROTOCOL)?.strip_prefix(',')?.trim().to_owned())
    })
}

impl Page {
    /// Whether a token may only read; `None` if it may nothing.
    fn right_of(&self, token: &str) -> Option<bool> {
        let (map, now) = (self.board.node.network_map(), (self.board.cluster.now)());
        Some(bramble_control::credentials::find(&map.accesses, token, now)?.is_read_only)
    }
}
