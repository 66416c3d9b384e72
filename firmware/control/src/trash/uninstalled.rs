//! Finds the data of uninstalled applications, for the plan of a new installation.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_api_types::trash::TrashCause;
use bramble_cluster::Timestamp;

use super::survey::Survey;
use crate::Control;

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
