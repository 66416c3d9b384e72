//! The `VOLUME` paths of an image, read without pulling its layers.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::Image;
use bramble_images::{Credentials, ImageConfig};
use tokio::time::timeout;

use super::{resolve::overrides_registry, stored_logins};
use crate::{Control, lookup, peer};

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The paths for the image that a service would run under this name; `None` if it is unavailable.
pub async fn declared_volumes(
    control: &Control,
    name: String,
    credentials: Option<Credentials>,
) -> Option<BTreeSet<String>> {
    let state = control.cluster.state();
    let known = lookup::image(&state, &name).ok();
    // The registry may have a newer version of an image that was pulled.
    if !overrides_registry(control, known, &name).await
        && let Ok(name) = name.parse()
    {
        let known = known.map(|image| image.digest);
        let credentials = stored_logins::select(control, &name, credentials).await;
        let request = control.images.registries().newer_config(&name, credentials, known);
        if let Ok(Some(config)) = timeout(REGISTRY_TIMEOUT, request).await {
            return Some(config.volumes);
        }
    }
    Some(stored_config(control, known?).await?.volumes)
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
