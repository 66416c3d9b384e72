//! Requests and downloads.

use std::{io, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::{
    Request, Response, Uri,
    body::Incoming,
    header::{self, HeaderValue},
};
use hyper_util::{client::legacy, rt::TokioExecutor};
use tokio::time::timeout;

use crate::{Connector, Origin, connector::root_cause};

/// From the start of a request to the response's headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(75);
const REDIRECTS_MAX: usize = 10;
const USER_AGENT: &str = concat!("bramble/", env!("CARGO_PKG_VERSION"));

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A client with its own connection pool. Dropping it closes the idle connections.
#[derive(Debug)]
pub struct Client {
    connector: Connector,
    pool: legacy::Client<Connector, Body>,
}

/// A request got no response.
#[derive(Debug)]
pub struct SendError {
    /// The cause.
    pub source: io::Error,
    /// Whether there was a connection. The server may have closed it while it was idle.
    pub was_connected: bool,
}

/// Which redirects a download follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redirects {
    /// All of them, as `ADD` in a Dockerfile does.
    Any,
    /// None from HTTPS to HTTP.
    NoDowngrade,
    /// None to another scheme, host or port, so that a server cannot direct a request into the LAN.
    SameOrigin,
}

/// A file could not be downloaded.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The URL is invalid.
    #[error("invalid URL `{0}`: expected http://host/path")]
    Address(String),
    /// The server did not respond, or redirected in a way that is not followed.
    #[error("{address} cannot be reached")]
    Unreachable {
        /// The URL.
        address: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The server returned an error.
    #[error("{address} returned status {status}")]
    Refused {
        /// The URL.
        address: String,
        /// The HTTP status.
        status: u16,
    },
}

impl Client {
    /// Creates a client. It connects on the first request.
    pub fn new(connector: Connector) -> Self {
        let pool = legacy::Client::builder(TokioExecutor::new()).build(connector.clone());
        Self { connector, pool }
    }

    /// Sends a request with an absolute URL and waits for the response's headers.
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, SendError> {
        // Through a tunnel, the header would reach the server.
        let forwarded = Origin::of(request.uri()).filter(|origin| !origin.is_secure);
        let proxy = forwarded.and_then(|origin| self.connector.proxies.select(&origin));
        if let Some(authorization) = proxy.and_then(|proxy| proxy.authorization.clone()) {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, authorization);
        }
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        let (source, was_connected) =
            match timeout(RESPONSE_TIMEOUT, self.pool.request(request)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => (root_cause(&error), !error.is_connect()),
                Err(_) => (io::Error::new(io::ErrorKind::TimedOut, "no response"), true),
            };
        Err(SendError { source, was_connected })
    }

    /// Requests a file without credentials and follows redirects. Returns the final server too.
    pub async fn download(
        &self,
        address: &str,
        redirects: Redirects,
    ) -> Result<(Origin, Response<Incoming>), DownloadError> {
        let mut target = address.to_owned();
        for _ in 0..REDIRECTS_MAX {
            let invalid = || DownloadError::Address(target.clone());
            let unreachable =
                |source| DownloadError::Unreachable { address: target.clone(), source };
            let uri: Uri = target.parse().map_err(|_| invalid())?;
            let origin = Origin::of(&uri).ok_or_else(invalid)?;
            let request = Request::get(uri).body(full_body(Bytes::new())).map_err(|_| invalid())?;
            let response = self.send(request).await.map_err(|error| unreachable(error.source))?;
            let status = response.status();
            let next = response.headers().get(header::LOCATION).and_then(|it| it.to_str().ok());
            target = match next.filter(|_| status.is_redirection()) {
                Some(next) if next.parse::<Uri>().is_ok_and(|next| next.scheme().is_some()) => {
                    let is_downgrade = origin.is_secure && !next.starts_with("https://");
                    if is_downgrade && redirects == Redirects::NoDowngrade {
                        let reason = format!("it redirects to {next}, which is not encrypted");
                        return Err(unreachable(io::Error::other(reason)));
                    }
                    let next_origin = next.parse().ok().and_then(|next| Origin::of(&next));
                    if redirects == Redirects::SameOrigin && next_origin != Some(origin) {
                        let reason = format!("it redirects to {next}, which is another server");
                        return Err(unreachable(io::Error::other(reason)));
                    }
                    next.to_owned()
                }
                // Without the slash, the location could extend the host name.
                Some(next) => format!("{origin}/{}", next.strip_prefix('/').unwrap_or(next)),
                None if status.is_success() => return Ok((origin, response)),
                None => {
                    return Err(DownloadError::Refused {
                        address: target,
                        status: status.as_u16(),
                    });
                }
            };
        }
        let source = io::Error::other("too many redirects");
        Err(DownloadError::Unreachable { address: address.to_owned(), source })
    }
}

/// A body of bytes in memory.
pub fn full_body(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

#[cfg(test)]
mod tests;
