//! The resolver: finds an image's digest, platforms and configuration in its registry.

use std::{io, sync::Arc, time::Duration};

use bramble_cluster::{Digest, ImageName, Platform};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, timeout_at};

use super::{Access, Credentials, PullRefused, Registries, RegistryError, RegistrySource, Session};
use crate::{
    BlobRef, BlobSource, ImageConfig, Limits,
    manifest::{self, Document, INDEX_DEPTH, native_platform},
    outline::Outline,
};

/// The time for all questions of one lookup. A node waits longer for the leader's response.
const TIMEOUT: Duration = Duration::from_secs(15);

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

/// The questions about one image name. Each goes to the mirrors first, and then to the registry.
#[derive(Debug)]
pub struct Lookup {
    name: ImageName,
    mirrors: Vec<Session>,
    registry: Session,
    deadline: Instant,
}

impl Registries {
    /// Begins a lookup, without connecting.
    pub fn lookup(&self, name: &ImageName, credentials: Option<Credentials>) -> Lookup {
        Lookup {
            name: name.clone(),
            mirrors: self.mirrors(name),
            registry: self.session(name, credentials, Access::Pull),
            deadline: Instant::now() + TIMEOUT,
        }
    }
}

impl Lookup {
    /// Asks only the registry itself. A mirror may be this cluster's own cache.
    #[must_use]
    pub fn without_mirrors(self) -> Self {
        Self { mirrors: Vec::new(), ..self }
    }

    /// The current digest of the name. For a name with a digest, this shows that it is available.
    pub async fn digest(&mut self) -> Result<Digest, PullRefused> {
        let tag = || self.name.tag().unwrap_or_default().to_owned();
        let reference = self.name.digest().map_or_else(tag, |digest| digest.to_string());
        self.ask(|session| {
            let reference = reference.clone();
            async move { session.digest(&reference).await }.boxed()
        })
        .await
    }

    /// The platforms of an image in this repository.
    pub async fn resolve(&mut self, image: Digest) -> Result<Resolved, PullRefused> {
        self.ask(|session| resolve(session, image).boxed()).await
    }

    /// The configuration of an image in this repository, for this node's platform if it has that.
    pub async fn config(&mut self, image: Digest) -> Result<ImageConfig, PullRefused> {
        self.ask(|session| config(session, image).boxed()).await
    }

    /// The mirrors and the registry, as sources for a download.
    pub fn into_sources(self) -> Vec<Box<dyn BlobSource>> {
        let sessions = self.mirrors.into_iter().chain([self.registry]);
        sessions
            .map(|session| Box::new(RegistrySource::new(session)) as Box<dyn BlobSource>)
            .collect()
    }

    async fn ask<T>(
        &mut self,
        question: impl Fn(&mut Session) -> BoxFuture<'_, Result<T, RegistryError>>,
    ) -> Result<T, PullRefused> {
        for mirror in &mut self.mirrors {
            match ask_one(mirror, self.deadline, &question).await {
                Ok(answer) => return Ok(answer),
                Err(error) => {
                    let registry = mirror.registry();
                    tracing::debug!(registry, name = %self.name, %error, "failed to look up an image in a mirror");
                }
            }
        }
        let answer = ask_one(&mut self.registry, self.deadline, &question).await;
        answer.map_err(|error| error.of_pull(&self.name))
    }
}

async fn ask_one<T>(
    session: &mut Session,
    deadline: Instant,
    question: &impl Fn(&mut Session) -> BoxFuture<'_, Result<T, RegistryError>>,
) -> Result<T, RegistryError> {
    let server = Arc::clone(&session.server);
    let answer = timeout_at(deadline, async {
        let _permit = server.lookups.acquire().await;
        question(session).await
    });
    answer.await.unwrap_or_else(|_| {
        Err(RegistryError::Unreachable {
            registry: session.registry().to_owned(),
            source: io::ErrorKind::TimedOut.into(),
            was_connected: false,
        })
    })
}

async fn resolve(session: &mut Session, digest: Digest) -> Result<Resolved, RegistryError> {
    let bytes = session.document(BlobRef::Manifest(digest)).await?;
    let platforms = match parse(session, &bytes)? {
        Document::Index(manifests) => {
            let platforms = manifest::images(&manifests).filter_map(|image| image.platform.clone());
            let convert = |platform: manifest::OciPlatform| Platform {
                os: platform.os,
                architecture: platform.architecture,
            };
            platforms.map(convert).collect()
        }
        Document::Manifest(manifest) => {
            let config = session.document(BlobRef::Blob(manifest.config.digest)).await?;
            // An artifact that is not an image has no platform.
            let platform = ImageConfig::parse(&config).map(|config| config.platform);
            platform.into_iter().filter(|platform| !platform.architecture.is_empty()).collect()
        }
    };
    let outline = Outline::parse(&bytes, &Limits::default());
    let media_type = outline.map(|outline| outline.media_type().to_owned()).unwrap_or_default();
    Ok(Resolved { digest, size: bytes.len() as u64, media_type, platforms })
}

async fn config(session: &mut Session, image: Digest) -> Result<ImageConfig, RegistryError> {
    let mut wanted = BlobRef::Manifest(image);
    for _ in 0..INDEX_DEPTH + 2 {
        let bytes = session.document(wanted).await?;
        if let BlobRef::Blob(_) = wanted {
            let invalid = |error| {
                session.protocol_error(format!("returned an invalid configuration: {error}"))
            };
            return ImageConfig::parse(&bytes).map_err(invalid);
        }
        let Some(next) = parse(session, &bytes)?.towards_config(&native_platform()) else { break };
        wanted = next;
    }
    Err(session.protocol_error("returned an index without an image"))
}

fn parse(session: &Session, bytes: &[u8]) -> Result<Document, RegistryError> {
    let invalid = |error| session.protocol_error(format!("returned an invalid manifest: {error}"));
    manifest::parse(bytes, &Limits::default()).map_err(invalid)
}
