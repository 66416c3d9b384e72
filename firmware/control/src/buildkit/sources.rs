//! Where BuildKit's base images come from: the cluster first, and then their registry with the node's
//! mirrors, CAs and stored logins. If both fail, BuildKit asks the registry with the client's login.

use std::collections::BTreeSet;

use bramble_cluster::{Digest, ImageName, REGISTRY_PORT, RESERVED_REGISTRY_PORT};
use bramble_images::{FoundManifest, MirrorError, MirroredBlob};

use crate::{
    Control,
    images::{
        catalog::{self, Scope},
        ensure_local,
        resolve::overrides_registry,
        stored_logins,
    },
    lookup,
};

/// Registries that always go through the mirror, so that a first image from one needs no restart.
const COMMON_REGISTRIES: [&str; 5] = ["docker.io", "ghcr.io", "quay.io", "lscr.io", "gcr.io"];

/// The registries for which the cluster may know more than BuildKit. A mirror has no wildcard.
pub(super) async fn registries(control: &Control) -> BTreeSet<String> {
    let state = control.cluster.state();
    let mut names = Vec::from_iter(state.images().values().flat_map(|image| image.names.clone()));
    // A worker and a standalone node have no state.
    if state.nodes().is_empty() {
        let images = catalog::list(control, Scope::Cluster).await;
        names.extend(images.into_iter().flat_map(|entry| entry.image.names));
    }
    let names = names.iter().filter_map(|name| name.parse::<ImageName>().ok());
    let mut registries = BTreeSet::from_iter(names.map(|name| name.registry().to_owned()));
    registries.extend(COMMON_REGISTRIES.map(str::to_owned));
    registries.extend(state.registry_logins().keys().cloned());
    registries.extend(control.images.registries().insecure().iter().cloned());
    for host in own_hosts(control) {
        registries
            .extend([REGISTRY_PORT, RESERVED_REGISTRY_PORT].map(|port| format!("{host}:{port}")));
    }
    registries
}

/// The usual names of the cluster's own registry.
fn own_hosts(control: &Control) -> Vec<String> {
    let map = control.node.network_map();
    let mut hosts = vec!["localhost".to_owned()];
    hosts.extend(map.floating_ip.map(|address| address.to_string()));
    for node in map.nodes.values() {
        hosts.extend([node.hostname.clone(), format!("{}.local", node.hostname)]);
        let addresses = node.addresses.iter().filter(|address| address.is_ipv4());
        hosts.extend(addresses.map(|address| address.ip().to_string()));
    }
    hosts
}

/// The manifest that a name with a tag or a digest refers to.
///
/// # Errors
/// If its registry gives no answer.
pub async fn manifest(
    control: &Control,
    name: &ImageName,
) -> Result<Option<FoundManifest>, MirrorError> {
    if let Some(digest) = name.digest()
        && let Some(found) = control.images.manifest_by_digest(digest).await
    {
        return Ok(Some(found));
    }
    if let Some(own) = control.node.network_map().own_image_name(name) {
        return Ok(in_cluster(control, &own).await);
    }
    if !is_refreshed(control, name).await
        && let Some(found) = in_cluster(control, name).await
    {
        return Ok(Some(found));
    }
    // Without an answer, `--pull` must fail as it does in Docker, and not use the cluster's copy.
    let credentials = stored_logins::select(control, name, None).await;
    match control.images.mirror_manifest(name, credentials).await {
        Err(MirrorError::Refused(refused)) if refused.refusal().is_missing() => Ok(None),
        mirrored => mirrored.map(Some),
    }
}

/// Whether a build wants the registry's current image. A user's own image has none.
async fn is_refreshed(control: &Control, name: &ImageName) -> bool {
    if !control.buildkit.refreshes_bases() || name.digest().is_some() {
        return false;
    }
    let state = control.cluster.state();
    let tag = name.full();
    // A worker has no state, and the state lacks an image for a moment after its build.
    let image = match catalog::get(control, Scope::Cluster, &tag).await {
        Ok(entry) => entry.record(),
        Err(_) => lookup::image(&state, &tag).ok().cloned(),
    };
    !overrides_registry(control, image.as_ref(), &tag).await
}

async fn in_cluster(control: &Control, name: &ImageName) -> Option<FoundManifest> {
    let digest = ensure_local(control, &name.to_string()).await?;
    control.images.manifest_by_digest(digest).await
}

/// A blob that this node does not have, from its registry.
pub async fn blob(control: &Control, name: &ImageName, digest: Digest) -> Option<MirroredBlob> {
    let credentials = stored_logins::select(control, name, None).await;
    control.images.mirror_blob(name, digest, credentials).await.ok()
}
