//! Copies a restore's images to the nodes of its data.
//!
//! Images from a backup are imported on the leader alone. If it were lost after the switch, the
//! restored services could not start.

use std::collections::BTreeMap;

use bramble_cluster::{Digest, NodeId};

use crate::{
    Control, ControlError,
    images::bring,
    peer::{self, Call},
};

/// Fails only if an image is out of reach, because this node may lack its platform or the space.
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
pub(super) async fn obtain(control: &Control, image: Digest) -> bool {
    control.images.find(image).is_some() || bring(control, &image.to_string()).await.is_some()
}
