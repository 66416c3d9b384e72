//! Changes an image's names, or removes it, on every node that holds it.

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{Digest, ImageName};
use bramble_engine::Event;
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
    apply(control, &image, &Edit::tag(&image, tag)).await.map(drop)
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
