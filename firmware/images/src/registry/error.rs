//! Registry errors and their Docker-compatible messages.

use std::{io, time::Duration};

use bramble_cluster::ImageName;
use hyper::{HeaderMap, StatusCode, header};
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use serde::Deserialize;

use super::Backoff;

/// Maximum length of a registry's message.
const MESSAGE_CHARACTERS: usize = 400;

/// A registry request failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The registry is unreachable, or the connection was interrupted.
    #[error("registry {registry} cannot be reached")]
    Unreachable {
        /// The registry.
        registry: String,
        /// The cause.
        #[source]
        source: io::Error,
        /// Whether there was a connection.
        was_connected: bool,
    },
    /// The registry returned an error.
    #[error("{code}: {message}")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The error code as Docker prints it, such as `denied` or `manifest unknown`.
        code: String,
        /// The registry's message.
        message: String,
        /// The `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// The rate limit was reached.
    #[error("{} is reached, toomanyrequests: {message}", limit_of(registry))]
    RateLimited {
        /// The registry.
        registry: String,
        /// The registry's message.
        message: String,
        /// The `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// The registry violated the specification.
    #[error("registry {registry} {reason}")]
    ProtocolViolation {
        /// The registry.
        registry: String,
        /// The cause.
        reason: String,
    },
}

/// Parses seconds or a date. A date is relative to the server's clock, since a node's may be wrong.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: header::HeaderName| headers.get(name)?.to_str().ok();
    if let Ok(seconds) = text(header::RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = |name| DateTimeParser::new().parse_timestamp(text(name)?).ok();
    let now = date(header::DATE).unwrap_or_else(Timestamp::now);
    Some(date(header::RETRY_AFTER)?.duration_since(now).try_into().unwrap_or_default())
}

fn limit_of(registry: &str) -> String {
    match registry {
        "docker.io" => {
            "Docker Hub's pull rate limit (`bramble registry login docker.io` raises it)".to_owned()
        }
        other => format!("the rate limit of registry {other}"),
    }
}

#[derive(Deserialize)]
struct RawErrors {
    errors: Option<Vec<RawError>>,
    details: Option<String>,
    message: Option<String>,
}

#[derive(Deserialize)]
struct RawError {
    code: Option<String>,
    message: Option<String>,
}

impl RegistryError {
    /// Parses an error response.
    pub(super) fn read(
        registry: &str,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Self {
        let raw: Option<RawErrors> = serde_json::from_slice(body).ok();
        let (mut code, mut message) = (None, None);
        if let Some(RawErrors { errors, details, message: own }) = raw {
            let first = errors.into_iter().flatten().next();
            (code, message) = first.map_or((None, None), |first| (first.code, first.message));
            message = message.filter(|text| !text.is_empty()).or(details).or(own);
        }
        let code = code.unwrap_or_else(|| match status {
            StatusCode::UNAUTHORIZED => "UNAUTHORIZED".to_owned(),
            StatusCode::FORBIDDEN => "DENIED".to_owned(),
            StatusCode::TOO_MANY_REQUESTS => "TOOMANYREQUESTS".to_owned(),
            _ => format!("{registry} returned {status}"),
        });
        let code = sanitize(&code).replace('_', " ").to_lowercase();
        let reason = || status.canonical_reason().unwrap_or("no reason given").to_lowercase();
        let message = message.map_or_else(reason, |message| sanitize(&message));
        let retry_after = retry_after(headers);
        if status == StatusCode::TOO_MANY_REQUESTS || code == "toomanyrequests" {
            return Self::RateLimited { registry: registry.to_owned(), message, retry_after };
        }
        Self::Refused { status, code, message, retry_after }
    }

    /// The minimum delay before a read is repeated; `None` if the result would be the same.
    pub(super) fn repeat_after(&self) -> Option<Duration> {
        match self {
            Self::RateLimited { retry_after, .. } => Some(retry_after.unwrap_or_default()),
            Self::Unreachable { was_connected: true, source, .. } => {
                (source.kind() != io::ErrorKind::TimedOut).then_some(Duration::ZERO)
            }
            _ => self.retry_delay(),
        }
    }

    /// Whether the registry has said that it does not offer the image. After any other error, that
    /// is unknown.
    pub fn is_answer(&self) -> bool {
        self.is_missing() || self.is_denied()
    }

    /// The minimum delay before a pull tries again, after the retries of a request have failed;
    /// `None` if the error is not expected to pass soon.
    pub(crate) fn retry_delay(&self) -> Option<Duration> {
        let delay = match self {
            Self::Refused { status: StatusCode::NOT_IMPLEMENTED, .. } => return None,
            Self::Refused { status, retry_after, .. } if status.is_server_error() => {
                retry_after.unwrap_or_default()
            }
            Self::RateLimited { retry_after, .. } => (*retry_after)?,
            _ => return None,
        };
        (delay <= Backoff::PULL).then_some(delay)
    }

    /// Whether the status is 404.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Refused { status: StatusCode::NOT_FOUND, .. })
    }

