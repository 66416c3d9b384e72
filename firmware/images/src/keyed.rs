//! Locks by digest, which exist only while they are in use.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use bramble_cluster::Digest;

/// Returns the lock for a digest, and prunes unused locks.
pub(crate) fn keyed<T: Default>(map: &Mutex<BTreeMap<Digest, Weak<T>>>, digest: Digest) -> Arc<T> {
    let mut map = map.lock().unwrap_or_else(PoisonError::into_inner);
    map.retain(|_, lock| lock.strong_count() > 0);
    if let Some(lock) = map.get(&digest).and_then(Weak::upgrade) {
        return lock;
    }
    let lock = Arc::new(T::default());
    map.insert(digest, Arc::downgrade(&lock));
    lock
}
