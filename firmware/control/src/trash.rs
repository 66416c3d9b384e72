//! The trash of all nodes: the data that restores, rollbacks and changes to files have displaced.
//!
//! The nodes' disks are authoritative. Listing and deleting need no quorum, because a full disk may
//! be the reason why there is none.

mod images;
pub mod jobs;
mod listing;
mod reclaim;
mod restore;
mod survey;
pub(crate) mod uninstalled;

use std::sync::Arc;

use bramble_api_types::trash::TrashDeleted;

pub use self::{
    images::entry_needing,
    listing::{ENTRIES_ROUTE, list, list_here},
    reclaim::reclaim,
    restore::restore,
};
use self::{jobs::Job, survey::Survey};
use crate::{Control, ControlError, peer::NodeRequest};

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
