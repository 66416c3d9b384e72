//! Shares one rendering task among all viewers.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::{sync::watch, task::JoinHandle};
use tokio_util::task::AbortOnDropHandle;

use super::View;

/// The shared live view.
#[derive(Debug, Default)]
pub struct Live(Mutex<Weak<Subscription>>);

/// Rendering continues while a viewer holds this.
#[derive(Debug)]
pub struct Subscription {
    pub(crate) views: watch::Receiver<Arc<View>>,
    _task: AbortOnDropHandle<()>,
}

impl Live {
    /// Joins the viewers; the first one calls `start`.
    pub fn join(
        &self,
        start: impl FnOnce() -> (watch::Receiver<Arc<View>>, JoinHandle<()>),
    ) -> Arc<Subscription> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(subscription) = known.upgrade() {
            return subscription;
        }
        let (views, task) = start();
        let subscription = Arc::new(Subscription { views, _task: AbortOnDropHandle::new(task) });
        *known = Arc::downgrade(&subscription);
        subscription
    }
}
