//! Proxies the dashboard's requests to the API, with the permissions of their bearer token.
//!
//! The token is not a cookie: a browser sends a host's cookies to all of its ports, including those
//! that containers publish.

use std::{io, task::Poll, time::Duration};

use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_api::{
    ApiError, ConnectionGuard, Prefix, Upload, bearer_token, restrict, restrict_to_metrics,
};
use bramble_api_types::credential::Bundle;
use bramble_cluster::CredentialId;
use bramble_control::{
    ControlError, credentials,
    peer::{FORWARDED, JSON_BYTES},
};
use futures_util::{StreamExt, stream};
use tower::ServiceExt;

use crate::{Dashboard, TAR, archive, downloads};

/// The path prefix of the API proxy.
const PREFIX: &str = "/api";
/// The routes that issue credentials. With `Accept: application/x-tar`, they return the files.
const CREDENTIAL_PATHS: [&str; 2] = ["/bramble/accesses", "/bramble/metrics/credentials"];
/// Browsers cannot set headers on a WebSocket, so the token is sent as a second protocol after this one.
const PROTOCOL: &str = "bramble";
/// How long a stream or a terminal can outlive its credentials.
const REVOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// `/api/…`: the API. Bodies stream in both directions.
pub(super) async fn forward(
    State(dashboard): State<Dashboard>,
    mut request: Request,
) -> Result<Response, ApiError> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let path = path.strip_prefix(PREFIX).filter(|path| path.starts_with('/'));
    let Some(Ok(uri)) = path.map(str::parse) else {
        return Ok(StatusCode::NOT_FOUND.into_response());
    };
    let token = take_token(request.headers_mut()).unwrap_or_default();
    let (id, scope) = dashboard.authenticate(&token)?;
    // Only browsers send an origin. They read the response after sending the whole request.
    if request.headers().contains_key(header::ORIGIN) {
        request = request.map(|body| Upload::wrap(body, Duration::MAX));
    }
    *request.uri_mut() = uri;
    request.extensions_mut().insert(Prefix(PREFIX));
    let headers = request.headers_mut();
    // The origin has been checked.
    for name in [header::AUTHORIZATION, header::ORIGIN, FORWARDED] {
        headers.remove(name);
    }
    let disposition = downloads::disposition(request.headers())?;
    if disposition.is_some() {
        dashboard.downloads.check_limit(id)?;
    }
    let wants_archive = request.method() == Method::POST
        && CREDENTIAL_PATHS.contains(&request.uri().path())
        && request.headers().get(header::ACCEPT).is_some_and(|accept| accept == TAR);
    let request = match scope {
        Scope::Full => request,
        Scope::ReadOnly => restrict(request).await,
        Scope::Metrics => restrict_to_metrics(request).await?,
    };
    let mut response = call_until_revoked(dashboard.clone(), request, token).await;
    if !response.status().is_success() {
        return Ok(response);
    }
    if wants_archive {
        response = credential_archive(response.into_body()).await?;
    }
    match disposition {
        Some(disposition) => Ok(dashboard.downloads.offer(response, disposition, id)?),
        None => Ok(response),
    }
}

/// Calls the API. A stream or a terminal ends when `token` becomes invalid.
async fn call_until_revoked(dashboard: Dashboard, request: Request, token: String) -> Response {
    let cancel_token =
        request.extensions().get::<ConnectionGuard>().map(ConnectionGuard::cancel_token);
    let result = dashboard.api.clone().oneshot(request).await;
    let response = result.unwrap_or_else(|never: !| match never {});
    let revoked = async move {
        tokio::time::sleep(REVOCATION_INTERVAL).await;
        while dashboard.authenticate(&token).is_ok() {
            tokio::time::sleep(REVOCATION_INTERVAL).await;
        }
    };
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(cancel_token)) = (response.status(), cancel_token)
    {
        bramble_threads::spawn(async move {
            cancel_token.run_until_cancelled(revoked).await;
            cancel_token.cancel();
        });
        return response;
    }
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| {
        let mut chunks = body.into_data_stream().take_until(Box::pin(revoked));
        Body::from_stream(stream::poll_fn(move |context| match chunks.poll_next_unpin(context) {
            // An error, because a truncated backup must not look complete.
            Poll::Ready(None) if chunks.take_result().is_some() => {
                let error = io::Error::other("the client credential was revoked");
                Poll::Ready(Some(Err(axum::Error::new(error))))
            }
            next => next,
        }))
    })
}

/// Converts newly issued credentials from JSON to a tar archive.
async fn credential_archive(body: Body) -> Result<Response, ControlError> {
    let json = axum::body::to_bytes(body, JSON_BYTES).await;
    let json = json.map_err(|error| ControlError::internal(&error))?;
    let bundle: Bundle =
        serde_json::from_slice(&json).map_err(|error| ControlError::internal(&error))?;
    let files = archive(&bundle).map_err(|error| ControlError::internal(&error))?;
    Ok(([(header::CONTENT_TYPE, TAR)], files).into_response())
}

/// Takes a request's token, removing it from the WebSocket protocols.
fn take_token(headers: &mut HeaderMap) -> Option<String> {
    bearer_token(headers).or_else(|| {
        let named =
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL))?;
        Some(named.to_str().ok()?.strip_prefix(PROTOCOL)?.strip_prefix(',')?.trim().to_owned())
    })
}

/// The permissions of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Full,
    ReadOnly,
    Metrics,
}

impl Dashboard {
    /// The credentials that a token belongs to, and what they permit.
    pub(super) fn authenticate(&self, token: &str) -> Result<(CredentialId, Scope), ControlError> {
        let (map, now) = (self.control.node.network_map(), (self.control.cluster.now)());
        if let Some(credential) = credentials::find(&map.credentials, token, now) {
            let scope = if credential.is_read_only { Scope::ReadOnly } else { Scope::Full };
            return Ok((credential.id, scope));
        }
        if let Some(credential) = credentials::find_for_metrics(&map.credentials, token, now) {
            return Ok((credential.id, Scope::Metrics));
        }
        // A node that has just started knows no tokens, and a 401 would sign the browser out.
        if map.nodes.is_empty() {
            let message = "this node is not connected to a cluster yet";
            return Err(ControlError::Unavailable(message.to_owned()));
        }
        let message = "this session has ended: sign in again".to_owned();
        Err(ControlError::Refused { status: StatusCode::UNAUTHORIZED, message })
    }
}
