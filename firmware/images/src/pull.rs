//! Pulls: resolves a name at its registry and fetches the image.

use std::collections::BTreeSet;

use bramble_cluster::{Digest, ImageName};

use crate::{
    BlobSource, ChangeImageError, Credentials, FetchError, ImageStore, Progress, PullRefused,
    StoredImage, registry::Backoff,
};

/// An image that was pulled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulled {
    /// The stored image.
    pub image: StoredImage,
    /// Whether the name is new on this node or referred to another image.
    pub is_new: bool,
}

/// An image could not be pulled.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The registry could not resolve the name or is unreachable.
    #[error(transparent)]
    Refused(#[from] PullRefused),
    /// The image could not be fetched.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The image could not be tagged.
    #[error(transparent)]
    Name(#[from] ChangeImageError),
}

impl ImageStore {
    /// Pulls and tags an image. The nodes in `holders` are closer, so they are tried first.
    pub async fn pull(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
        holders: impl FnOnce(Digest) -> Vec<Box<dyn BlobSource>>,
        progress: impl FnMut(Progress) + Send + 'static,
    ) -> Result<Pulled, PullError> {
        self.pull_variant(name, None, credentials, holders, progress).await
    }

    /// Like [`Self::pull`]. With `arm_version`, pulls the 32-bit ARM image for at most that
    /// version.
    pub async fn pull_variant(
        &self,
        name: &ImageName,
        arm_version: Option<u8>,
        credentials: Option<Credentials>,
        holders: impl FnOnce(Digest) -> Vec<Box<dyn BlobSource>>,
        progress: impl FnMut(Progress) + Send + 'static,
    ) -> Result<Pulled, PullError> {
        let mut backoff = Backoff::new(Backoff::PULL);
        let (mut digest, mut registries) = loop {
            let result = self.query_registries(name, credentials.clone()).await;
            match result.as_ref().err().and_then(|error| error.refusal().retry_delay()) {
                Some(delay) if backoff.wait(delay).await => {}
                _ => break result?,
            }
        };
        if let Some(version) = arm_version {
            (digest, registries) = self.select_arm(digest, version, registries).await?;
        }
        let previous = self.resolve(&name.to_string()).ok().map(|image| image.digest);
        let mut sources = holders(digest);
        sources.extend(registries);
        self.fetch(digest, BTreeSet::new(), sources, progress).await?;
        if name.tag().is_some() && name.digest().is_none() {
            if previous != Some(digest) {
                self.tag(digest, name.clone()).await?;
            }
            self.record_pull(name.full(), digest).await.map_err(ChangeImageError::Index)?;
        }
        let image = self.find(digest).ok_or(FetchError::NoSource { image: digest })?;
        Ok(Pulled { image, is_new: previous != Some(digest) })
    }

    /// Resolves a name at the first mirror or registry that knows it. Returns all as sources.
    pub(crate) async fn query_registries(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
    ) -> Result<(Digest, Vec<Box<dyn BlobSource>>), PullRefused> {
        let mut lookup = self.registries().lookup(name, credentials);
        let digest = match name.digest() {
            Some(digest) => digest,
            None => lookup.digest().await?,
        };
        Ok((digest, lookup.into_sources()))
    }
}
