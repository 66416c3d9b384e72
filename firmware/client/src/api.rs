//! The HTTP client for a node's API.

mod early_response;
pub(crate) mod frames;
pub(crate) mod lines;
#[cfg(test)]
pub(crate) mod mock;

mod outcome;

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, Result, anyhow};
pub(crate) use bramble_api_types::escape;
use bramble_api_types::{
    partial::{Partial, UNANSWERED_HEADER},
    system::ErrorResponse,
};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderValue},
    upgrade::Upgraded,
};
use hyper_util::rt::TokioIo;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

pub(crate) use self::outcome::read;
use crate::{address::Address, disconnect, docker_login};

/// A request body.
pub(crate) type Body = BoxBody<Bytes, std::io::Error>;

/// A client for a node's API.
#[derive(Debug)]
pub struct Client {
    address: Address,
}

/// An error response from the node.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    /// Docker's status code.
    pub(crate) status: StatusCode,
    /// The error message, with any suggested fix.
    pub(crate) message: String,
    /// Whether the request may still take effect.
    is_uncertain: bool,
}

/// Whether the node responded with status 404.
pub(crate) fn is_not_found(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|it| it.status == StatusCode::NOT_FOUND)
}

/// Whether a node lacks the route, as opposed to the object. Earlier releases and Docker tell the two
/// apart only in the message.
pub(crate) fn is_unknown_route(error: &anyhow::Error) -> bool {
    is_not_found(error)
        && error.downcast_ref::<ApiError>().is_some_and(|it| it.message.contains("page not found"))
}

/// A URL query string.
#[derive(Debug, Default)]
pub struct Query(String);

impl Query {
    /// Creates an empty query.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a parameter.
    pub(crate) fn with(mut self, key: &str, value: impl AsRef<str>) -> Self {
        let separator = if self.0.is_empty() { '?' } else { '&' };
        self.0.push(separator);
        self.0.push_str(key);
        self.0.push('=');
        self.0.push_str(&escape(value.as_ref()));
        self
    }

    /// Adds `key=1` if `is_set`.
    pub(crate) fn with_flag(self, key: &str, is_set: bool) -> Self {
        if is_set { self.with(key, "1") } else { self }
    }

    /// Adds a parameter if it has a value.
    pub(crate) fn with_optional(self, key: &str, value: Option<impl AsRef<str>>) -> Self {
        value.into_iter().fold(self, |query, value| query.with(key, value))
    }

    /// Adds the `filters` parameter from `key=value` command-line arguments.
    pub(crate) fn with_filters(self, filters: &[String]) -> Result<Self> {
        if filters.is_empty() {
            return Ok(self);
        }
        let mut map: BTreeMap<&str, BTreeMap<&str, bool>> = BTreeMap::new();
        for filter in filters {
            let (key, value) = filter
                .split_once('=')
                .ok_or_else(|| anyhow!("invalid filter `{filter}`: expected key=value"))?;
            map.entry(key.trim()).or_default().insert(value.trim(), true);
        }
        Ok(self.with("filters", serde_json::to_string(&map)?))
    }
}

/// Serializes a value as a JSON request body.
pub(crate) fn json_body(value: &impl Serialize) -> Result<Body> {
    Ok(full(serde_json::to_vec(value)?))
}

/// The body of a write request.
fn write_body(method: &Method, value: &Value) -> Result<Body> {
    if *method == Method::DELETE { Ok(no_body()) } else { json_body(value) }
}

/// An empty request body.
pub(crate) fn no_body() -> Body {
    full(Bytes::new())
}

fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed()
}

fn request(method: Method, path: &str, query: &Query, body: Body) -> Result<Request<Body>> {
    let content_type =
        if path == "/images/load" { "application/x-tar" } else { "application/json" };
    let mut request = Request::builder();
    if path == "/build" {
        request = request.header("x-registry-config", docker_login::build_header());
    }
    request
        .method(method)
        .uri(format!("{path}{}", query.0))
        .header(header::HOST, "bramble")
        .header(header::CONTENT_TYPE, content_type)
        .body(body)
        .context("failed to build the request")
}

/// Reads the whole body of a response.
pub(crate) async fn collect(response: Response<Incoming>) -> Result<Bytes> {
    let body = response.into_body().collect().await.map_err(disconnect::explain);
    Ok(body.context("the response was interrupted")?.to_bytes())
}

