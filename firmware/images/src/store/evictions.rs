//! The state that evictions share.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{OnceLock, atomic::AtomicUsize},
    time::Instant,
};

use bramble_cluster::Digest;
use futures_util::future::BoxFuture;

/// Selects the images that their registries still have. The argument says whether space is scarce.
pub type ConfirmReplaceable =
    Box<dyn Fn(BTreeSet<Digest>, bool) -> BoxFuture<'static, BTreeSet<Digest>> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Evictions {
    pub(crate) confirm: OnceLock<ConfirmReplaceable>,
    /// Held during an eviction. It has the last question to the registries.
    pub(crate) turn: tokio::sync::Mutex<Option<Question>>,
    pub(crate) count: AtomicUsize,
}

/// The images that the registries were asked about.
pub(crate) struct Question {
    pub(crate) images: BTreeSet<Digest>,
    pub(crate) asked_at: Instant,
}

impl fmt::Debug for Evictions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Evictions").field("count", &self.count).finish_non_exhaustive()
    }
}
