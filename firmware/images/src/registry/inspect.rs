//! Reads an image's configuration from its registry, without the layers.

use bramble_cluster::{Digest, ImageName};
use hyper::Method;

use super::{
    Call, Credentials, Registries, Session,
    source::{MANIFEST_BYTES, manifest_call},
};
use crate::{
    ImageConfig, Limits,
    manifest::{self, Document, native_platform},
};

impl Registries {
    /// The configuration of the image with this name; `None` if it is unavailable or is `known`.
    pub async fn newer_config(
        &self,
        name: &ImageName,
        credentials: Option<Credentials>,
        known: Option<Digest>,
    ) -> Option<ImageConfig> {
        for mut session in self.sessions(name, credentials) {
            let Ok(digest) = session.digest(name).await else { continue };
            if Some(digest) == known {
                return None;
            }
            if let Some(config) = config(&mut session, digest).await {
                return Some(config);
            }
        }
        None
    }
}

async fn config(session: &mut Session, digest: Digest) -> Option<ImageConfig> {
    let mut found = document(session, digest).await?;
    if let Document::Index(manifests) = &found {
        let native = manifest::choose(manifests, &native_platform());
        let digest = native.or_else(|| manifest::images(manifests).next())?.digest;
        found = document(session, digest).await?;
    }
    let Document::Manifest(manifest) = found else { return None };
    let call = Call::new(Method::GET, format!("blobs/{}", manifest.config.digest));
    ImageConfig::parse(&session.send(call).await.ok()?.bytes(MANIFEST_BYTES).await.ok()?).ok()
}

async fn document(session: &mut Session, digest: Digest) -> Option<Document> {
    let response = session.send(manifest_call(Method::GET, &digest.to_string())).await.ok()?;
    manifest::parse(&response.bytes(MANIFEST_BYTES).await.ok()?, &Limits::default()).ok()
}
