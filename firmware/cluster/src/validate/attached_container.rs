//! Validation of standalone containers on overlay networks.

use super::text::{at_most, list};
use crate::{AttachedContainer, Rejection, limits};

/// The maximum length of a container's DNS name, enough for any query.
const NAME_BYTES: usize = 255;

/// Checks a standalone container's network attachments.
pub fn attached_container(attached: &AttachedContainer) -> Result<(), Rejection> {
    at_most("container ID", &attached.container, limits::NAME_BYTES + 1)?;
    if attached.places.is_empty() {
        return Err(Rejection::invalid("networks", "at least one is required"));
    }
    list("networks per container", attached.places.len(), limits::OVERLAY_ATTACHMENTS)?;
    for place in &attached.places {
        list("names per container", place.names.len(), limits::ATTACHED_CONTAINER_NAMES)?;
        list("addresses per container", place.ips.len(), 2)?;
        for name in &place.names {
            at_most("container name", name, NAME_BYTES)?;
        }
    }
    Ok(())
}
