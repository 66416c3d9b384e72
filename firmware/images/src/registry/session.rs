//! A session with one repository of a registry.

mod reading;
mod scheme;

use std::{io, mem, sync::Arc, time::Duration};

use bramble_http::{Body, Client, Origin, SendError, full_body};
use bytes::{Bytes, BytesMut};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, try_unfold},
};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Uri,
    body::{Frame, Incoming},
    header::{self, HeaderName, HeaderValue},
};
use tokio::time::timeout;

use super::{
    Access, Credentials, Registries, RegistryError,
    challenge::{self, Challenge},
    server::Server,
    token,
};

/// Maximum redirects per request.
const MAX_REDIRECTS: usize = 5;
/// Maximum size of an error response.
const ERROR_BYTES: usize = 64 << 10;
/// Idle timeout while reading a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A registry session. It authenticates on demand and reuses its connection and token.
#[derive(Debug)]
pub struct Session {
    registries: Registries,
    /// The registry as it appears in image names, such as `docker.io`.
    registry: String,
    /// The repository, such as `library/nginx`. Empty for a login session.
    repository: String,
    /// The endpoint, or `None` if the host is invalid.
    origin: Option<Origin>,
    /// Whether the scheme has been determined.
    is_scheme_known: bool,
    credentials: Option<Credentials>,
    /// Token scopes, such as `repository:library/nginx:pull`.
    scopes: Vec<String>,
    authorization: Option<HeaderValue>,
    client: Client,
    /// Servers to which the client may hold an idle connection.
    connected: Vec<Origin>,
    pub(super) server: Arc<Server>,
    is_mirror: bool,
}

/// A request to a registry.
#[derive(Debug)]
pub struct Call {
    method: Method,
    target: String,
    headers: HeaderMap,
    content: Content,
    allowed: Option<StatusCode>,
}

/// A request body.
#[derive(Default)]
pub enum Content {
    /// No body.
    #[default]
    Nothing,
    /// Bytes in memory.
    Bytes(Bytes),
    /// A stream. It cannot be resent, so the session must already be authenticated.
    Stream {
        /// The length in bytes.
        length: u64,
        /// The data.
        chunks: BoxStream<'static, io::Result<Bytes>>,
    },
}

impl std::fmt::Debug for Content {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Content(..)")
    }
}

impl Call {
    /// Creates a request. The target is relative to the repository (`manifests/latest`), an
    /// absolute path (`/v2/`), or a URL from the registry.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        let (headers, content) = (HeaderMap::new(), Content::Nothing);
        Self { method, target: target.into(), headers, content, allowed: None }
    }

    /// Adds a header, unless its value is invalid.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.append(name, value);
        }
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn content(mut self, content: Content) -> Self {
        self.content = content;
        self
    }

    /// Accepts this status as a success.
    #[must_use]
    pub const fn allowing(mut self, status: StatusCode) -> Self {
        self.allowed = Some(status);
        self
    }
}

/// A registry's response.
#[derive(Debug)]
pub struct RegistryResponse {
    registry: String,
    response: Response<Incoming>,
}

impl RegistryResponse {
    /// Wraps a response from any server.
    pub(super) fn new(registry: String, response: Response<Incoming>) -> Self {
        Self { registry, response }
    }

    /// The HTTP status.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// A header's value, if it is text.
    pub fn header(&self, name: impl header::AsHeaderName) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// Reads the body, failing if it exceeds `limit` bytes.
    pub async fn bytes(self, limit: usize) -> Result<Bytes, RegistryError> {
        let registry = self.registry.clone();
        let mut chunks = self.chunks();
        let mut bytes = BytesMut::new();
        while let Some(chunk) = chunks.next().await {
            let unreachable = |source| {
                let registry = registry.clone();
                RegistryError::Unreachable { registry, source, was_connected: true }
            };
            bytes.extend_from_slice(&chunk.map_err(unreachable)?);
            if bytes.len() > limit {
                let reason = format!("returned more than {limit} bytes");
                return Err(RegistryError::ProtocolViolation { registry, reason });
            }
        }
        Ok(bytes.freeze())
    }

    /// Streams the body, with an idle timeout of one minute.
    pub fn chunks(self) -> BoxStream<'static, io::Result<Bytes>> {
        try_unfold(self.response.into_body(), |mut body| async move {
            loop {
                let frame = timeout(IDLE_TIMEOUT, body.frame()).await;
                let frame =
                    frame.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "timed out"))?;
                let Some(frame) = frame else { return Ok(None) };
                // Ignore trailers.
                if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                    return Ok(Some((data, body)));
                }
            }
        })
        .boxed()
    }
}

