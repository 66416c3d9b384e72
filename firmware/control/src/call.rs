//! A buffered request to another node, which can be retried.

use base64::{Engine, prelude::BASE64_URL_SAFE};
use bramble_images::Credentials;
use std::io;

use bramble_http::{Body, full_body};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Method, Request,
    body::Frame,
    header::{self, HeaderName, HeaderValue},
    http::request::Parts,
};
use serde::Serialize;

use crate::ControlError;

/// The header that carries registry credentials.
pub const REGISTRY_AUTH: HeaderName = HeaderName::from_static("x-registry-auth");

/// The error of a request body.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A body that is sent as it is produced.
pub fn stream_body<E: Into<BodyError> + 'static>(
    chunks: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Body {
    StreamBody::new(chunks.map_ok(Frame::data).map_err(io::Error::other)).boxed_unsync()
}

/// A buffered request.
#[derive(Debug, Clone)]
pub struct Call {
    /// The HTTP method.
    pub method: Method,
    /// The path and query.
    pub path: String,
    /// The headers, of which only those that nodes use are sent.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// Whether it may be repeated, or served from a follower's state while there is no leader.
    pub is_read: bool,
}

impl Call {
    /// A request without a body. Only `GET` counts as a read.
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        let is_read = method == Method::GET;
        Self { method, path: path.into(), headers: HeaderMap::new(), body: Bytes::new(), is_read }
    }

    /// A client's request, without its body.
    pub fn from_parts(parts: &Parts) -> Self {
        let call = Self::new(parts.method.clone(), parts.uri.to_string());
        Self { headers: parts.headers.clone(), ..call }
    }

    /// A `GET` request.
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    /// A `POST` request with a JSON body.
    pub fn post(path: impl Into<String>, body: &impl Serialize) -> Self {
        let call = Self {
            // If JSON cannot express the body, the receiver refuses the empty request.
            body: serde_json::to_vec(body).unwrap_or_default().into(),
            ..Self::new(Method::POST, path)
        };
        call.header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))
    }

    /// A `POST` request with a body in the cluster's wire format.
    pub fn post_encoded(path: &str, body: &impl Serialize) -> Self {
        Self { body: bramble_cluster::format::encode(body).into(), ..Self::new(Method::POST, path) }
    }

    /// Adds a header.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// The request for one attempt.
    pub fn to_request(&self) -> Result<Request<Body>, ControlError> {
        let request = Request::builder().method(&self.method).uri(&self.path);
        let request = request.body(full_body(self.body.clone()));
        let mut request = request.map_err(|error| ControlError::internal(&error))?;
        request.headers_mut().clone_from(&self.headers);
        Ok(request)
    }

    /// Adds registry credentials, if there are any.
    #[must_use]
    pub fn with_credentials(self, credentials: Option<&Credentials>) -> Self {
        let auth = credentials.and_then(|it| BASE64_URL_SAFE.encode(it.write()).try_into().ok());
        auth.into_iter().fold(self, |call, auth: HeaderValue| call.header(REGISTRY_AUTH, auth))
    }
}
