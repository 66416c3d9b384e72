//! Updates of watched values.

use tokio::sync::watch;

/// Stores `value`, and wakes the receivers only if it differs from the current one.
pub(crate) fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let is_changed = *current != value;
        *current = value;
        is_changed
    });
}