    /// Whether the status is 401 or 403.
    pub fn is_denied(&self) -> bool {
        let refused = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];
        matches!(self, Self::Refused { status, .. } if refused.contains(status))
    }

    /// Wraps the error in Docker's message for a failed pull.
    pub fn of_pull(self, name: &ImageName) -> PullRefused {
        let familiar = name.digest().map_or_else(
            || name.familiar(),
            |digest| format!("{}@{digest}", name.familiar_repository()),
        );
        let repository = name.familiar_repository();
        let code = if let Self::Refused { code, .. } = &self { code.as_str() } else { "" };
        let context = match code {
            "manifest unknown" => format!("manifest for {familiar} not found"),
            _ if self.is_denied() || code == "name unknown" => format!(
                "pull access denied for {repository}, repository does not exist or may require \
                 'docker login'"
            ),
            _ if self.is_missing() => format!("manifest for {familiar} not found"),
            _ => format!("cannot pull {familiar}"),
        };
        PullRefused { context, source: self }
    }
}

/// A registry did not provide an image.
#[derive(Debug, thiserror::Error)]
#[error("{context}")]
pub struct PullRefused {
    context: String,
    source: RegistryError,
}

impl PullRefused {
    /// The underlying registry error.
    pub const fn refusal(&self) -> &RegistryError {
        &self.source
    }
}

/// Truncates untrusted text and replaces its control characters.
fn sanitize(text: &str) -> String {
    let characters = text.chars().take(MESSAGE_CHARACTERS);
    characters.map(|it| if it.is_control() { ' ' } else { it }).collect()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::chain;

    use super::{HeaderMap, RegistryError, StatusCode};

    fn pulled(name: &str, registry: &str, status: u16, body: &str) -> String {
        let status = StatusCode::from_u16(status).unwrap();
        let error = RegistryError::read(registry, status, &HeaderMap::new(), body.as_bytes());
        chain(&error.of_pull(&name.parse().unwrap()))
    }

    #[test]
    fn error_messages_match_dockers() {
        let denied = r#"{"errors":[{"code":"DENIED","message":"requested access to the resource is denied"}]}"#;
        assert_eq!(
            pulled("me/secret", "docker.io", 401, denied),
            "pull access denied for me/secret, repository does not exist or may require 'docker \
             login': denied: requested access to the resource is denied"
        );
        let unknown = r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#;
        assert_eq!(
            pulled("nginx:9", "docker.io", 404, unknown),
            "manifest for nginx:9 not found: manifest unknown: manifest unknown"
        );
        let limit = r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached it."}]}"#;
        assert_eq!(
            pulled("nginx", "docker.io", 429, limit),
            "cannot pull nginx:latest: Docker Hub's pull rate limit (`bramble registry login \
             docker.io` raises it) is reached, toomanyrequests: You have reached it."
        );
    }

    #[test]
    fn only_temporary_errors_have_a_retry_delay() {
        for (status, retry_after, expected) in [
            (502, "", Some(0)),
            (503, "7", Some(7)),
            (429, "Sun, 06 Nov 1994 08:49:40 GMT", Some(3)),
            (429, "Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
            (429, "21600", None),
            (429, "soon", None),
            (501, "", None),
            (404, "1", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("date", "Sun, 06 Nov 1994 08:49:37 GMT".parse().unwrap());
            headers.insert("retry-after", retry_after.parse().unwrap());
            let error =
                RegistryError::read("nas", StatusCode::from_u16(status).unwrap(), &headers, b"");
            assert_eq!(
                error.retry_delay().map(|it| it.as_secs()),
                expected,
                "{status} {retry_after}"
            );
        }
    }

    #[test]
    fn errors_without_a_message_report_their_status() {
        for body in ["", "<html>", "{}", r#"{"errors":null}"#, r#"{"errors":[{}]}"#] {
            let text = pulled("ghcr.io/a/b", "ghcr.io", 502, body);
            let expected = "cannot pull ghcr.io/a/b:latest: ghcr.io returned 502 bad gateway";
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
