//! Fetches images in advance, for updates and as spare copies, and reports the results.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bramble_cluster::{
    ImageName, PrefetchOrder, PrefetchPurpose, PrefetchReport, PrefetchState, ServiceId, Version,
    chain,
};
use bramble_images::{FetchError, PullError};
use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    error::AgentError,
    images::{ImageRequest, Images, retry_delay},
};

/// The failed attempts after which an update's pull is reported as failed.
const UPDATE_ATTEMPTS: u32 = 3;
/// The delay between those attempts.
const UPDATE_RETRY: Duration = Duration::from_secs(3);
/// The retry delay for failures where an early retry would only wear the disk.
const SLOW_RETRY: Duration = Duration::from_secs(6 * 3_600);
/// A spare copy waits this long, so that it does not compete with the failover that called for it.
const SPARE_DELAY: Duration = Duration::from_secs(2);
/// The delay before a report is repeated.
const REPORT_RETRY: Duration = Duration::from_secs(2);
const MIB: u64 = 1 << 20;

/// Identifies a request.
type Key = (ServiceId, Version);

/// Connects the session with the prefetcher. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Prefetches {
    orders: watch::Sender<Vec<PrefetchOrder>>,
    reports: Arc<Mutex<BTreeMap<ServiceId, PrefetchReport>>>,
}

struct Prefetcher {
    shared: Prefetches,
    images: Images,
    /// Spare copies are fetched one at a time, so that each sees the space that the last one left.
    spare_turn: Semaphore,
}

struct Failure {
    reason: String,
    is_transient: bool,
}

impl Prefetches {
    /// Replaces the orders. Downloads that are no longer ordered are cancelled.
    pub(crate) fn set_orders(&self, orders: Vec<PrefetchOrder>) {
        self.orders.send_replace(orders);
    }

    /// Takes the reports that wait to be sent.
    pub(crate) fn take_reports(&self) -> Vec<PrefetchReport> {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *reports).into_values().collect()
    }

    /// Carries out the orders.
    pub(crate) async fn run(self, images: Images) -> Result<!, AgentError> {
        let mut orders = self.orders.subscribe();
        let prefetcher = Prefetcher { shared: self, images, spare_turn: Semaphore::new(1) };
        let (mut jobs, mut guards) = (FuturesUnordered::new(), BTreeMap::new());
        loop {
            let keys: Vec<Key> = orders.borrow_and_update().iter().map(key_of).collect();
            guards.retain(|key, _| keys.contains(key));
            for key in keys {
                guards.entry(key).or_insert_with(|| {
                    let cancel = CancellationToken::new();
                    jobs.push(prefetcher.job(key, cancel.clone()));
                    cancel.drop_guard()
                });
            }
            tokio::select! {
                changed = orders.changed() => changed.map_err(|_| AgentError::ComponentExited)?,
                Some(()) = jobs.next() => {}
            }
        }
    }

    fn report(&self, (service, planned_at): Key, error: Option<String>) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.insert(service, PrefetchReport { service, planned_at, error });
    }

    /// The current version of an order. Waits while there is none, as between two sessions.
    async fn order(&self, key: Key) -> PrefetchOrder {
        let mut orders = self.orders.subscribe();
        loop {
            if let Some(order) = orders.borrow_and_update().iter().find(|it| key_of(it) == key) {
                return order.clone();
            }
            // `self` holds the sender.
            let _ = orders.changed().await;
        }
    }

    async fn wait_until(&self, predicate: impl Fn(&[PrefetchOrder]) -> bool) {
        let mut orders = self.orders.subscribe();
        let _ = orders.wait_for(|orders| predicate(orders)).await;
    }
}

