//! Verifies a backup, or starts its restore: all of it in a blank cluster, and otherwise the lost or
//! the named volumes. Each application is an operation of its own, so one failure stops no other.

use std::{collections::BTreeSet, sync::Arc};

use bramble_api_types::{json::rfc3339, offsite::OffsiteRequest};
use bramble_cluster::{
    ClusterState, Feature, OperationId,
    operation::{Import, Operation, Phase, Restore, RestoreSource, Work},
};
use bramble_planner::{
    backup::offsite::{Backup, Need, backups, is_imported, need, select},
    operation::{RestorePlanner, VolumeToRestore, applications},
    volumes::with_tracking,
};
use bramble_recovery::decode_state;
use bramble_storage::backup::{
    BackupError,
    offsite::{Restic, SavedVolume},
};

use super::{
    Events,
    history::DefaultBackup,
    jobs::Remote,
    manifest::{IMAGE_FILE, Manifest, STATE_FILE},
};
use crate::{Control, ControlError, cluster_backup, operations, peer};

/// An open backup.
struct Reader<'a> {
    control: &'a Control,
    events: &'a Events,
    request: &'a OffsiteRequest,
    remote: Remote,
    restic: Restic,
    /// The repository's backups, newest first.
    all: Vec<Backup>,
    backup: Backup,
    manifest: Manifest,
    /// Whether this cluster made the backup.
    is_own: bool,
}

/// Downloads and authenticates all data of a backup.
pub async fn verify(
    control: Arc<Control>,
    request: OffsiteRequest,
    events: Events,
) -> Result<(), ControlError> {
    let reader = Reader::open(&control, &request, &events).await?;
    events.progress("reading all data of the repository").await;
    reader.restic.verify_all(&reader.manifest.snapshots()).await.map_err(damaged)
}

/// Restores a backup and waits for the result. Repeating it does only what is left.
pub async fn restore(
    control: Arc<Control>,
    request: OffsiteRequest,
    events: Events,
) -> Result<(), ControlError> {
    if request.overwrite && request.volumes.is_empty() {
        return Err(ControlError::BadRequest("name the volumes to overwrite".to_owned()));
    } else if request.new_name.is_some() && request.volumes.len() != 1 {
        return Err(ControlError::BadRequest("a new name needs exactly one volume".to_owned()));
    }
    let id = operations::id_or_new(request.operation.as_deref())?;
    control.cluster.state().require(Feature::Operations)?;
    for earlier in
        unfinished(&control.cluster.state()).iter().filter(|_| request.volumes.is_empty())
    {
        events.progress(format!("waiting for the running restore {earlier:.12}")).await;
        // Any work that it leaves unfinished is planned below.
        let _ =
            operations::wait(&control, &earlier.to_string(), |line| events.progress(line)).await;
    }
    let batch = Reader::open(&control, &request, &events).await?.plan().await?;
    if batch.is_empty() {
        let message = "none of this backup's volumes is lost; choose another backup with --backup, \
                       or roll a volume back with --volume NAME --overwrite";
        events.progress(message).await;
    } else {
        let status = operations::start(&control, id, batch).await?;
        // A client that chose the ID follows the operation itself.
        let listener = request.operation.is_none().then_some(&events);
        let report = |line| async move {
            if let Some(events) = listener {
                events.progress(line).await;
            }
        };
        operations::wait(&control, &status.id, report).await?;
    }
    for warning in remaining(&control.cluster.state(), id) {
        events.progress(format!("warning: {warning}")).await;
    }
    Ok(())
}

