//! Opens one volume of an off-site backup, to read single files.

use bramble_cluster::{NodeId, OffsiteRepository};
use bramble_planner::backup::offsite::{backups, select};
use bramble_storage::{
    backup::offsite::Restic,
    files::{OffsiteFiles, SavedFiles},
};

use super::{disabled, jobs::reading_setup, manifest::Manifest};
use crate::{Control, ControlError};

/// The configured repository, which only managers know.
pub(in crate::backups) fn repository(control: &Control) -> Result<OffsiteRepository, ControlError> {
    Ok(control.cluster.state().offsite().ok_or_else(disabled)?.settings.repository.clone())
}

/// Finds a node's volume by its ID or, if it has been replaced since, by its name.
pub(in crate::backups) async fn open(
    control: &Control,
    repository: OffsiteRepository,
    backup: &str,
    (node, name): (NodeId, &str),
) -> Result<SavedFiles, ControlError> {
    let setup = reading_setup(control, repository).await?;
    let restic = Restic::start(&setup, Vec::new()).await?;
    let all = backups(&restic.snapshots().await?);
    let cluster = control.cluster.state().cluster().map(|it| it.id.to_string()).unwrap_or_default();
    let backup = select(&all, backup, &cluster)
        .map_err(|reason| ControlError::Missing(reason.replace("--backup", "--offsite=ID")))?;
    let mut volumes = Manifest::read(&restic, &backup.id).await?.volumes;
    volumes.retain(|volume| volume.name == name);
    let (count, map) = (volumes.len(), control.node.network_map());
    volumes
        .retain(|saved| count == 1 || map.volumes.get(&saved.id).is_some_and(|it| it.node == node));
    let volume = volumes.pop().ok_or_else(|| {
        let whose = if count == 0 { "" } else { " of this node" };
        ControlError::Missing(format!("backup {:.8} has no volume {name}{whose}", backup.id))
    })?;
    OffsiteFiles::open(setup, restic, volume).map_err(|error| ControlError::invalid(&error))
}
