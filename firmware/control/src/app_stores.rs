//! Keeps an application store's index in memory for a few minutes after it was requested.

mod store;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bramble_http::Connector;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use tokio::{sync::Mutex, time::sleep};

pub(crate) use self::store::{Descriptions, Store, unusable};
use crate::ControlError;

const LIFETIME: Duration = Duration::from_secs(600);
/// Caches a failure, so that each icon on a page does not retry an unreachable store.
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

/// The stores that were read recently, by the URL of their index.
#[derive(Default)]
pub struct StoreCache(Arc<Mutex<BTreeMap<String, Slot>>>);

struct Slot {
    /// Concurrent requests share one download.
    store: Shared<BoxFuture<'static, Result<Arc<Store>, ControlError>>>,
    /// The task that removes the slot. It is cancelled when the slot is replaced.
    _expiry: bramble_threads::JoinSet<()>,
}

impl StoreCache {
    /// The store at a URL, with the same files at `fallback`. `refreshes` reads it again, unless
    /// that is already in progress.
    pub(crate) async fn get(
        &self,
        connector: &Connector,
        url: &str,
        fallback: Option<String>,
        refreshes: bool,
    ) -> Result<Arc<Store>, ControlError> {
        let mut slots = self.0.lock().await;
        if slots.get(url).is_none_or(|slot| refreshes && slot.store.peek().is_some()) {
            slots.insert(url.to_owned(), self.load(connector.clone(), url.to_owned(), fallback));
        }
        let store = slots[url].store.clone();
        drop(slots);
        store.await
    }

    fn load(&self, connector: Connector, url: String, fallback: Option<String>) -> Slot {
        let (slots, key) = (Arc::clone(&self.0), url.clone());
        let store = async move { Store::load(connector, &url, fallback).await.map(Arc::new) };
        let (store, mut expiry) = (store.boxed().shared(), bramble_threads::JoinSet::new());
        let loading = store.clone();
        expiry.spawn(async move {
            let lifetime = loading.await.map_or(FAILURE_LIFETIME, |_| LIFETIME);
            sleep(lifetime).await;
            slots.lock().await.remove(&key);
        });
        Slot { store, _expiry: expiry }
    }
}

impl fmt::Debug for StoreCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("StoreCache").finish_non_exhaustive()
    }
}
