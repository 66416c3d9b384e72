//! The configuration of an image, read without pulling its layers.

use std::collections::BTreeSet;

use bramble_cluster::{Image, ImageName, ImageReference, ServiceSpec};
use bramble_images::{Credentials, ImageConfig};

use super::{resolve, stored_logins};
use crate::{Control, peer};

/// The `VOLUME` paths of the image that a service would run under this name; `None` if they are
/// unknown.
pub(crate) async fn declared_volumes(
    control: &Control,
    name: String,
    credentials: Option<Credentials>,
) -> Option<BTreeSet<String>> {
    let digest = resolve::of(control, &name, credentials.clone()).await.ok()?.digest;
    let reference = ImageReference { name, digest: Some(digest) };
    Some(find(control, &reference, credentials).await?.volumes)
}

/// The configuration of a service's image; `None` if it is unknown.
pub(crate) async fn config_of(control: &Control, spec: &ServiceSpec) -> Option<ImageConfig> {
    find(control, &spec.task.container.image, resolve::login_for(control, spec)).await
}

async fn find(
    control: &Control,
    reference: &ImageReference,
    credentials: Option<Credentials>,
) -> Option<ImageConfig> {
    let state = control.cluster.state();
    if let Some(image) = state.image(reference)
        && let Some(config) = stored_config(control, image).await
    {
        return Some(config);
    }
    let name: ImageName = reference.name.parse().ok()?;
    let credentials = stored_logins::select(control, &name, credentials).await;
    let mut lookup = control.images.registries().lookup(&name, credentials);
    let digest = match reference.digest {
        Some(digest) => digest,
        None => lookup.digest().await.ok()?,
    };
    lookup.config(digest).await.ok()
}

/// The configuration of an image that some node holds.
pub(crate) async fn stored_config(control: &Control, image: &Image) -> Option<ImageConfig> {
    if let Ok(config) = control.images.config(image.digest).await {
        return Some(config);
    }
    let path = format!("/bramble/images/{}/config", image.digest);
    let parse = |document: &[u8]| ImageConfig::parse(document).ok();
    for node in peer::others(control) {
        if image.holders.contains(&node)
            && let Some(config) = peer::query_with(control, node, &path, parse).await
        {
            return Some(config);
        }
    }
    None
}
