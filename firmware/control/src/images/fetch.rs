//! Makes an image available on this node, for containers, builds and pulls. Layers come from other
//! nodes where possible, and otherwise from the registry.

use std::{collections::BTreeSet, sync::Arc};

use bramble_build::FindImage;
use bramble_cluster::{Digest, ImageName, NodeId, Peer, Timestamp, chain};
use bramble_images::{
    BlobSource, Credentials, FetchError, PeerSource, Progress, PullError, Pulled,
};

use super::{
    catalog::{self, CatalogImage, Scope},
    logins::Logins,
    stored_logins,
};
use crate::Control;

/// Copies the named image from other nodes if necessary; `None` if no node has it.
///
/// A name that a user set on this node wins. A copy that was fetched automatically is replaced if
/// the name has moved to another image since.
pub async fn ensure_local(control: &Control, name: &str) -> Option<Digest> {
    let local = control.images.resolve(name).ok();
    if let Some(local) = local.as_ref().filter(|local| local.named_at != Timestamp::default()) {
        return Some(local.digest);
    }
    let local = local.map(|local| local.digest);
    let Ok(image) = catalog::get(control, Scope::Cluster, name).await else { return local };
    let digest = image.digest().ok()?;
    if local == Some(digest) {
        return local;
    }
    if let Err(error) = fetch(control, &image, digest, local).await {
        tracing::warn!(name, error = chain(&error), "failed to fetch an image from another node");
        return local;
    }
    control.node.images_listed().await;
    Some(digest)
}

/// Fetches an image from other nodes, and moves its tags from an `older` local image.
async fn fetch(
    control: &Control,
    image: &CatalogImage,
    digest: Digest,
    older: Option<Digest>,
) -> Result<(), FetchError> {
    let fetch =
        |names| control.images.fetch(digest, names, sources(control, &image.holders), |_| {});
    while let Err(error) = fetch(BTreeSet::new()).await {
        if !error.is_disk_full() || control.images.evict_unused(true).await == 0 {
            return Err(error);
        }
    }
    let tags: BTreeSet<String> = image.tags().cloned().collect();
    if let Some(older) = older
        && let Err(error) = control.images.untag_or_remove(older, &tags, false).await
    {
        tracing::warn!(error = chain(&error), "failed to untag an older image");
    }
    // All layers are local now, so this only adds the tags.
    fetch(tags.iter().filter_map(|tag| tag.parse().ok()).collect()).await.map(drop)
}

/// Resolves a name at its registry and pulls the image, with layers from other nodes where possible.
pub(super) async fn pull<P: FnMut(Progress) + Send + 'static>(
    control: &Control,
    name: &ImageName,
    arm_version: Option<u8>,
    credentials: Option<Credentials>,
    progress: impl Fn() -> P,
) -> Result<Pulled, PullError> {
    let credentials = stored_logins::select(control, name, credentials).await;
    let images = catalog::list(control, Scope::Cluster).await;
    let holders = |digest: Digest| {
        let digest = digest.to_string();
        let image = images.iter().find(|entry: &&CatalogImage| entry.image.digest == digest);
        image.map(|image| sources(control, &image.holders)).unwrap_or_default()
    };
    loop {
        let pulled = control
            .images
            .pull_variant(name, arm_version, credentials.clone(), holders, progress())
            .await;
        if let Err(PullError::Fetch(error)) = &pulled
            && error.is_disk_full()
            && control.images.evict_unused(true).await > 0
        {
            continue;
        }
        return pulled;
    }
}

/// Finds a build's base images in the cluster, and pulls those that no node has.
pub fn for_build(control: Arc<Control>, logins: Logins) -> FindImage {
    let logins = Arc::new(logins);
    Arc::new(move |name, must_pull, output| {
        let (control, logins) = (Arc::clone(&control), Arc::clone(&logins));
        Box::pin(async move {
            if !must_pull && let Some(digest) = ensure_local(&control, &name).await {
                return Ok(digest);
            }
            let parsed: ImageName = name.parse().map_err(|error| chain(&error))?;
            // Every node's address names the same cluster registry.
            let name = control.node.network_map().own_image_name(&parsed).unwrap_or(parsed);
            // The build itself handles a client that has disconnected.
            let _ = output.send_text(format!("Pulling {}\n", name.familiar())).await;
            let pulled = pull(&control, &name, None, logins.of(&name), || |_: Progress| {}).await;
            let pulled = pulled.map_err(|error| chain(&error))?;
            control.node.images_listed().await;
            Ok(pulled.image.digest)
        })
    })
}

/// The other nodes that hold an image, as blob sources.
pub(super) fn sources(control: &Control, holders: &[NodeId]) -> Vec<Box<dyn BlobSource>> {
    let map = control.node.network_map();
    let others = holders.iter().filter(|holder| **holder != control.cluster.node);
    let source = |holder: &NodeId| {
        let node = map.nodes.get(holder);
        let addresses = node.map(|node| node.addresses.clone()).unwrap_or_default();
        let name = node.map_or_else(|| holder.to_string(), |node| node.hostname.clone());
        let (dial, peer) = (Arc::clone(&control.cluster.blobs), Peer { id: *holder, addresses });
        let source = PeerSource::new(name, move || dial(peer.clone()));
        Box::new(source) as Box<dyn BlobSource>
    };
    others.map(source).collect()
}
