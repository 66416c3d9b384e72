//! Validation of standalone containers on overlay networks.

use super::text::{at_most, list};
use crate::{Guest, Rejection, limits};

/// The maximum length of a container's DNS name, enough for any query.
const NAME_BYTES: usize = 255;

/// Checks a standalone container's network attachments.
pub fn guest(guest: &Guest) -> Result<(), Rejection> {
    at_most("container ID", &guest.container, limits::NAME_BYTES + 1)?;
    if guest.places.is_empty() {
        return Err(Rejection::invalid("networks", "at least one is required"));
    }
    list("networks per container", guest.places.len(), limits::GUEST_PLACES)?;
    for place in &guest.places {
        list("names per container", place.names.len(), limits::GUEST_NAMES)?;
        list("addresses per container", place.ips.len(), 2)?;
        for name in &place.names {
            at_most("container name", name, NAME_BYTES)?;
        }
    }
    Ok(())
}
