//! Validation of standalone containers on overlay networks.

use super::text::{list, max_length};
use crate::{AttachedContainer, Rejection, limits};

/// The maximum length of a container's DNS name, enough for any query.
const NAME_BYTES: usize = 255;

/// Checks a standalone container's network attachments.
pub fn attached_container(attached: &AttachedContainer) -> Result<(), Rejection> {
    max_length("container ID", &attached.container, limits::NAME_BYTES + 1)?;
    if attached.attachments.is_empty() {
        return Err(Rejection::invalid("networks", "at least one is required"));
    }
    list("networks per container", attached.attachments.len(), limits::OVERLAY_ATTACHMENTS)?;
    for attachment in &attached.attachments {
        list("names per container", attachment.names.len(), limits::ATTACHED_CONTAINER_NAMES)?;
        list("addresses per container", attachment.ips.len(), 2)?;
        for name in &attachment.names {
            max_length("container name", name, NAME_BYTES)?;
        }
    }
    Ok(())
}
