//! The trash of all nodes: the data that restores, rollbacks and changes to files have displaced.
//!
//! The nodes' disks are authoritative. Listing and deleting need no quorum, because a full disk may
//! be the reason why there is none.

pub mod jobs;
mod restore;
mod survey;

use std::sync::Arc;

use bramble_api_types::trash::{TrashDeleted, TrashListing};

pub use self::restore::restore;
use self::{jobs::Job, survey::Survey};
use crate::{
    Control, ControlError, leader,
    peer::{Call, NodeRequest},
};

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

/// Deletes an entry by its ID or ID prefix, from any node.
pub async fn delete(control: &Arc<Control>, id: &str) -> Result<TrashDeleted, ControlError> {
    let survey = Survey::take(control).await;
    let entry = survey.find(id)?;
    let mut warnings = Vec::new();
    for item in &entry.items {
        let job = Job::Delete(item.record.key.clone());
        warnings.extend(job.run_on(control, item.node).await?.warnings);
    }
    if entry.record().has_operation {
        warnings.extend_from_slice(&survey.warnings);
    }
    Ok(TrashDeleted { warnings })
}
