//! Looks up digests, platforms and tags in a registry.

use std::time::Duration;

use bramble_cluster::{Digest, ImageName, Platform};
use hyper::{Method, header};
use serde::Deserialize;

use super::{
    Access, Backoff, Call, Credentials, PullRefused, Registries, RegistryError, Session,
    source::{MANIFEST_BYTES, manifest_call},
};
use crate::{
    ImageConfig, Limits,
    blobs::digest_of,
    manifest::{self, Document},
};

/// Maximum tags per repository.
const TAGS: usize = 10_000;
/// Maximum size of one page of tags.
const TAGS_BYTES: usize = 4 << 20;
/// How long resolving a name waits for a rate limit to pass.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(10);

/// A name resolved by a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The digest of its manifest or index.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    /// Its media type.
    pub media_type: String,
    /// The supported platforms.
    pub platforms: Vec<Platform>,
}

#[derive(Deserialize)]
struct RawTags {
    tags: Option<Vec<String>>,
}

impl Registries {
    /// Resolves a name to its digest and platforms, trying mirrors first.
    pub async fn resolve(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
    ) -> Result<Resolved, PullRefused> {
        for mut mirror in self.mirrors(name) {
            match mirror.resolve(name).await {
                Ok(resolved) => return Ok(resolved),
                Err(error) => {
                    let registry = mirror.registry();
                    tracing::debug!(registry, %name, %error, "failed to resolve an image in a mirror");
                }
            }
        }
        let mut session = self.session(name, credentials, Access::Pull);
        let mut backoff = Backoff::new(RATE_LIMIT_WAIT);
        loop {
            let result = session.resolve(name).await;
            // Server errors are not retried: callers fall back to the cluster's copy or pull later.
            if let Err(error @ RegistryError::RateLimited { .. }) = &result
                && let Some(delay) = error.retry_delay()
                && backoff.wait(delay).await
            {
                continue;
            }
            return result.map_err(|error| error.of_pull(name));
        }
    }

    /// The current digest of a name, by `HEAD` requests, which Docker Hub does not count as pulls.
    pub async fn digest(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
    ) -> Option<Digest> {
        for mut session in self.sessions(name, credentials) {
            if let Ok(digest) = session.digest(name).await {
                return Some(digest);
            }
        }
        None
    }
}

impl Session {
    /// Resolves a name to its digest. Avoids a download, which would count against rate limits.
    pub async fn digest(&mut self, name: &ImageName) -> Result<Digest, RegistryError> {
        if let Some(digest) = name.digest() {
            return Ok(digest);
        }
        let reference = name.tag().unwrap_or_default();
        let response = match self.send(manifest_call(Method::HEAD, reference)).await {
            Err(error) if error.retry_delay().is_some_and(|delay| !delay.is_zero()) => {
                return Err(error);
            }
            response => response,
        };
        // A registry may omit the header or not support HEAD.
        let known = response.ok().and_then(|it| it.header("docker-content-digest")?.parse().ok());
        if let Some(digest) = known {
            return Ok(digest);
        }
        let response = self.send(manifest_call(Method::GET, reference)).await?;
        Ok(digest_of(&response.bytes(MANIFEST_BYTES).await?))
    }

    /// Resolves a name to its digest and platforms.
    pub async fn resolve(&mut self, name: &ImageName) -> Result<Resolved, RegistryError> {
        let digest = name.digest().map(|digest| digest.to_string());
        let reference = digest.as_deref().or_else(|| name.tag()).unwrap_or_default();
        let response = self.send(manifest_call(Method::GET, reference)).await?;
        let media_type = response.header(header::CONTENT_TYPE).unwrap_or_default().to_owned();
        let bytes = response.bytes(MANIFEST_BYTES).await?;
        let digest = digest_of(&bytes);
        if name.digest().is_some_and(|requested| requested != digest) {
            return Err(self.protocol_error("returned a manifest that does not match the digest"));
        }
        let document = manifest::parse(&bytes, &Limits::default());
        let document = document.map_err(|error| {
            self.protocol_error(format!("returned an invalid manifest: {error}"))
        })?;
        let platforms = match document {
            Document::Index(manifests) => {
                let platforms = manifest::images(&manifests).filter_map(|it| it.platform.clone());
                platforms.map(|it| Platform { os: it.os, architecture: it.architecture }).collect()
            }
            Document::Manifest(manifest) => {
                let call = Call::new(Method::GET, format!("blobs/{}", manifest.config.digest));
                let config = self.send(call).await?.bytes(MANIFEST_BYTES).await?;
                // An artifact that is not an image has no platform.
                let platform = ImageConfig::parse(&config).map(|config| config.platform);
                platform.into_iter().filter(|it| !it.architecture.is_empty()).collect()
            }
        };
        Ok(Resolved { digest, size: bytes.len() as u64, media_type, platforms })
    }

    /// All tags of the repository.
    pub async fn tags(&mut self) -> Result<Vec<String>, RegistryError> {
        let mut tags: Vec<String> = Vec::new();
        let mut page = Some("tags/list".to_owned());
        while let Some(target) = page.take() {
            let response = self.send(Call::new(Method::GET, target)).await?;
            let next = response.header(header::LINK).and_then(next_page);
            let bytes = response.bytes(TAGS_BYTES).await?;
            let listed: RawTags = serde_json::from_slice(&bytes).map_err(|error| {
                self.protocol_error(format!("returned an invalid tag list: {error}"))
            })?;
            let before = tags.len();
            tags.extend(listed.tags.unwrap_or_default());
            if tags.len() > TAGS {
                return Err(self.protocol_error(format!("lists more than {TAGS} tags")));
            }
            // Stop at an empty page, which could otherwise link onwards forever.
            page = next.filter(|_| tags.len() > before);
        }
        Ok(tags)
    }
}

/// The address in `</v2/…?n=100&last=x>; rel="next"`.
fn next_page(link: &str) -> Option<String> {
    let (address, relation) = link.trim().strip_prefix('<')?.split_once('>')?;
    relation.contains("next").then(|| address.to_owned())
}