/// Carries out an [`Import`], unless an earlier leader has. Returns messages for the user.
pub(crate) async fn import(
    control: &Arc<Control>,
    operation: &Operation,
) -> Result<Vec<String>, ControlError> {
    let Work::Import(Import { repository, backup, .. }) = &operation.work else {
        return Err(ControlError::Internal("the operation is not an import".to_owned()));
    };
    let restic = Remote::new(control, repository.as_deref().cloned())?.open(control).await?;
    let manifest = Manifest::read(&restic, backup).await?;
    let state = restic.read(&manifest.state, STATE_FILE).await?;
    let mut notes = vec!["restored the cluster state and images".to_owned()];
    // The previous leader may have been the only node with the images.
    for saved in &manifest.images {
        let archive = restic.download(&saved.snapshot, IMAGE_FILE).await?;
        cluster_backup::import_image(control, &saved.image, archive).await?;
    }
    if !is_imported(&control.cluster.state(), &decode_state(&state)?.content) {
        let warnings = cluster_backup::import_state(control, state).await?.warnings;
        notes.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    }
    Ok(notes)
}

impl<'a> Reader<'a> {
    async fn open(
        control: &'a Control,
        request: &'a OffsiteRequest,
        events: &'a Events,
    ) -> Result<Self, ControlError> {
        let remote = Remote::new(control, request.repository.clone())?;
        let restic = remote.open(control).await?;
        let all = backups(&restic.snapshots().await?);
        let backup =
            select(&all, &request.backup, &remote.cluster).map_err(ControlError::Missing)?;
        events
            .progress(format!("reading backup {:.8} of {}", backup.id, rfc3339(backup.created_at)))
            .await;
        let manifest = Manifest::read(&restic, &backup.id).await?;
        let ages = manifest
            .volumes
            .iter()
            .filter_map(|saved| manifest.age_notice(saved, backup.created_at));
        for warning in [manifest.warnings.clone(), ages.collect()].concat() {
            events.progress(format!("warning: {warning}")).await;
        }
        let is_own = backup.cluster == remote.cluster;
        let backup = backup.clone();
        Ok(Self { control, events, request, remote, restic, all, backup, manifest, is_own })
    }

    async fn plan(self) -> Result<Vec<Operation>, ControlError> {
        let (request, mut batch) = (self.request, Vec::new());
        let node =
            request.node.as_ref().map(|name| peer::find_node(self.control, name)).transpose()?;
        let imported = self.state_after_import().await?.map(with_tracking);
        let work = Restore {
            repository: Some(Box::new(self.remote.repository.clone())),
            needs_import: imported.is_some(),
            may_stop: request.overwrite,
            starts_empty: request.empty,
            ..Restore::default()
        };
        let state = imported.map_or_else(|| self.control.cluster.state(), Arc::new);
        let (mut planner, mut refusals) = (RestorePlanner::new(&state, node), Vec::new());
        let mut requested = self.wanted(&state).await?;
        if request.backup.is_empty() {
            let mut names = request.volumes.clone();
            names.extend(requested.iter().map(|volume| volume.name.clone()));
            let Self { restic, all, backup, manifest, .. } = &self;
            let default = DefaultBackup { restic, all, backup, manifest };
            let warnings = Box::pin(default.require_suitable(&state, &names)).await?;
            for warning in warnings {
                self.events.progress(format!("warning: {warning}")).await;
            }
        }
        // Earlier releases saved a dump in place of volumes that its service only read.
        requested.retain(|volume| {
            planner.check(volume, work.may_stop).map_err(|error| refusals.push(error)).is_ok()
        });
        for group in applications(&state, requested) {
            match planner.plan(&group, work.clone()) {
                Ok(operation) => batch.push(operation),
                Err(error) => refusals.push(error),
            }
        }
        if !refusals.is_empty() && !request.volumes.is_empty() {
            return Err(ControlError::Conflict(refusals.join("; ")));
        }
        if work.needs_import {
            let requires_all = !request.skip_verification;
            for saved in self.manifest.images.iter().filter(|_| requires_all) {
                self.restic.verify(&saved.snapshot).await.map_err(damaged)?;
            }
            let import =
                Import { repository: work.repository, backup: self.backup.id, requires_all };
            batch.insert(0, Operation { work: Work::Import(import), ..Operation::default() });
        }
        let failed = |error| Operation {
            error: Some(error),
            phase: Phase::Finished,
            ..Operation::default()
        };
        Ok(batch.into_iter().chain(refusals.into_iter().map(failed)).collect())
    }

