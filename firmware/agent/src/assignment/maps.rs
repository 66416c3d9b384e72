//! The network map as routing and storage see it. A cold start makes both differ from the leader's.

use std::sync::{Arc, Mutex, PoisonError};

use bramble_cluster::{Generation, NetworkMap};
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Maps {
    sources: Mutex<Sources>,
    routing: watch::Sender<Arc<NetworkMap>>,
    storage: watch::Sender<Arc<NetworkMap>>,
}

#[derive(Debug)]
struct Sources {
    received: Arc<NetworkMap>,
    local: Option<Arc<NetworkMap>>,
}

impl Maps {
    pub(super) fn new(received: Arc<NetworkMap>) -> Self {
        let routing = watch::Sender::new(Arc::clone(&received));
        let sources = Mutex::new(Sources { received, local: None });
        Self { sources, routing, storage: watch::Sender::default() }
    }

    /// The leader's map, or the local one during a cold start.
    pub(crate) fn routing(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.routing.subscribe()
    }

    /// The latest of the leader's maps that the cold start record agrees with.
    pub(crate) fn storage(&self) -> watch::Receiver<Arc<NetworkMap>> {
        self.storage.subscribe()
    }

    pub(super) fn receive(&self, map: Arc<NetworkMap>) {
        self.update(|sources| sources.received = map);
    }

    /// Overrides the leader's map for routing; `None` ends that. Returns whether the override begins.
    pub(crate) fn route_locally(&self, map: Option<NetworkMap>) -> bool {
        let mut begins = false;
        self.update(|sources| {
            begins = sources.local.is_none() && map.is_some();
            if sources.local.as_deref() != map.as_ref() {
                sources.local = map.map(Arc::new);
            }
        });
        begins
    }

    pub(crate) fn release_to_storage(&self, map: Arc<NetworkMap>) {
        publish(&self.storage, map);
    }

    fn update(&self, change: impl FnOnce(&mut Sources)) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut sources);
        publish(&self.routing, Arc::clone(sources.local.as_ref().unwrap_or(&sources.received)));
    }
}

/// Skips the empty map, so that local routes stay until the leader's first map arrives.
fn publish(sender: &watch::Sender<Arc<NetworkMap>>, map: Arc<NetworkMap>) {
    if map.generation != Generation::default() && !Arc::ptr_eq(&sender.borrow(), &map) {
        sender.send_replace(map);
    }
}
