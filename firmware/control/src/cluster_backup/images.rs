//! Selects, exports and imports the images that cannot be pulled again.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use bramble_api_types::escape_component;
use bramble_cluster::{ImageName, Timestamp, chain};
use bramble_images::StagedBlobs;
use bramble_planner::references::References;
use bramble_recovery::{OwnImage, decode_state, for_each_blob};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use crate::{
    Control, ControlError,
    images::{NODE_ROUTE, catalog::is_tagged, inventory, resolve::overrides_registry, save},
    peer::{self, Call},
    transfers::{Chunks, async_reader, on_thread},
};

/// The images of an exported state that were built, loaded, tagged or pushed, or hold stack files.
/// One without a tag counts only if a service or a stack revision refers to it.
pub async fn own_images(control: &Control, state: &[u8]) -> Result<Vec<OwnImage>, ControlError> {
    let mut backup = decode_state(state)?;
    let references = References::of_backup(&backup.content);
    let mut ready = peer::others(control);
    ready.insert(0, control.cluster.node);
    let mut lists = BTreeMap::from([(control.cluster.node, inventory::list(control).await)]);
    for answer in peer::ask_others::<Vec<inventory::LocalImage>>(control, NODE_ROUTE).await {
        let node = answer.node;
        // A node that sent no list is either slow, or has failed and is not marked down yet.
        if let Ok(list) = answer.result {
            lists.insert(node, list);
        } else if ready.contains(&node)
            && peer::open(control, node, &Call::get("/_ping")).await.is_err()
        {
            ready.retain(|other| *other != node);
        }
    }

    // A tag that several images have belongs to the one that was named last.
    backup.images.sort_by_key(|image| Reverse((image.named_at, image.digest)));
    let (mut taken, mut own) = (BTreeSet::new(), Vec::new());
    for image in &backup.images {
        let mut names = image.names.clone();
        names.retain(|name| !is_tagged(name) || taken.insert(name.clone()));
        let tags: Vec<_> = names.iter().filter(|name| is_tagged(name)).collect();
        let is_named = image.named_at != Timestamp::default();
        let mut is_own = references.files.contains(&image.digest)
            || names
                .iter()
                .any(|it| it.parse::<ImageName>().is_ok_and(|it| it.own_path().is_some()))
            || (is_named && tags.is_empty() && references.programs.contains(&image.digest));
        for tag in tags {
            is_own = is_own || overrides_registry(control, Some(image), tag).await;
        }
        if is_own {
            // The node that received the image has all its platforms. Others fetch only their own.
            let (mut holders, digest) = (ready.clone(), image.digest.to_string());
            holders.retain(|node| image.holders.contains(node));
            holders.sort_by_key(|node| {
                let local = lists.get(node).into_iter().flatten().find(|it| it.digest == digest);
                Reverse(local.map(|it| it.named_at))
            });
            own.push(OwnImage { digest: image.digest, names, holders });
        }
    }
    Ok(own)
}

/// Streams an image from [`own_images`] as an OCI archive, from the first holder that responds.
pub async fn export_image(control: &Control, image: &OwnImage) -> Result<Chunks, ControlError> {
    let contents = save::Contents::from([(image.digest.to_string(), BTreeSet::new())]);
    let query = escape_component(&serde_json::json!(contents).to_string());
    let call = Call::get(format!("{NODE_ROUTE}/archive?images={query}"));
    let mut failure =
        ControlError::Unavailable(format!("no running node has image {}", image.label()));
    for &node in &image.holders {
        let open = async {
            if node == control.cluster.node {
                return save::save_local(control, contents.clone());
            }
            Ok(async_reader(peer::check(peer::open(control, node, &call).await?).await?)
                .into_inner())
        };
        match open.await {
            Ok(chunks) => return Ok(chunks),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Adds an image from [`export_image`] to this node, and reports it to the cluster.
pub async fn import_image(
    control: &Control,
    image: &OwnImage,
    archive: impl AsyncRead + Send + Unpin + 'static,
) -> Result<(), ControlError> {
    let mut blobs = StagedBlobs::new(control.images.clone());
    let (image, archive) = (image.clone(), SyncIoBridge::new(archive));
    on_thread(move || {
        for_each_blob(archive, |_, _, blob| blobs.add(blob))
            .map_err(|error| failed(&image, &error))?;
        import_staged(&mut blobs, &image)
    })
    .await??;
    control.node.images_listed().await;
    Ok(())
}

pub(super) fn import_staged(blobs: &mut StagedBlobs, image: &OwnImage) -> Result<(), ControlError> {
    blobs.import(image.digest, image.names.clone()).map_err(|error| failed(image, &error))
}

fn failed(image: &OwnImage, error: &(dyn std::error::Error + 'static)) -> ControlError {
    ControlError::Internal(format!("cannot restore image {}: {}", image.label(), chain(error)))
}