/// Reads the next chunk of a body; `None` at its end.
pub(crate) async fn next_chunk(body: &mut Incoming) -> Result<Option<Bytes>> {
    let frame = body.frame().await.transpose().map_err(disconnect::explain)?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

impl Client {
    /// Creates a client for `unix:///path`, `/path` or the default socket.
    pub fn new(host: Option<&str>) -> Result<Self> {
        Self::with_certificates(host, None)
    }

    /// Also accepts `tcp://host:port`, using the credentials in `directory`.
    pub(crate) fn with_certificates(host: Option<&str>, directory: Option<&Path>) -> Result<Self> {
        Ok(Self { address: Address::parse(host, directory)? })
    }

    /// Reads an object.
    pub async fn get<T: DeserializeOwned>(&self, path: &str, query: &Query) -> Result<T> {
        self.call(Method::GET, path, query, no_body()).await
    }

    /// Reads a list to which all nodes contribute.
    pub(crate) async fn get_partial<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &Query,
    ) -> Result<Partial<T>> {
        let response = self.send(Method::GET, path, query, no_body()).await?;
        let mut unanswered = Vec::new();
        if let Some(hostnames) = response.headers().get(UNANSWERED_HEADER) {
            let hostnames = String::from_utf8_lossy(hostnames.as_bytes());
            unanswered.extend(hostnames.split(',').map(str::to_owned));
        }
        let body = collect(response).await?;
        let value = serde_json::from_slice(&body).context("invalid response from the node")?;
        Ok(Partial { value, unanswered })
    }

    /// Posts JSON and deserializes the response.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &Query,
        value: &impl Serialize,
    ) -> Result<T> {
        let body = serde_json::to_value(value)?;
        read(&self.change(Method::POST, path, query, &body).await?)
    }

    /// Posts JSON and ignores the response.
    pub(crate) async fn submit(
        &self,
        path: &str,
        query: &Query,
        value: &impl Serialize,
    ) -> Result<()> {
        self.change(Method::POST, path, query, &serde_json::to_value(value)?).await.map(drop)
    }

    /// Sends a `GET` request and returns the unread response.
    pub(crate) async fn open(&self, path: &str, query: &Query) -> Result<Response<Incoming>> {
        self.send(Method::GET, path, query, no_body()).await
    }

    /// Sends a `POST` request without a body and returns the unread response.
    pub(crate) async fn trigger(&self, path: &str, query: &Query) -> Result<Response<Incoming>> {
        self.send(Method::POST, path, query, no_body()).await
    }

    /// Deletes an object.
    pub(crate) async fn delete(&self, path: &str, query: &Query) -> Result<()> {
        self.change(Method::DELETE, path, query, &Value::Null).await.map(drop)
    }

    /// Sends a write request, and determines its outcome if quorum was lost before the response.
    async fn change(
        &self,
        method: Method,
        path: &str,
        query: &Query,
        body: &Value,
    ) -> Result<Value> {
        match self.call(method.clone(), path, query, write_body(&method, body)?).await {
            Err(error) if outcome::is_uncertain(&error) => {
                self.resolve_uncertain(error, method, path, query, body).await
            }
            result => result,
        }
    }

    /// Sends a request and deserializes the response. An empty body is read as `null`.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: &Query,
        body: Body,
    ) -> Result<T> {
        let bytes = collect(self.send(method, path, query, body).await?).await?;
        let text: &[u8] = if bytes.is_empty() { b"null" } else { &bytes };
        serde_json::from_slice(text).context("invalid response from the node")
    }

    /// Sends a request and converts an error status to `Err`.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        query: &Query,
        body: Body,
    ) -> Result<Response<Incoming>> {
        self.exchange(request(method, path, query, body)?).await
    }

    /// Posts a body, with a secret in a header.
    pub(crate) async fn post_with_secret(
        &self,
        path: &str,
        query: &Query,
        (name, secret): (&'static str, String),
        body: Body,
    ) -> Result<Response<Incoming>> {
        let mut request = request(Method::POST, path, query, body)?;
        request.headers_mut().insert(name, HeaderValue::try_from(secret)?);
        self.exchange(request).await
    }

    /// Posts JSON and upgrades the connection to a bidirectional stream.
    pub(crate) async fn upgrade(
        &self,
        path: &str,
        value: &impl Serialize,
    ) -> Result<TokioIo<Upgraded>> {
        let mut request = request(Method::POST, path, &Query::new(), json_body(value)?)?;
        request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("tcp"));
        let upgraded = hyper::upgrade::on(self.exchange(request).await?).await;
        Ok(TokioIo::new(upgraded.context("the node did not upgrade the connection")?))
    }

    async fn exchange(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        let is_upgrade = request.headers().contains_key(header::UPGRADE);
        let stream =
            early_response::EarlyResponse { stream: self.address.connect().await?, is_upgrade };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .context("the node did not respond")?;
        bramble_threads::spawn(connection.with_upgrades());
        let response = sender.send_request(request).await;
        let response = response.context("the node did not respond").map_err(disconnect::explain)?;
        let status = response.status();
        let is_uncertain = response.headers().contains_key("bramble-uncertain");
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let bytes = collect(response).await.unwrap_or_default();
        let message = serde_json::from_slice::<ErrorResponse>(&bytes)
            .map_or_else(|_| format!("the node returned {status}"), |body| body.message);
        Err(ApiError { status, message, is_uncertain }.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_escaped() -> Result<()> {
        let query = Query::new().with("a", "x y&z").with_flag("b", true).with_flag("c", false);
        assert_eq!(query.0, "?a=x%20y%26z&b=1");
        let query = Query::new().with_filters(&["name=web".to_owned(), "name=db".to_owned()])?;
        assert_eq!(query.0, "?filters=%7B%22name%22:%7B%22db%22:true%2C%22web%22:true%7D%7D");
        assert!(Query::new().with_filters(&["name".to_owned()]).is_err());
        Ok(())
    }
}
