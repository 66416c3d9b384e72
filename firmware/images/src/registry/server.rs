//! What the sessions with one registry share: the limit on lookups, and the retry policy.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::Semaphore;

use super::{Backoff, RegistryError};

/// Maximum concurrent lookups in one registry.
const LOOKUPS: usize = 8;
/// The total delay of the retries of one request.
const RETRY_TIME: Duration = Duration::from_secs(8);
/// The same if another source follows, or retries have just been in vain. A deployment makes
/// several requests for each service, and each would otherwise wait through the same outage.
const SHORT_RETRY_TIME: Duration = Duration::from_secs(1);
/// How long a registry counts as failing after retries were in vain.
const FAILURE_LIFETIME: Duration = Duration::from_secs(20);

/// The registries that are in use or failing, by name.
#[derive(Default)]
pub(super) struct Servers(Mutex<BTreeMap<String, Arc<Server>>>);

#[derive(Debug)]
pub(super) struct Server {
    pub(super) lookups: Semaphore,
    failed_at: Mutex<Option<Instant>>,
}

/// The retries of one request.
pub(super) struct Retries {
    server: Arc<Server>,
    backoff: Backoff,
}

impl Servers {
    pub(super) fn get(&self, registry: &str) -> Arc<Server> {
        let mut servers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        servers.retain(|_, server| Arc::strong_count(server) > 1 || server.is_failing());
        let new =
            || Arc::new(Server { lookups: Semaphore::new(LOOKUPS), failed_at: Mutex::default() });
        Arc::clone(servers.entry(registry.to_owned()).or_insert_with(new))
    }
}

impl Server {
    pub(super) fn retries(self: &Arc<Self>, is_mirror: bool) -> Retries {
        let total = if is_mirror || self.is_failing() { SHORT_RETRY_TIME } else { RETRY_TIME };
        Retries { server: Arc::clone(self), backoff: Backoff::new(total) }
    }

    fn is_failing(&self) -> bool {
        let failed_at = self.failed_at.lock().unwrap_or_else(PoisonError::into_inner);
        failed_at.is_some_and(|time| time.elapsed() < FAILURE_LIFETIME)
    }
}

impl Retries {
    /// Waits before the next attempt. Returns `false` if there is none.
    pub(super) async fn wait(&mut self, error: &RegistryError) -> bool {
        let Some(minimum) = error.repeat_after() else { return false };
        if self.backoff.wait(minimum).await {
            return true;
        }
        if !self.server.is_failing() {
            *self.server.failed_at.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(Instant::now());
        }
        false
    }
}