    /// The cluster state after importing the backup's state; `None` if no import is needed.
    async fn state_after_import(&self) -> Result<Option<ClusterState>, ControlError> {
        if self.is_own || self.request.new_name.is_some() {
            return Ok(None);
        }
        let bytes = self.restic.read(&self.manifest.state, STATE_FILE).await?;
        let state = self.control.cluster.state();
        if is_imported(&state, &decode_state(&bytes)?.content) {
            self.events
                .progress("the cluster state was restored earlier and is left as it is")
                .await;
            return Ok(None);
        }
        if !self.request.volumes.is_empty() && state.check_blank().is_err() {
            return Ok(None);
        }
        cluster_backup::state_after_import(self.control, &bytes).map(Some)
    }

    /// The named volumes, or else the lost ones.
    async fn wanted(&self, state: &ClusterState) -> Result<Vec<VolumeToRestore>, ControlError> {
        let (OffsiteRequest { volumes: names, new_name, overwrite, .. }, all) =
            (self.request, &self.manifest.volumes);
        if let Some(name) = names.iter().find(|name| !all.iter().any(|saved| saved.name == **name))
        {
            return Err(ControlError::Missing(format!(
                "the backup has no volume {name}: choose another from `bramble offsite ls` with --backup"
            )));
        }
        let mut requested = Vec::new();
        for SavedVolume { id, name, snapshot, form, .. } in all {
            let is_lost =
                |other: &SavedVolume| other.name == *name && need(state, other.id) == Need::Restore;
            let skipped = match need(state, *id) {
                _ if !names.is_empty() && !names.contains(name) => continue,
                // If a service has copies on several nodes, the name selects the lost ones.
                Need::Nothing if names.is_empty() || (!overwrite && all.iter().any(is_lost)) => {
                    continue;
                }
                Need::Consent if names.is_empty() => "still has a copy on a node",
                Need::Request if names.is_empty() => "was removed or discarded",
                _ => {
                    requested.push(VolumeToRestore {
                        name: new_name.as_ref().unwrap_or(name).clone(),
                        saved: new_name.is_none().then_some(*id),
                        source: RestoreSource::Offsite {
                            snapshot: snapshot.clone(),
                            volume: *id,
                            form: *form,
                        },
                        ..VolumeToRestore::default()
                    });
                    continue;
                }
            };
            let advice = format!("to restore it, pass --volume {name} --overwrite");
            self.events
                .progress(format!("warning: skipped volume {name}, which {skipped}; {advice}"))
                .await;
        }
        Ok(requested)
    }
}

/// The off-site restores that are still running.
fn unfinished(state: &ClusterState) -> BTreeSet<OperationId> {
    let is_offsite = |operation: &&Operation| {
        matches!(
            operation.work,
            Work::Import(_) | Work::Restore(Restore { repository: Some(_), .. })
        )
    };
    state.locking_operations().filter(is_offsite).map(|operation| operation.batch).collect()
}

/// Warnings for the administrator that the batch has not already reported.
fn remaining(state: &ClusterState, batch: OperationId) -> Vec<String> {
    let mut warnings = Vec::new();
    for volume in state.volumes().all().values() {
        if let (Some(outage), [service, ..]) =
            (state.volume_outage(volume), &state.services_using(volume)[..])
            && !state.batch(batch).any(|operation| operation.covers(&service.spec))
        {
            warnings.push(format!("service {} {outage}", service.spec.name));
        }
    }
    warnings.extend(state.offsite().is_none().then(|| super::disabled().to_string()));
    warnings
}

fn damaged(error: BackupError) -> ControlError {
    ControlError::BadRequest(format!(
        "the backup is damaged or unreadable, and nothing was changed: {error}"
    ))
}
