//! Images that this board needs, from whoever has them: one way for containers, builds and pulls. What
//! another board has comes from there, layer by layer; what none has comes from its registry.

use std::{collections::BTreeSet, sync::Arc};

use bramble_build::FindImage;
use bramble_cluster::{Digest, ImageName, NodeId, Peer, Timestamp, chain};
use bramble_control::Control;
use bramble_images::{
    BlobSource, BoardSource, Credentials, FetchError, Progress, PullError, Pulled,
};

use super::{
    credentials::Logins,
    known::{KnownImage, find, known},
};
use crate::parameters::Parameters;

/// The image that a name means, once it is here; `None` if no board has it.
///
/// What a person named on this board is what he means. A copy that came by itself may be older than what
/// another board calls so now.
pub(crate) async fn bring(control: &Control, name: &str) -> Option<Digest> {
    let own = control.images.resolve(name).ok();
    if let Some(own) = own.as_ref().filter(|own| own.named_at != Timestamp::default()) {
        return Some(own.digest);
    }
    let images = known(control, &Parameters::default()).await;
    let own = own.map(|own| own.digest);
    let Ok(image) = find(&images, &control.node.network_map(), name) else { return own };
    let digest = image.digest().ok()?;
    if own == Some(digest) {
        return own;
    }
    if let Err(error) = fetch(control, image, digest, own).await {
        tracing::warn!(name, error = chain(&error), "failed to fetch an image from another node");
        return own;
    }
    control.node.images_listed().await;
    Some(digest)
}

/// Fetches an image from other boards, with its names; an `older` one here loses them.
async fn fetch(
    control: &Control,
    image: &KnownImage,
    digest: Digest,
    older: Option<Digest>,
) -> Result<(), FetchError> {
    let fetch =
        |names| control.images.fetch(digest, names, sources(control, &image.holders), |_| {});
    while let Err(error) = fetch(BTreeSet::new()).await {
        if !error.is_disk_full() || control.images.make_room(true).await == 0 {
            return Err(error);
        }
    }
    let tags: BTreeSet<String> = image.tags().cloned().collect();
    if let Some(older) = older
        && let Err(error) = control.images.give_up(older, &tags, false).await
    {
        tracing::warn!(error = chain(&error), "failed to untag an older image");
    }
    // All is here now: this names it.
    fetch(tags.iter().filter_map(|tag| tag.parse().ok()).collect()).await.map(drop)
}

/// Pulls an image by the name that it has at its registry. That says which image it is; what other boards
/// have of it comes from them.
pub(super) async fn pull<P: FnMut(Progress) + Send + 'static>(
    control: &Control,
    name: &ImageName,
    credentials: Option<Credentials>,
    progress: impl Fn() -> P,
) -> Result<Pulled, PullError> {
    let images = known(control, &Parameters::default()).await;
    let holders = |digest: Digest| {
        let digest = digest.to_string();
        let image = images.iter().find(|known: &&KnownImage| known.image.digest == digest);
        image.map(|image| sources(control, &image.holders)).unwrap_or_default()
    };
    loop {
        let pulled = control.images.pull(name, credentials.clone(), holders, progress()).await;
        if let Err(PullError::Fetch(error)) = &pulled
            && error.is_disk_full()
            && control.images.make_room(true).await > 0
        {
            continue;
        }
        return pulled;
    }
}

/// Finds what a build stands on, as this board's containers do; what no board has is pulled.
pub(crate) fn for_build(control: Arc<Control>, logins: Logins) -> FindImage {
    let logins = Arc::new(logins);
    Arc::new(move |name, is_anew, output| {
        let (control, logins) = (Arc::clone(&control), Arc::clone(&logins));
        Box::pin(async move {
            if !is_anew && let Some(digest) = bring(&control, &name).await {
                return Ok(digest);
            }
            let parsed: ImageName = name.parse().map_err(|error| chain(&error))?;
            // An image of the cluster's own registry is on some board, whichever is named.
            let name = control.node.network_map().own_image_name(&parsed).unwrap_or(parsed);
            // Who no longer listens ends the build, not this.
            let _ = output.say(format!("Pulling {}\n", name.familiar())).await;
            let pulled = pull(&control, &name, logins.of(&name), || |_: Progress| {}).await;
            let pulled = pulled.map_err(|error| chain(&error))?;
            control.node.images_listed().await;
            Ok(pulled.image.digest)
        })
    })
}

/// Other boards that have an image.
fn sources(control: &Control, holders: &[NodeId]) -> Vec<Box<dyn BlobSource>> {
    let map = control.node.network_map();
    let others = holders.iter().filter(|holder| **holder != control.cluster.node);
    let source = |holder: &NodeId| {
        let board = map.boards.get(holder);
        let addresses = board.map(|board| board.addresses.clone()).unwrap_or_default();
        let name = board.map_or_else(|| holder.to_string(), |board| board.hostname.clone());
        let (dial, peer) = (Arc::clone(&control.cluster.blobs), Peer { id: *holder, addresses });
        let source = BoardSource::new(name, move || dial(peer.clone()));
        Box::new(source) as Box<dyn BlobSource>
    };
    others.map(source).collect()
}