impl Session {
    pub(super) fn new(
        registries: Registries,
        registry: &str,
        repository: &str,
        origin: Option<Origin>,
        credentials: Option<Credentials>,
        access: Access,
    ) -> Self {
        let mut session = Self {
            client: registries.client(),
            server: registries.0.servers.get(registry),
            is_mirror: false,
            registries,
            registry: registry.to_owned(),
            repository: repository.to_owned(),
            origin,
            is_scheme_known: false,
            credentials,
            scopes: Vec::new(),
            authorization: None,
            connected: Vec::new(),
        };
        if !repository.is_empty() {
            session.add_scope(repository, access);
        }
        session
    }

    /// Adds another repository to the token's scope, for cross-repository blob mounts.
    pub fn add_scope(&mut self, repository: &str, access: Access) {
        let actions = match access {
            Access::Pull => "pull",
            Access::Push => "pull,push",
        };
        self.scopes.push(format!("repository:{repository}:{actions}"));
        self.authorization = None;
    }

    /// Copies the session with separate connections, for concurrent requests.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            registries: self.registries.clone(),
            registry: self.registry.clone(),
            repository: self.repository.clone(),
            origin: self.origin.clone(),
            is_scheme_known: self.is_scheme_known,
            credentials: self.credentials.clone(),
            scopes: self.scopes.clone(),
            authorization: self.authorization.clone(),
            client: self.registries.client(),
            server: Arc::clone(&self.server),
            is_mirror: self.is_mirror,
            connected: Vec::new(),
        }
    }

    pub(super) fn into_mirror(self) -> Self {
        Self { is_mirror: true, ..self }
    }

    /// The registry as it appears in image names.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// Checks that the registry accepts the credentials.
    pub async fn check_log_in(&mut self) -> Result<(), RegistryError> {
        let reply = self.send(Call::new(Method::GET, "/v2/")).await?;
        reply.bytes(ERROR_BYTES).await.map(|_| ())
    }

    /// Sends a request, authenticating if necessary. An error status is returned as an error.
    async fn send_once(&mut self, call: Call) -> Result<RegistryResponse, RegistryError> {
        let origin = self.resolve_origin().await?;
        let Call { method, target, headers, mut content, allowed } = call;
        let mut uri = self.locate(&origin, &target)?;
        let (mut was_challenged, mut redirects) = (false, 0);
        // An anonymous token for the server that the last redirect led to.
        let mut redirect_token: Option<HeaderValue> = None;
        loop {
            let server = Origin::of(&uri)
                .ok_or_else(|| self.protocol_error("returned a URL without a host"))?;
            let is_registry = server == origin;
            let can_retry = !matches!(content, Content::Stream { .. });
            let mut request = Request::new(());
            *request.method_mut() = method.clone();
            *request.headers_mut() = headers.clone();
            *request.uri_mut() = uri.clone();
            let authorization = if is_registry { &self.authorization } else { &redirect_token };
            if let Some(value) = authorization.clone() {
                request.headers_mut().insert(header::AUTHORIZATION, value);
            }
            let response = self.exchange(&server, &request, &mut content).await?;
            let status = response.status();
            if status.is_success() || Some(status) == allowed {
                return Ok(RegistryResponse { registry: self.registry.clone(), response });
            }
            let is_read = [Method::GET, Method::HEAD].contains(&method);
            if status.is_redirection() && is_read && redirects < MAX_REDIRECTS {
                redirects += 1;
                (was_challenged, redirect_token) = (false, None);
                uri = self.follow(&uri, response.headers())?;
                continue;
            }
            let headers = response.headers().clone();
            let challenge = challenge::parse(&headers).filter(|_| {
                status == StatusCode::UNAUTHORIZED
                    && (is_registry || is_read)
                    && !was_challenged
                    && can_retry
            });
            let reply = RegistryResponse { registry: self.registry.clone(), response };
            // Drain the body, so that the connection can be reused.
            let body = reply.bytes(ERROR_BYTES).await.unwrap_or_default();
            let Some(challenge) = challenge else {
                return Err(RegistryError::read(&self.registry, status, &headers, &body));
            };
            was_challenged = true;
            let value = if is_registry {
                let (scopes, credentials) = (self.scopes.clone(), self.credentials.clone());
                self.authorization = self.log_in(&origin, challenge, &scopes, credentials).await?;
                &self.authorization
            } else {
                let scopes = Vec::from_iter(pull_scope(uri.path()));
                redirect_token = self.log_in(&server, challenge, &scopes, None).await?;
                &redirect_token
            };
            if value.is_none() {
                return Err(RegistryError::read(&self.registry, status, &headers, &body));
            }
        }
    }

    /// Whether `origin` must not refer this session to an unencrypted server.
    fn requires_tls(&self, origin: &Origin) -> bool {
        origin.is_secure && !self.registries.allows_http(&self.registry)
    }

    /// Resolves a request target to a URL.
    fn locate(&self, origin: &Origin, target: &str) -> Result<Uri, RegistryError> {
        let address = if target.starts_with("http://") || target.starts_with("https://") {
            target.to_owned()
        } else if target.starts_with('/') {
            format!("{origin}{target}")
        } else {
            format!("{origin}/v2/{}/{target}", self.repository)
        };
        address
            .parse()
            .map_err(|_| self.protocol_error(format!("returned the invalid URL `{address}`")))
    }

    /// Returns a redirect's target, rejecting a downgrade from TLS.
    fn follow(&self, from: &Uri, headers: &HeaderMap) -> Result<Uri, RegistryError> {
        let next = headers.get(header::LOCATION).and_then(|next| next.to_str().ok());
        let next =
            next.ok_or_else(|| self.protocol_error("returned a redirect without a location"))?;
        let origin =
            Origin::of(from).ok_or_else(|| self.protocol_error("returned a URL without a host"))?;
        let next = self.locate(&origin, next)?;
        if self.requires_tls(&origin) && next.scheme_str() != Some("https") {
            return Err(self.protocol_error(format!("redirects to {next}, which is not encrypted")));
        }
        Ok(next)
    }

    /// The `Authorization` header for a challenge; `None` if it needs credentials and there are
    /// none.
    async fn log_in(
        &mut self,
        origin: &Origin,
        challenge: Challenge,
        scopes: &[String],
        credentials: Option<Credentials>,
    ) -> Result<Option<HeaderValue>, RegistryError> {
        let value = match challenge {
            Challenge::Basic => match &credentials {
                Some(credentials) => token::basic(credentials),
                None => return Ok(None),
            },
            Challenge::Bearer { realm, service } => {
                let token_request =
                    token::request(&realm, service.as_deref(), scopes, credentials.as_ref());
                let (request, form) = token_request.ok_or_else(|| {
                    self.protocol_error(format!("returned the invalid token realm `{realm}`"))
                })?;
                let server = Origin::of(request.uri());
                let server = server.filter(|server| server.is_secure || !self.requires_tls(origin));
                let server = server.ok_or_else(|| {
                    self.protocol_error(format!(
                        "returned the token realm {realm}, which is not encrypted"
                    ))
                })?;
                let response = self.exchange(&server, &request, &mut Content::Bytes(form)).await?;
                let (status, headers) = (response.status(), response.headers().clone());
                let reply = RegistryResponse { registry: self.registry.clone(), response };
                let body = reply.bytes(token::RESPONSE_BYTES).await?;
                if !status.is_success() {
                    return Err(RegistryError::read(&self.registry, status, &headers, &body));
                }
                token::read(&body)
                    .ok_or_else(|| self.protocol_error("returned an invalid token"))?
            }
        };
        Ok(Some(value))
    }

    /// Sends one request. Retries once if it fails on a connection that may have been idle.
    async fn exchange(
        &mut self,
        server: &Origin,
        head: &Request<()>,
        content: &mut Content,
    ) -> Result<Response<Incoming>, RegistryError> {
        loop {
            let can_retry = !matches!(content, Content::Stream { .. });
            let was_idle = self.connected.extract_if(.., |other| other == server).count() > 0;
            match self.client.send(write(head, content)).await {
                Ok(response) => {
                    self.connected.push(server.clone());
                    return Ok(response);
                }
                Err(SendError { was_connected: true, .. }) if was_idle && can_retry => {}
                Err(SendError { source, was_connected }) => {
                    let registry = match self.origin.as_ref() {
                        Some(origin) if origin == server => self.registry.clone(),
                        _ => format!("{} ({server})", self.registry),
                    };
                    return Err(RegistryError::Unreachable { registry, source, was_connected });
                }
            }
        }
    }

    pub(super) fn protocol_error(&self, reason: impl Into<String>) -> RegistryError {
        RegistryError::ProtocolViolation { registry: self.registry.clone(), reason: reason.into() }
    }
}

/// The scope for reading a path such as `/v2/team/app/manifests/latest`.
fn pull_scope(path: &str) -> Option<String> {
    let repository = path.strip_prefix("/v2/")?.rsplitn(3, '/').nth(2)?;
    Some(format!("repository:{repository}:pull"))
}

/// Builds the HTTP request. Moves a streamed body out of `content`.
fn write(head: &Request<()>, content: &mut Content) -> Request<Body> {
    let (body, length): (Body, Option<u64>) = match content {
        Content::Nothing => (full_body(Bytes::new()), None),
        Content::Bytes(bytes) => (full_body(bytes.clone()), None),
        Content::Stream { length, .. } => {
            let length = *length;
            let Content::Stream { chunks, .. } = mem::take(content) else { unreachable!() };
            (StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync(), Some(length))
        }
    };
    let mut request = head.clone().map(|()| body);
    if let Some(length) = length {
        request.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    request
}
