//! The list of entries that users see.

use std::sync::Arc;

use bramble_api_types::trash::TrashListing;

use super::survey::Survey;
use crate::{Control, leader, peer::Call};

/// The route of [`list_here`] on the leader.
pub const ENTRIES_ROUTE: &str = "/bramble/trash-entries";

/// Lists the entries, from any node. A worker needs the leader to name their applications.
pub async fn list(control: &Arc<Control>) -> TrashListing {
    let here = async { Ok(list_here(control).await) };
    match leader::run(control, Call::get(ENTRIES_ROUTE), here).await {
        Ok(listing) => listing,
        Err(_) => list_here(control).await,
    }
}

/// [`list`] with this node's cluster state.
pub async fn list_here(control: &Arc<Control>) -> TrashListing {
    let Survey { entries, warnings } = Survey::with_sizes(control).await;
    let state = control.cluster.state();
    TrashListing { entries: entries.iter().map(|entry| entry.describe(&state)).collect(), warnings }
}
