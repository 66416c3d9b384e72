//! Files by their whole address, from whichever server.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::{Request, Uri, header};

use super::{Registries, connection::Connections, origin::Origin, session::Answer};

/// Redirections that are followed.
const REDIRECTIONS: usize = 10;

/// A file could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The address is none.
    #[error("invalid URL `{0}`: expected http://host/path")]
    Address(String),
    /// Nobody answers there.
    #[error("{address} cannot be reached")]
    Unreachable {
        /// Where.
        address: String,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The server does not give it.
    #[error("{address} returned status {status}")]
    Refused {
        /// What was asked for.
        address: String,
        /// What it says.
        status: u16,
    },
}

impl Registries {
    /// Asks for the file at an address, with no credentials.
    ///
    /// # Errors
    /// If it is not to be had.
    pub async fn download(&self, address: &str) -> Result<Answer, DownloadError> {
        let mut target = address.to_owned();
        for _ in 0..REDIRECTIONS {
            let bad = || DownloadError::Address(target.clone());
            let uri: Uri = target.parse().map_err(|_| bad())?;
            let origin = Origin::of(&uri).ok_or_else(bad)?;
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            let body = Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync();
            let request = Request::get(path)
                .header(header::HOST, origin.authority())
                .header(header::USER_AGENT, "bramble")
                .body(body)
                .map_err(|_| bad())?;
            let answered = Connections::default().send(self, &origin, request).await;
            let response = answered.map_err(|unanswered| DownloadError::Unreachable {
                address: target.clone(),
                source: unanswered.source,
            })?;
            let status = response.status();
            let next = response.headers().get(header::LOCATION).and_then(|it| it.to_str().ok());
            match next {
                Some(next) if status.is_redirection() => {
                    let is_whole = next.starts_with("http://") || next.starts_with("https://");
                    target = if is_whole { next.to_owned() } else { format!("{origin}{next}") };
                }
                _ if status.is_success() => return Ok(Answer::new(origin.to_string(), response)),
                _ => {
                    let (address, status) = (target, status.as_u16());
                    return Err(DownloadError::Refused { address, status });
                }
            }
        }
        let source = io::Error::other("too many redirects");
        Err(DownloadError::Unreachable { address: address.to_owned(), source })
    }
}
