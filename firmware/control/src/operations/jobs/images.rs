//! Copies a restore's images to the nodes of its data.
//!
//! Images from a backup are imported on the leader alone. If it were lost after the switch, the
//! restored services could not start.

use std::collections::BTreeMap;

use bramble_cluster::{AssignedTask, Digest, ImageName, NodeId};
use bramble_images::{Credentials, Progress};

use crate::{
    Control, ControlError,
    images::{ensure_local, pull},
    peer::{self, Call},
};

/// Fails only if an image is unreachable. Other errors are tolerated, because this node may have a
/// different platform or too little space.
pub(super) async fn copy(
    control: &Control,
    images: &BTreeMap<Digest, NodeId>,
) -> Result<(), ControlError> {
    for (image, holder) in images {
        if !obtain(control, *image).await
            && peer::open(control, *holder, &Call::get("/_ping")).await.is_err()
        {
            return Err(ControlError::Conflict(format!(
                "the node that imported image {image} is unreachable: run the restore again"
            )));
        }
    }
    Ok(())
}

/// Whether this node has an image, or could copy it from another.
pub(in crate::operations) async fn obtain(control: &Control, image: Digest) -> bool {
    control.images.find(image).is_some()
        || ensure_local(control, &image.to_string()).await.is_some()
}

/// Gets a task's image from another node, or else from its registry.
pub(in crate::operations) async fn fetch(
    control: &Control,
    task: &AssignedTask,
) -> Result<Digest, ControlError> {
    let mut name = task.spec.container.image.name.clone();
    if let Some(digest) = task.image {
        if obtain(control, digest).await {
            return Ok(digest);
        }
        name = format!("{}@{digest}", name.split('@').next().unwrap_or_default());
    }
    let parsed = name.parse::<ImageName>().map_err(|error| ControlError::invalid(&error))?;
    let login = Credentials::read(&task.registry_login);
    let pulled = pull::image(control, &parsed, "", login, || |_: Progress| {}).await;
    Ok(pulled
        .map_err(|error| ControlError::Unavailable(format!("cannot pull {name}: {error}")))?
        .digest)
}
