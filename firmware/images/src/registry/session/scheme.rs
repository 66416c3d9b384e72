//! Chooses between TLS and HTTP for an insecure registry.

use std::time::Duration;

use bramble_http::Origin;
use hyper::{Request, StatusCode};
use tokio::time::timeout;

use super::{Content, ERROR_BYTES, RegistryError, RegistryResponse, Session};

/// Keeps a filtered port 443 from using up the caller's time before port 80 is tried.
const TLS_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Session {
    /// The registry's origin. An insecure registry is probed once per session.
    pub(super) async fn resolve_origin(&mut self) -> Result<Origin, RegistryError> {
        let origin =
            self.origin.clone().ok_or_else(|| self.protocol_error("has no usable endpoint"))?;
        if self.is_scheme_known || origin.is_secure {
            return Ok(origin);
        }
        let origin = self.choose_scheme(origin).await?;
        (self.origin, self.is_scheme_known) = (Some(origin.clone()), true);
        Ok(origin)
    }

    /// TLS comes first, as in Docker, except on loopback, where it protects nothing.
    async fn choose_scheme(&mut self, plain: Origin) -> Result<Origin, RegistryError> {
        if !plain.is_loopback()
            && let Some(secure) = self.probe_tls().await
        {
            return Ok(secure);
        }
        match self.probe(&plain).await {
            // This is how TLS servers respond to plain HTTP.
            Ok(StatusCode::BAD_REQUEST) => Ok(Origin { is_secure: true, ..plain }),
            Ok(_) => Ok(plain),
            Err(error) if plain.is_loopback() => self.probe_tls().await.ok_or(error),
            Err(error) => Err(error),
        }
    }

    async fn probe_tls(&mut self) -> Option<Origin> {
        let secure = Origin::parse(&self.registry, true)
            .filter(|_| self.registries.allows_http(&self.registry))?;
        let status = timeout(TLS_PROBE_TIMEOUT, self.probe(&secure)).await.ok()?.ok()?;
        // Port 443 may belong to another application, such as the web interface of a NAS.
        (status != StatusCode::NOT_FOUND && !status.is_redirection()).then_some(secure)
    }

    async fn probe(&mut self, origin: &Origin) -> Result<StatusCode, RegistryError> {
        let mut request = Request::new(());
        *request.uri_mut() = self.locate(origin, "/v2/")?;
        let response = self.exchange(origin, &request, &mut Content::Nothing).await?;
        let status = response.status();
        // Reading the body frees the connection for the next request.
        let _ = RegistryResponse::new(self.registry.clone(), response).bytes(ERROR_BYTES).await;
        Ok(status)
    }
}
