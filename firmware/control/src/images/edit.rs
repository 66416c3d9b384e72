//! Changes an image's names, or removes it, on every node that holds it.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Digest, ImageName};
use bramble_engine::Event;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use super::{
    NODE_ROUTE,
    catalog::{self, CatalogImage, Scope},
};
use crate::{
    Control, ControlError,
    peer::{self, Call},
};

/// A change to one image, as it is sent to other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Edit {
    pub(super) digest: String,
    /// A fully qualified name to add.
    pub(super) tag: Option<String>,
    /// Fully qualified names to remove.
    pub(super) names: BTreeSet<String>,
    /// Whether to remove the image itself.
    pub(super) is_removed: bool,
}

impl Edit {
    pub(super) fn tag(entry: &CatalogImage, name: &ImageName) -> Self {
        Self { digest: entry.image.digest.clone(), tag: Some(name.full()), ..Self::default() }
    }

    pub(crate) fn add_name(digest: &str, name: String) -> Self {
        Self { digest: digest.to_owned(), tag: Some(name), ..Self::default() }
    }

    pub(super) fn remove(entry: &CatalogImage) -> Self {
        let names = entry.image.names.iter().cloned().collect();
        Self { digest: entry.image.digest.clone(), names, is_removed: true, tag: None }
    }
}

/// Tags an image on every node that holds it, so that the tag survives the loss of one.
pub async fn tag(
    control: &Control,
    scope: Scope,
    name: &str,
    tag: &ImageName,
) -> Result<(), ControlError> {
    if tag.digest().is_some() {
        let message = "refusing to create a tag with a digest reference";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    let image = catalog::get(control, scope, name).await?;
    apply(control, &image, &Edit::tag(&image, tag)).await?;
    if scope == Scope::Cluster {
        untag_others(control, image.digest()?, &BTreeSet::from([tag.full()])).boxed().await;
    }
    Ok(())
}

/// Makes a local image's new tags usable on every node.
pub async fn publish_tags(control: &Control, digest: Digest, names: &BTreeSet<ImageName>) {
    control.node.images_listed().await;
    let tags = names.iter().filter(|name| name.tag().is_some()).map(ImageName::full);
    untag_others(control, digest, &tags.collect()).boxed().await;
}

/// Takes tags off the older images that have them on other nodes, except on those that do not answer.
///
/// A node prefers its own tags, and an image has one time for all its names. An outdated tag would
/// therefore stay in use on its node, and win again when its image gets any other name.
async fn untag_others(control: &Control, digest: Digest, tags: &BTreeSet<String>) {
    if tags.is_empty() || peer::others(control).is_empty() {
        return;
    }
    let copies = catalog::copies(control).await;
    let digest = digest.to_string();
    let same = copies.iter().filter(|copy| copy.image.digest == digest);
    let Some(newest) = same.max_by_key(|copy| copy.image.named_at) else { return };
    for copy in copies.iter().filter(|copy| copy.image.digest != digest) {
        let names = copy.image.names.iter().filter(|name| tags.contains(*name));
        let edit = Edit {
            digest: copy.image.digest.clone(),
            names: names.cloned().collect(),
            ..Edit::default()
        };
        // Of two concurrent builds, the later one must keep the tag.
        if edit.names.is_empty() || copy.image.named_at > newest.image.named_at {
            continue;
        }
        // Nodes of different architectures may each have built their own image.
        if let Some(known) = architecture(control, copy).await
            && architecture(control, newest).await == Some(known)
            && let Err(error) = apply(control, copy, &edit).await
        {
            tracing::info!(%error, "a node keeps an outdated image tag");
        }
    }
}

/// `None` if the configuration cannot be read.
async fn architecture(control: &Control, image: &CatalogImage) -> Option<serde_json::Value> {
    let config: serde_json::Value =
        serde_json::from_slice(&image.config(control).await.ok()?).ok()?;
    config.get("architecture").cloned()
}

/// Applies an edit on every holder, and returns the number of bytes freed.
pub(super) async fn apply(
    control: &Control,
    image: &CatalogImage,
    edit: &Edit,
) -> Result<u64, ControlError> {
    let mut freed = 0;
    for holder in &image.holders {
        freed += match *holder == control.cluster.node {
            true => apply_locally(control, edit).await?,
            false => peer::call::<u64>(control, *holder, &Call::post(NODE_ROUTE, edit)).await?,
        };
    }
    Ok(freed)
}

/// Applies an edit on this node, and returns the number of bytes freed.
pub async fn apply_locally(control: &Control, edit: &Edit) -> Result<u64, ControlError> {
    let digest: Digest = edit.digest.parse().map_err(|error| ControlError::internal(&error))?;
    if let Some(tag) = &edit.tag {
        let name = tag.parse().map_err(|error| ControlError::invalid(&error))?;
        let tagged = control.images.tag(digest, name).await;
        tagged.map_err(|error| ControlError::internal(&error))?;
    }
    let before = control.images.usage().await.total();
    let dropped = control.images.untag_or_remove(digest, &edit.names, edit.is_removed).await;
    dropped.map_err(|error| ControlError::internal(&error))?;
    emit_events(control, edit);
    control.node.images_listed().await;
    Ok(before.saturating_sub(control.images.usage().await.total()))
}

fn emit_events(control: &Control, edit: &Edit) {
    let event = |action: &str, name: &str| {
        let attributes = BTreeMap::from([("name".to_owned(), familiar(name))]);
        control.engine.emit(Event::new("image", action, &edit.digest, attributes));
    };
    edit.tag.iter().for_each(|name| event("tag", name));
    edit.names.iter().for_each(|name| event("untag", name));
    if edit.is_removed {
        event("delete", &edit.digest);
    }
}

/// The short form of a name. Other text is returned unchanged.
pub(super) fn familiar(name: &str) -> String {
    name.parse::<ImageName>().map_or_else(|_| name.to_owned(), |name| name.familiar())
}
