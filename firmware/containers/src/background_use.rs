//! Background work in a volume, which gives way when the volume is locked or removed.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock},
    time::timeout,
};

use crate::layout::Layout;

/// Work that waits for a hung disk cannot end, and is not waited for any longer.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(5);

/// By the volume's directory. Background work holds read locks.
static GATES: Mutex<BTreeMap<PathBuf, Arc<RwLock<()>>>> = Mutex::new(BTreeMap::new());

/// Permits background work in a volume. Drop it after the work has closed its files.
#[derive(Debug)]
pub struct BackgroundUse(OwnedRwLockReadGuard<()>);

impl BackgroundUse {
    pub(crate) fn begin(layout: &Layout, name: &str) -> Option<Self> {
        gate(layout, name).try_read_owned().ok().map(Self)
    }

    /// Whether another operation is waiting for the work to end.
    pub fn must_end(&self) -> bool {
        // The lock is fair, so a waiting writer keeps new readers out.
        OwnedRwLockReadGuard::rwlock(&self.0).try_read().is_err()
    }
}

/// Waits for the background work in a volume to end. None starts until the result is dropped.
pub(crate) async fn evict(layout: &Layout, name: &str) -> Option<OwnedRwLockWriteGuard<()>> {
    timeout(EVICTION_TIMEOUT, gate(layout, name).write_owned()).await.ok()
}

fn gate(layout: &Layout, name: &str) -> Arc<RwLock<()>> {
    let mut gates = GATES.lock().unwrap_or_else(PoisonError::into_inner);
    gates.retain(|_, gate| Arc::strong_count(gate) > 1);
    Arc::clone(gates.entry(layout.volumes().join(name)).or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_eviction_ends_background_work_and_keeps_it_out() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        let work = BackgroundUse::begin(&layout, "backups").unwrap();
        assert!(!work.must_end());
        let mut eviction = Box::pin(evict(&layout, "backups"));
        assert!(timeout(Duration::from_millis(10), &mut eviction).await.is_err());
        assert!(work.must_end());
        drop(work);
        let guard = eviction.await.unwrap();
        assert!(BackgroundUse::begin(&layout, "backups").is_none());
        drop(guard);
        assert!(BackgroundUse::begin(&layout, "backups").is_some());
    }
}
