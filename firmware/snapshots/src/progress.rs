//! Whether the engine is still getting work done, so that the daemon notices a disk that hangs.

use std::sync::atomic::{AtomicBool, Ordering};

static HAS_ADVANCED: AtomicBool = AtomicBool::new(false);

pub(crate) fn advance() {
    HAS_ADVANCED.store(true, Ordering::Relaxed);
}

/// Whether there was progress since the last call.
pub(crate) fn take() -> bool {
    HAS_ADVANCED.swap(false, Ordering::Relaxed)
}
