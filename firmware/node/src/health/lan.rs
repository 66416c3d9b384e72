//! Follows changes of the LAN: publishes the former ones, and passes new name servers on.

use std::{convert::Infallible, fs, time::Duration};

use bramble_containers::{Layout, follow_resolvers, now};
use bramble_peering::Peering;
use bramble_planner::renumbering::{LAN_LABEL, LanHistory};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The file in the data directory with the history. A router is often replaced with the power off.
const FILE: &str = "lan.json";

/// Keeps [`LAN_LABEL`] and the containers' name servers current. It writes only after a change.
pub async fn watch(peering: Peering, layout: Layout) -> Infallible {
    let path = layout.data_dir().join(FILE);
    let stored = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut history: LanHistory = stored.unwrap_or_default();
    let mut published = None;
    let mut resolvers = String::new();
    loop {
        let before = history.clone();
        history.observe(&peering.description(), now());
        if history.label() != published {
            published = history.label();
            peering.set_label(LAN_LABEL, published.clone());
        }
        let changed = serde_json::to_vec(&history).ok().filter(|_| history != before);
        let layout = layout.clone();
        let path = path.clone();
        let store = move || {
            if let Some(Err(error)) = changed.map(|bytes| bramble_durable::write(&path, &bytes)) {
                tracing::warn!(%error, "failed to record this node's LAN");
            }
            follow_resolvers(&layout, &mut resolvers);
            resolvers
        };
        resolvers = bramble_threads::blocking(store).await;
        sleep(POLL_INTERVAL).await;
    }
}
