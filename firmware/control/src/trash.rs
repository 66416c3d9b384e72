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

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_api_types::trash::{TrashCause, TrashDeleted};
use bramble_cluster::Timestamp;

pub use self::{
    images::entry_needing,
    listing::{ENTRIES_ROUTE, list, list_here},
    reclaim::reclaim,
    restore::restore,
};
use self::{jobs::Job, survey::Survey};
use crate::{Control, ControlError, peer::NodeRequest};

/// The entry that has the data of an uninstalled volume.
pub(crate) struct Uninstalled {
    pub(crate) entry: String,
    pub(crate) created_at: Timestamp,
}

/// The newest entry of each volume that was uninstalled, by the volume's name. A node that does not
/// answer within `limit` is skipped.
pub(crate) async fn uninstalled_volumes(
    control: &Arc<Control>,
    limit: Duration,
) -> BTreeMap<String, Uninstalled> {
    let mut newest = BTreeMap::new();
    for entry in Survey::ask(control, false, limit).await.entries {
        for record in entry.items.into_iter().map(|item| item.record) {
            if record.cause == TrashCause::Deletion && record.path.is_none() {
                let found = Uninstalled { entry: entry.id.clone(), created_at: record.created_at };
                newest.entry(record.volume).or_insert(found);
            }
        }
    }
    newest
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
