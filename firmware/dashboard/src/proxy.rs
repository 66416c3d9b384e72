//! Proxies the dashboard's requests to the API, with the permissions of their bearer token.
//!
//! The token is not a cookie: a browser sends a host's cookies to all of its ports, including those
//! that containers publish.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_api::{ApiError, Client, Hold, Prefix, bearer_token, restrict, restrict_to_metrics};
use bramble_control::{ControlError, admin::Attempt, credentials, peer::FORWARDED, random::random};
use futures_util::StreamExt;
use serde_json::json;
use tower::ServiceExt;

use crate::{Dashboard, Form};

/// Where the dashboard finds the API.
const PREFIX: &str = "/api";
/// How long a browser stays signed in, in days.
const DAYS: u32 = 30;
/// Browsers cannot set headers on a WebSocket, so the token is sent as a second protocol after this one.
const PROTOCOL: &str = "bramble";
/// How long a stream or a terminal can outlive its credentials.
const REVOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// `POST /sign-in`: issues revocable client credentials for this browser.
pub(super) async fn sign_in(
    State(dashboard): State<Dashboard>,
    axum::Extension(client): axum::Extension<Client>,
    body: Body,
) -> Result<Response, ApiError> {
    let form = Form::read(body).await?;
    let name = format!("browser-{}", hex::encode(random::<4>()?));
    let attempt = Attempt { name: name.clone(), days: Some(DAYS), ..form.attempt(&client) };
    let bundle = dashboard.issue(&attempt).await?;
    Ok(axum::Json(json!({"name": name, "token": bundle.token})).into_response())
}

/// `/api/…`: the API.
pub(super) async fn pass(State(dashboard): State<Dashboard>, mut request: Request) -> Response {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let path = path.strip_prefix(PREFIX).filter(|path| path.starts_with('/'));
    let Some(Ok(uri)) = path.map(str::parse) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let token = take_token(request.headers_mut());
    let Some((scope, token)) = token.and_then(|it| Some((dashboard.scope(&it)?, it))) else {
        let message = "this session has ended: sign in again".to_owned();
        let status = StatusCode::UNAUTHORIZED;
        return ApiError(ControlError::Refused { status, message }).into_response();
    };
    *request.uri_mut() = uri;
    request.extensions_mut().insert(Prefix(PREFIX));
    let headers = request.headers_mut();
    // The origin has been checked.
    for name in [header::AUTHORIZATION, header::ORIGIN, FORWARDED] {
        headers.remove(name);
    }
    let request = match scope {
        Scope::Full => request,
        Scope::ReadOnly => restrict(request).await,
        Scope::Metrics => match restrict_to_metrics(request).await {
            Ok(request) => request,
            Err(error) => return error.into_response(),
        },
    };
    let end = request.extensions().get::<Hold>().map(Hold::end);
    let result = dashboard.api.clone().oneshot(request).await;
    let response = result.unwrap_or_else(|never: Infallible| match never {});
    let revoked = async move {
        tokio::time::sleep(REVOCATION_INTERVAL).await;
        while dashboard.scope(&token).is_some() {
            tokio::time::sleep(REVOCATION_INTERVAL).await;
        }
    };
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(end)) = (response.status(), end) {
        bramble_threads::spawn(async move {
            end.run_until_cancelled(revoked).await;
            end.cancel();
        });
        return response;
    }
    response.map(|body| match body.size_hint().exact() {
        Some(_) => body,
        None => Body::from_stream(body.into_data_stream().take_until(revoked)),
    })
}

/// Takes a request's token, removing it from the WebSocket protocols.
fn take_token(headers: &mut HeaderMap) -> Option<String> {
    bearer_token(headers).or_else(|| {
        let named =
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL))?;
        Some(named.to_str().ok()?.strip_prefix(PROTOCOL)?.strip_prefix(',')?.trim().to_owned())
    })
}

/// What a token permits.
enum Scope {
    Full,
    ReadOnly,
    Metrics,
}

impl Dashboard {
    /// What a token permits; `None` if it is invalid.
    fn scope(&self, token: &str) -> Option<Scope> {
        let (map, now) = (self.control.node.network_map(), (self.control.cluster.now)());
        match credentials::find(&map.accesses, token, now) {
            Some(access) if access.is_read_only => Some(Scope::ReadOnly),
            Some(_) => Some(Scope::Full),
            None => {
                credentials::is_metrics_token(&map.accesses, token, now).then_some(Scope::Metrics)
            }
        }
    }
}
