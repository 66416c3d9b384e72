//! Suspends the ingress proxy's reuse of connections while a service's backends change.
//!
//! The proxy looks for a marker file with each request. Reloading it instead would close the client
//! connections of all routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    future::pending,
    path::PathBuf,
    time::Duration,
};

use bramble_cluster::{MappedIngress, NodeId};
use tokio::time::{Instant, sleep_until};

use super::plan::Plan;

/// Long enough for the proxy to close its connections to the former backends.
const SUSPENSION: Duration = MappedIngress::IDLE_TIMEOUT.saturating_add(Duration::from_secs(2));

/// The marker files.
pub(super) struct Pools {
    directory: Option<PathBuf>,
    deadlines: BTreeMap<PathBuf, Instant>,
    unreachable: BTreeSet<NodeId>,
}

impl Pools {
    /// Adopts the markers of a previous daemon.
    pub(super) fn new(directory: Option<PathBuf>) -> Self {
        let files = directory.iter().flat_map(fs::read_dir).flatten().flatten();
        let deadlines = files
            .filter(|it| {
                it.file_name().to_string_lossy().starts_with(MappedIngress::UNPOOLED_PREFIX)
            })
            .map(|marker| (marker.path(), Instant::now() + SUSPENSION))
            .collect();
        Self { directory, deadlines, unreachable: BTreeSet::new() }
    }

    /// Marks the upstreams whose open connections may not match `plan`.
    pub(super) fn suspend(&mut self, plan: &Plan, before: &Plan, unreachable: BTreeSet<NodeId>) {
        let Some(directory) = &self.directory else { return };
        // A new daemon does not know the former backends, and a service's only backend stays in the
        // plan while it is unreachable.
        let affects_all = before.own != plan.own || !unreachable.is_subset(&self.unreachable);
        self.unreachable = unreachable;
        let former = before.upstreams();
        for (ip, (_, backends)) in plan.upstreams() {
            if affects_all
                || former.get(&ip).is_some_and(|(_, it)| !it.is_empty() && *it != backends)
            {
                let marker = directory.join(format!("{}{ip}", MappedIngress::UNPOOLED_PREFIX));
                if let Err(error) = fs::File::create(&marker) {
                    tracing::warn!(%error, "failed to suspend the proxy's connection reuse");
                }
                self.deadlines.insert(marker, Instant::now() + SUSPENSION);
            }
        }
    }

    /// Removes each marker when it is due. Cancel-safe.
    pub(super) async fn resume(&mut self) -> ! {
        while let Some(due) = self.deadlines.values().min().copied() {
            sleep_until(due).await;
            for (marker, _) in self.deadlines.iter().filter(|(_, deadline)| **deadline == due) {
                if let Err(error) = fs::remove_file(marker) {
                    tracing::warn!(%error, "failed to resume the proxy's connection reuse");
                }
            }
            self.deadlines.retain(|_, deadline| *deadline > due);
        }
        pending().await
    }
}
