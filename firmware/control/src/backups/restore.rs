//! Restores one volume on this node: as an operation if services use it, and otherwise directly.

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bramble_api_types::{
    operation::{OperationStatus, VolumeRestore, VolumesRestore},
    trash::undo_advice,
};
use bramble_cluster::{
    Command, OperationId, Volume, VolumeCommand, VolumeId,
    operation::{RestorePart, RestoreSource},
};
use bramble_planner::{backup::Lineage, trash::entry_id};
use hyper::StatusCode;

use super::{local, stored};
use crate::{
    Control, ControlError, leader,
    operations::{
        self, jobs,
        restore::{ROUTE, start_volumes},
    },
    peer::Call,
    volumes::{self, listing::recorded},
};

/// A request to restore a volume.
#[derive(Debug)]
pub struct Restore {
    /// The volume's name.
    pub name: String,
    /// An upload or a stored backup.
    pub source: RestoreSource,
    /// Whether containers that use the volume may be stopped and restarted.
    pub may_stop: bool,
    /// Whether a dump is loaded into an empty volume.
    pub starts_empty: bool,
    /// The unavailable volume that the restored one replaces.
    pub replaces: Option<VolumeId>,
    /// Whether that volume's services switch to the restored one. For a dump they always do.
    pub switches: bool,
    /// The ID of the operation, if one is needed.
    pub operation: OperationId,
}

/// The result of [`restore`].
#[derive(Debug)]
pub struct Restored {
    /// The volume's ID, if it replaces another.
    pub id: Option<VolumeId>,
    /// The entry of the trash with its previous files.
    pub trash: Option<String>,
}

/// Restores a volume. It continues if the caller is dropped.
pub async fn restore(
    control: Arc<Control>,
    request: Restore,
    upload: Box<dyn Read + Send>,
) -> Result<Restored, ControlError> {
    let task = bramble_threads::spawn(async move {
        let trash = Box::pin(request.run(&control, upload)).await?;
        let id = match request.replaces {
            Some(_) => Some(local(&control).wait_until_recorded(&request.name).await?),
            None => None,
        };
        Ok(Restored { id, trash })
    });
    task.await.map_err(|error| ControlError::internal(&error))?
}

impl Restore {
    async fn run(
        &self,
        control: &Arc<Control>,
        upload: Box<dyn Read + Send>,
    ) -> Result<Option<String>, ControlError> {
        let mut part = RestorePart {
            name: self.name.clone(),
            source: self.source.clone(),
            replaces: self.replaces,
            ..RestorePart::default()
        };
        let Some(volume) = self.used_volume(control).await? else {
            return self.run_alone(control, part, upload).await;
        };
        if self.replaces.is_none() {
            part.existing = Some(volume.copy.id);
            if !self.may_stop && !self.source.is_dump() {
                local(control).staged_volume(part.clone(), None).await?.require_unused().await?;
            }
        }
        // Taken first, so that the leader's first job waits for the upload.
        let mut turn = control.backups.restores.take(self.operation, false).await;
        let status = match self.start(control, &volume).await {
            Err(error)
                if [StatusCode::NOT_FOUND, StatusCode::NOT_IMPLEMENTED]
                    .contains(&error.status()) =>
            {
                if self.source.is_dump() {
                    return Err(ControlError::Conflict(
                        "update or remove the nodes of earlier releases before loading a dump"
                            .to_owned(),
                    ));
                }
                return self.run_alone(control, part, upload).await;
            }
            status => status?,
        };
        let mut staged = Ok(());
        if matches!(self.source, RestoreSource::Uploaded { .. }) {
            part.labels.clone_from(&volume.copy.labels);
            Lineage::extend(&mut part.labels, self.replaces, None);
            let index =
                status.volumes.iter().position(|name| *name == self.name).unwrap_or_default();
            staged = turn
                .run_long(jobs::stage_upload(control, (self.operation, index), &part, upload))
                .await;
        }
        drop(turn);
        let entry = entry_id(&status.id);
        let advice = undo_advice(entry);
        let has_entry = AtomicBool::new(false);
        let ended = operations::wait(control, &status.id, |line| {
            has_entry.fetch_or(line.ends_with(&advice), Ordering::Relaxed);
            async {}
        });
        staged.and(ended.await)?;
        Ok(has_entry.into_inner().then(|| entry.to_owned()))
    }

