//! Bounded HTTP exchanges, and the adapter that gives them to instant-acme.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use bramble_cluster::Timestamp;
use bramble_control::acme::wall_clock;
use bramble_http::{Client, full_body};
use bramble_planner::certificates::CLOCK_TOLERANCE;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::{
    Method, Request, Response, Uri,
    header::{DATE, HeaderName, RETRY_AFTER},
};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::failure::Failure;

/// The polling interval if renewal information specifies none or cannot be fetched (RFC 9773).
pub(super) const CHECK_DEFAULT: Duration = Duration::from_secs(6 * 3_600);
const TIMEOUT: Duration = Duration::from_secs(60);
const BODY_BYTES_MAX: usize = 256 * 1_024;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The connection to the CA. Clones share it.
#[derive(Clone)]
pub(super) struct Transport(Arc<Inner>);

struct Inner {
    client: Client,
    /// Checked once, because instant-acme panics on some invalid directories.
    directory: OnceLock<(Uri, Response<Bytes>)>,
    /// The last response's `Retry-After`, and whether it was an error. instant-acme hides it.
    delay: Mutex<Option<(Duration, bool)>>,
}

impl Transport {
    pub(super) fn new(client: Client) -> Self {
        Self(Arc::new(Inner { client, directory: OnceLock::new(), delay: Mutex::default() }))
    }

    /// Fetches the directory, and fails unless this node's clock agrees with the CA's.
    pub(super) async fn open(&self, directory: &str) -> Result<(), Failure> {
        let request = Request::get(directory).body(Bytes::new()).map_err(Error::from)?;
        let uri = request.uri().clone();
        let response = self.send(request).await?;
        let (status, now) = (response.status(), wall_clock());
        let urls: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if urls["newNonce"].as_str().is_none_or(|url| url.parse::<Uri>().is_err()) {
            let message = format!("{directory} returned no ACME directory (status {status})");
            return Err(Failure::new(message).advise("check the URL and the CA's status"));
        }
        if date(&response, &DATE).is_some_and(|at| at.since(now) + now.since(at) > CLOCK_TOLERANCE)
        {
            return Err(Failure::new("the leader's clock is not set: it differs from the CA's")
                .advise("check that the node reaches a time server"));
        }
        self.0.directory.get_or_init(|| (uri, response));
        Ok(())
    }

    /// The `Retry-After` of the last response.
    pub(super) fn delay(&self) -> Option<Duration> {
        self.last_delay().map(|(delay, _)| delay)
    }

    /// The `Retry-After` of the last response, if that was an error.
    pub(super) fn error_delay(&self) -> Option<Duration> {
        self.last_delay().and_then(|(delay, is_error)| is_error.then_some(delay))
    }

    fn last_delay(&self) -> Option<(Duration, bool)> {
        *self.0.delay.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        if let Some((uri, response)) = self.0.directory.get()
            && uri == request.uri()
        {
            return Ok(response.clone());
        }
        let is_get = request.method() == Method::GET;
        let response = exchange(&self.0.client, request).await;
        let mut response = response.map_err(|error| Error::Other(Box::new(error)))?;
        let (status, delay) = (response.status(), retry_after(&response));
        *self.0.delay.lock().unwrap_or_else(PoisonError::into_inner) =
            delay.map(|delay| (delay, !status.is_success()));
        // instant-acme overflows on a huge value, and requires one with renewal information.
        response.headers_mut().remove(RETRY_AFTER);
        if is_get {
            let seconds = delay.unwrap_or(CHECK_DEFAULT).as_secs();
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        if !status.is_success() {
            let problem = serde_json::from_slice::<Problem>(response.body()).ok();
            let (code, detail) = problem.map(|it| (it.r#type, it.detail)).unwrap_or_default();
            let detail = detail.unwrap_or_else(|| format!("status {status}"));
            // The status is optional in a problem document, and gateways send no document.
            let problem = json!({"type": code, "detail": detail, "status": status.as_u16()});
            *response.body_mut() = problem.to_string().into();
        }
        Ok(response)
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = transport.send(Request::from_parts(parts, body.to_bytes())).await?;
            let (parts, body) = response.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Sends a request and reads the response. Errors do not contain the URL's path or query.
pub(super) async fn exchange(
    client: &Client,
    request: Request<Bytes>,
) -> io::Result<Response<Bytes>> {
    let exchange = async {
        let response = client.send(request.map(full_body)).await.map_err(|error| error.source)?;
        let ((parts, mut body), mut bytes) = (response.into_parts(), Vec::new());
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
            bytes.extend_from_slice(&data);
            if bytes.len() > BODY_BYTES_MAX {
                return Err(io::Error::other("the response is too large"));
            }
        }
        Ok(Response::from_parts(parts, Bytes::from(bytes)))
    };
    timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// A response's `Retry-After`, which is a number of seconds or a date.
pub(super) fn retry_after(response: &Response<Bytes>) -> Option<Duration> {
    let delay = match response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            date(response, &RETRY_AFTER)?.since(date(response, &DATE).unwrap_or_else(wall_clock))
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

fn date(response: &Response<Bytes>, header: &HeaderName) -> Option<Timestamp> {
    let text = response.headers().get(header)?.as_bytes();
    let at = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Timestamp::from_millis(at.as_millisecond().try_into().ok()?))
}
