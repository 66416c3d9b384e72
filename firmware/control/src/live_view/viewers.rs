//! Shares one rendering task among all viewers.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::{sync::watch, task::JoinHandle};
use tokio_util::task::AbortOnDropHandle;

use super::View;

/// The shared live view.
#[derive(Debug, Default)]
pub struct Live(Mutex<Weak<Viewing>>);

/// Rendering continues while a viewer holds this.
#[derive(Debug)]
pub struct Viewing {
    pub(crate) views: watch::Receiver<Arc<View>>,
    _task: AbortOnDropHandle<()>,
}

impl Live {
    /// Joins the viewers; the first one calls `begin`.
    pub fn join(
        &self,
        begin: impl FnOnce() -> (watch::Receiver<Arc<View>>, JoinHandle<()>),
    ) -> Arc<Viewing> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(viewing) = known.upgrade() {
            return viewing;
        }
        let (views, task) = begin();
        let viewing = Arc::new(Viewing { views, _task: AbortOnDropHandle::new(task) });
        *known = Arc::downgrade(&viewing);
        viewing
    }
}
