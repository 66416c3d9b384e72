//! Caches the JSON of services: lists are polled often, and few services change in between.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use bramble_cluster::{ClusterState, Service, ServiceId};
use bytes::Bytes;

use crate::confidential;

/// The cached parts of responses about services.
#[derive(Debug, Default)]
pub struct ServiceCache {
    /// The JSON of each service as of the last list.
    json: Mutex<BTreeMap<ServiceId, (Arc<Service>, Bytes)>>,
    /// The values to remove from it for read-only credentials.
    pub(crate) confidential: confidential::Cache,
}

impl ServiceCache {
    /// The cached JSON, or the result of `write` if the service has changed.
    pub fn of<E>(
        &self,
        service: &Arc<Service>,
        write: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Bytes, E> {
        let mut cache = self.json.lock().unwrap_or_else(PoisonError::into_inner);
        // Every change replaces the `Arc`, and the networks of a service outlive it.
        if let Some((known, bytes)) = cache.get(&service.id)
            && Arc::ptr_eq(known, service)
        {
            return Ok(bytes.clone());
        }
        let bytes = Bytes::from(write()?);
        cache.insert(service.id, (Arc::clone(service), bytes.clone()));
        Ok(bytes)
    }

    /// Evicts removed services.
    pub fn evict_removed(&self, state: &ClusterState) {
        let mut cache = self.json.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() > state.services().len() {
            cache.retain(|id, _| state.services().contains_key(id));
        }
    }
}
