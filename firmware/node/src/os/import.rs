//! Commits a trial boot early when the previous OS could not read this node's data afterwards.
//!
//! The release that wrote storage format 1 takes an imported Raft log for a corrupt one, and
//! discards it together with the node's identity. A power cut during the trial would boot it.

use std::path::Path;

use bramble_cluster::{NodeId, chain};
use bramble_control::NodeError;
use bramble_host::{boot::Report, update::Card};
use bramble_manager::consensus::needs_import;

use super::Appliance;
use crate::failed;

/// Makes the running slot the default if starting the manager will import its directory. The
/// update ledger catches up later in the start, as it does after a power cut.
///
/// # Errors
/// If the data cannot be converted or the slot cannot be committed. The trial then fails, and the
/// previous OS finds its data unchanged.
pub async fn commit_before_import(
    report: Option<&Report>,
    directory: &Path,
    node: NodeId,
) -> Result<(), NodeError> {
    let on_trial = report.filter(|report| report.is_trial).and_then(Appliance::of);
    let Some(appliance) = on_trial else { return Ok(()) };
    let directory = directory.to_owned();
    bramble_threads::spawn_blocking(move || {
        // Flattened to text, so that corruption recovery does not quarantine the directory.
        let fail = |action, cause| NodeError::Failed(format!("failed to {action}: {cause}"));
        let is_needed = needs_import(&directory, node);
        if is_needed.map_err(|error| fail("read the cluster state", chain(&error)))? {
            let committed =
                Card::open(&appliance.disk).and_then(|mut it| it.commit(appliance.slot));
            let action = "commit the OS slot before importing storage format 1";
            committed.map_err(|error| fail(action, chain(&error)))?;
            tracing::info!(slot = %appliance.slot, "committed the OS slot for a one-way import");
        }
        Ok(())
    })
    .await
    .map_err(failed)?
}