    /// The volume to overwrite or replace, if that can affect a service.
    async fn used_volume(
        &self,
        control: &Arc<Control>,
    ) -> Result<Option<Arc<Volume>>, ControlError> {
        let volume = match self.replaces {
            Some(_) if !self.switches && !self.source.is_dump() => None,
            Some(id) => Some(unavailable(control, id, &self.name)?),
            None => {
                let found = local(control).probe(&self.name).await?;
                found.and_then(|copy| control.node.network_map().volumes.get(&copy.id).cloned())
            }
        };
        Ok(volume.filter(|volume| !volume.users.is_empty()))
    }

    async fn start(
        &self,
        control: &Control,
        volume: &Volume,
    ) -> Result<OperationStatus, ControlError> {
        let mut requested = VolumeRestore {
            id: volume.copy.id.to_string(),
            overwrite: self.replaces.is_none(),
            dump: self.source.is_dump(),
            ..VolumeRestore::default()
        };
        if let RestoreSource::Stored { file, location, holder } = self.source.clone() {
            (requested.backup, requested.location, requested.holder) =
                (file, location, holder.to_string());
        }
        let request = VolumesRestore {
            volumes: vec![requested],
            node: Some(control.cluster.node.to_string()),
            stop: self.may_stop,
            empty: self.starts_empty,
            operation: Some(self.operation.to_string()),
        };
        leader::run_unlocked(control, Call::post(ROUTE, &request), start_volumes(control, request))
            .await
    }

    async fn run_alone(
        &self,
        control: &Arc<Control>,
        part: RestorePart,
        upload: Box<dyn Read + Send>,
    ) -> Result<Option<String>, ControlError> {
        let (backups, name) = (local(control), &self.name);
        control.cluster.state().check_volume_unlocked(name)?;
        let input = match &self.source {
            RestoreSource::Stored { file, location, holder } => {
                stored::open(control, file, location, *holder).await?
            }
            _ => upload,
        };
        let restored = backups.restore_alone(part, input, self.may_stop, self.starts_empty).await?;
        if restored.is_new {
            volumes::emit(control, "create", name);
        }
        let Some(lost) = self.replaces.filter(|_| self.switches) else { return Ok(restored.trash) };
        let (id, map) = (backups.wait_until_recorded(name).await?, control.node.network_map());
        let original = map
            .volumes
            .get(&lost)
            .filter(|old| old.node != control.cluster.node && !old.is_superseded);
        let switched = match original.is_some_and(|old| recorded(&map, old).is_available()) {
            true => Err(ControlError::Conflict("the original has returned".to_owned())),
            false => {
                control
                    .cluster
                    .change(Command::Volume(VolumeCommand::Use { id, replaces: Some(lost) }))
                    .await
            }
        };
        switched.map(|_| restored.trash).map_err(|error| ControlError::Refused {
            status: error.status(),
            message: format!(
                "volume {name} was created, but is not in use (see `bramble volume use`): {error}"
            ),
        })
    }
}

/// The volume to replace. Its node may have returned since the client listed it, with newer data.
fn unavailable(control: &Control, id: VolumeId, name: &str) -> Result<Arc<Volume>, ControlError> {
    let map = control.node.network_map();
    let missing = || ControlError::NotFound { kind: "volume", name: id.to_string() };
    let record =
        map.volumes.get(&id).filter(|volume| volume.copy.name == name).ok_or_else(missing)?;
    let old = recorded(&map, record);
    if old.needs_restore(&[]) {
        return Ok(Arc::clone(record));
    }
    Err(ControlError::Conflict(format!(
        "volume {name} on {} is now {} and needs no replacement; nothing was changed",
        old.hostname, old.status
    )))
}
