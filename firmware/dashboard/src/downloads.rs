//! Lets a browser stream an API response to disk.
//!
//! Only a script can send the bearer token, and only a link streams to disk. So the script makes the
//! request with the header `Bramble-Download`, and sees any error. A successful response is held
//! unread, and the script gets a single-use link to it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_cluster::CredentialId;
use bramble_control::{ControlError, random::random};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use serde_json::json;

use crate::Dashboard;

/// The request header with the percent-encoded file name.
const HEADER: &str = "bramble-download";
/// Short, because an unread backup keeps its volume busy.
const LINK_LIFETIME: Duration = Duration::from_secs(30);
/// Per credential. Concurrent requests can exceed it, up to the connection limit.
const PENDING_MAX: usize = 16;
const FILE_NAME_BYTES: usize = 255;

/// The responses that browsers have not collected yet, by ticket.
#[derive(Debug, Clone)]
pub(super) struct Downloads {
    pending: Arc<Mutex<BTreeMap<String, Pending>>>,
    lifetime: Duration,
}

impl Default for Downloads {
    fn default() -> Self {
        Self { pending: Arc::default(), lifetime: LINK_LIFETIME }
    }
}

#[derive(Debug)]
struct Pending {
    response: Response,
    /// The requester's credentials, which must still be valid at collection.
    requester: CredentialId,
}

impl Downloads {
    /// Fails if `requester` has too many unused links. It is called before the API has any effect.
    pub(super) fn check_limit(&self, requester: CredentialId) -> Result<(), ControlError> {
        if self.lock().values().filter(|it| it.requester == requester).count() >= PENDING_MAX {
            let message = "too many downloads are waiting to start: try again in 30 seconds";
            return Err(ControlError::Unavailable(message.to_owned()));
        }
        Ok(())
    }

    /// Holds `response`, and returns a response with the link to it.
    pub(super) fn offer(
        &self,
        mut response: Response,
        disposition: HeaderValue,
        requester: CredentialId,
    ) -> Result<Response, ControlError> {
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_DISPOSITION, disposition);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        let ticket = hex::encode(random::<32>()?);
        let link = json!({"url": format!("/downloads/{ticket}")});
        self.lock().insert(ticket.clone(), Pending { response, requester });
        let downloads = self.clone();
        bramble_threads::spawn(async move {
            tokio::time::sleep(downloads.lifetime).await;
            drop(downloads.take(&ticket));
        });
        Ok(Json(link).into_response())
    }

    fn take(&self, ticket: &str) -> Option<Pending> {
        self.lock().remove(ticket)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Pending>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The `Content-Disposition` of the download that a request asks for, if any.
pub(super) fn disposition(headers: &HeaderMap) -> Result<Option<HeaderValue>, ControlError> {
    let Some(name) = headers.get(HEADER) else { return Ok(None) };
    let name = percent_decode(name.as_bytes()).decode_utf8_lossy();
    if name.is_empty() || name.len() > FILE_NAME_BYTES {
        let message = format!("invalid file name: expected 1 to {FILE_NAME_BYTES} bytes");
        return Err(ControlError::BadRequest(message));
    }
    let name = utf8_percent_encode(&name, NON_ALPHANUMERIC);
    let value = HeaderValue::from_str(&format!("attachment; filename*=UTF-8''{name}"));
    value.map(Some).map_err(|error| ControlError::internal(&error))
}

/// `GET /downloads/{ticket}`
pub(super) async fn collect(
    State(dashboard): State<Dashboard>,
    Path(ticket): Path<String>,
    method: Method,
) -> Response {
    // A `HEAD` request must not use up the link.
    if method != Method::GET {
        return (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET")]).into_response();
    }
    let map = dashboard.control.node.network_map();
    match dashboard.downloads.take(&ticket) {
        Some(pending) if map.credentials.contains_key(&pending.requester) => pending.response,
        _ => {
            let message = "this link has expired: start the download again in the dashboard\n";
            (StatusCode::GONE, message).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn uncollected_responses_are_limited_and_expire() {
        let downloads = Downloads { lifetime: Duration::ZERO, ..Downloads::default() };
        let offer = || {
            downloads.check_limit(CredentialId::from_random(1))?;
            let disposition = HeaderValue::from_static("attachment");
            downloads.offer("data".into_response(), disposition, CredentialId::from_random(1))
        };
        for _ in 0..PENDING_MAX {
            assert!(offer().is_ok());
        }
        assert!(offer().is_err());
        assert!(downloads.check_limit(CredentialId::from_random(2)).is_ok());
        let expired = async {
            while !downloads.lock().is_empty() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), expired).await.expect("all expire");
    }
}