impl Prefetcher {
    async fn job(&self, key: Key, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.fulfil(key)).await;
    }

    async fn fulfil(&self, key: Key) {
        let purpose = self.shared.order(key).await.prefetch.purpose;
        let mut failures = 0_u32;
        while let Err(Failure { reason, is_transient }) = self.attempt(key, purpose).await {
            failures = failures.saturating_add(1);
            if purpose == PrefetchPurpose::Update && is_transient && failures < UPDATE_ATTEMPTS {
                sleep(UPDATE_RETRY).await;
                continue;
            }
            while self.shared.order(key).await.prefetch.state == PrefetchState::Pending {
                tracing::warn!(service = %key.0, ?purpose, reason, "failed to prefetch an image");
                self.shared.report(key, Some(reason.clone()));
                sleep(REPORT_RETRY).await;
            }
            let pause = if is_transient { retry_delay(failures) } else { SLOW_RETRY };
            // New holders or credentials end the pause.
            let order = self.shared.order(key).await;
            let _ = timeout(pause, self.shared.wait_until(|orders| !orders.contains(&order))).await;
        }
        loop {
            self.shared.report(key, None);
            sleep(REPORT_RETRY).await;
        }
    }

    async fn attempt(&self, key: Key, purpose: PrefetchPurpose) -> Result<(), Failure> {
        if purpose == PrefetchPurpose::Update {
            return self.fetch(&self.shared.order(key).await).await;
        }
        sleep(SPARE_DELAY).await;
        let is_ahead = |it: &PrefetchOrder| {
            it.prefetch.purpose == PrefetchPurpose::UserSpare
                && it.prefetch.state == PrefetchState::Pending
        };
        if purpose == PrefetchPurpose::PulledSpare {
            self.shared.wait_until(|orders| !orders.iter().any(is_ahead)).await;
        }
        let _guard = self.spare_turn.acquire().await;
        let order = self.shared.order(key).await;
        let size = self.images.store.spare_bytes(order.image, order.size);
        let free = self.images.store.free_bytes().map_err(|error| chain(&error));
        free.and_then(|free| check_space(purpose, size, free))
            .map_err(|reason| Failure { reason, is_transient: true })?;
        self.fetch(&order).await
    }

    async fn fetch(&self, order: &PrefetchOrder) -> Result<(), Failure> {
        let permanent = |reason| Failure { reason, is_transient: false };
        let name = order.name.parse::<ImageName>().map_err(|error| permanent(chain(&error)))?;
        let request = ImageRequest {
            name: &name,
            is_named: order.is_named,
            is_spare: order.prefetch.purpose != PrefetchPurpose::Update,
            image: order.image,
            holders: &order.holders,
            login: order.registry_login.as_ref(),
        };
        let fetching = async {
            for (image, holders) in &order.contents {
                let sources = holders.iter().map(|it| self.images.source(it)).collect();
                self.images.store.fetch(*image, BTreeSet::new(), sources, |_| {}).await?;
            }
            match order.image.and_then(|image| self.images.store.find(image)) {
                Some(image) => Ok(image),
                None => self.images.download(request, || |_| {}).await,
            }
        };
        let error = match fetching.await {
            Ok(image) => {
                return self.images.check(&order.name, &image).map(drop).map_err(permanent);
            }
            Err(error) => error,
        };
        let is_transient = match &error {
            PullError::Fetch(full) if full.is_disk_full() => {
                self.images.store.evict_unused(true).await > 0
            }
            PullError::Refused(_)
            | PullError::Fetch(FetchError::Refused { .. } | FetchError::NoSource { .. }) => true,
            _ => false,
        };
        Err(Failure { reason: chain(&error), is_transient })
    }
}

fn key_of(order: &PrefetchOrder) -> Key {
    (order.service, order.prefetch.planned_at)
}

/// Checks that a spare copy leaves room for volumes. Images that can be pulled again leave more.
fn check_space(purpose: PrefetchPurpose, size: u64, free: u64) -> Result<(), String> {
    let reserve = if purpose == PrefetchPurpose::UserSpare { 256 * MIB } else { 1_024 * MIB };
    let needed = size.saturating_add(reserve);
    if free >= needed {
        return Ok(());
    }
    Err(format!("a spare copy needs {} MiB of disk space, {} are free", needed / MIB, free / MIB))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scarce_space_goes_to_images_that_cannot_be_pulled_again() {
        assert_eq!(check_space(PrefetchPurpose::UserSpare, 400 * MIB, 700 * MIB), Ok(()));
        assert!(check_space(PrefetchPurpose::PulledSpare, 400 * MIB, 700 * MIB).is_err());
        assert!(check_space(PrefetchPurpose::UserSpare, u64::MAX, 700 * MIB).is_err());
    }
}
