//! Finds the entry whose restore needs an image.

use std::sync::Arc;

use bramble_cluster::Digest;
use bramble_planner::trash::entries_needing;

use super::survey::Survey;
use crate::Control;

/// The ID of an entry whose definition needs an image. An entry counts as deleted only if every
/// node has answered. Runs on a manager.
pub async fn entry_needing(control: &Arc<Control>, image: Digest) -> Option<String> {
    let candidates = entries_needing(&control.cluster.state(), image);
    let newest = candidates.last()?;
    let survey = Survey::take(control).await;
    match survey.entries.iter().find(|entry| candidates.contains(&entry.id)) {
        Some(entry) => Some(entry.id.clone()),
        None if survey.warnings.is_empty() => None,
        None => Some(newest.clone()),
    }
}
