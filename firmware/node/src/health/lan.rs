//! Follows changes of the LAN: publishes the former ones, and passes new name servers on.

use std::{fs, path::Path, time::Duration};

use bramble_containers::{Layout, follow_resolvers, now};
use bramble_peering::Peering;
use bramble_planner::renumbering::{LAN_LABEL, LanHistory};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The file in the data directory with the history. A router is often replaced with the power off.
const FILE: &str = "lan.json";

/// Keeps [`LAN_LABEL`] and the containers' name servers current. It writes only after a change.
pub async fn watch(peering: Peering, layout: Layout) -> ! {
    let path = layout.data_dir().join(FILE);
    let stored = path.clone();
    let mut history = bramble_threads::blocking(move || load(&stored)).await;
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

/// A corrupt or unreadable file is reported, and replaced when the node next observes its LAN.
fn load(path: &Path) -> LanHistory {
    let Some(read) = bramble_durable::if_exists(fs::read(path)).transpose() else {
        return LanHistory::default();
    };
    read.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_else(|| {
        let effect = "former subnets were forgotten; `bramble network renumber --map` still works";
        bramble_durable::corruption::report(path, effect);
        LanHistory::default()
    })
}
