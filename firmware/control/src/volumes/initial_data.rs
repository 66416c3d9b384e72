//! Creates a volume on this node from supplied data. It never replaces data that has been in use.
//! An earlier upload goes to the trash, because its owner may have edited it or deleted its source.

use std::{fs, io::Read, sync::Arc};

use bramble_api_types::{
    initial_data::{SUPPLIED_LABEL, SuppliedData},
    trash::undo_advice,
};
use bramble_cluster::{Labels, chain};
use bramble_containers::Volume;
use bramble_storage::{files::FileError, initial_data::InitialData, trash::take_volume};

use super::{catalog, emit, files::VolumeFile, primary, users};
use crate::{Control, ControlError, backups, transfers::on_thread, volume_survey::is_supplied};

/// Stores an upload as the volume `name`. `origin` lets its sender recognize it later.
pub async fn receive(
    control: &Arc<Control>,
    name: &str,
    (mut data, origin): (InitialData, &str),
    upload: impl Read + Send + 'static,
) -> Result<SuppliedData, ControlError> {
    primary::check_name(control, name)?;
    control.cluster.state().check_volume_unlocked(name)?;
    let staged = control.engine.supervisor().begin_migration(name).await;
    let staged = staged.map_err(|error| ControlError::Conflict(chain(&error)))?;
    let staged =
        staged.ok_or_else(|| ControlError::BadRequest(format!("invalid volume name `{name}`")))?;
    let existing = control.engine.volumes().find(name).await;
    if let Some(existing) = &existing {
        require_replaceable(control, existing).await?;
        data.labels.extend(existing.labels.clone());
    }
    data.labels.insert(SUPPLIED_LABEL.to_owned(), origin.to_owned());
    let now = (control.cluster.now)();
    let layout = control.engine.supervisor().layout().clone();
    let written = on_thread(move || -> Result<_, FileError> {
        let mut supplied = data.write(&staged, upload)?;
        if let Some(identity) = staged.existing()? {
            staged.identify(identity)?;
        }
        if let Some(existing) = existing {
            // After a crash, the emptied volume must not pass for the earlier upload.
            staged.unmark_existing()?;
            if let Some(entry) = take_volume(&layout, &existing)? {
                supplied.warnings.push(format!(
                    "the previous files of {} are in the trash; {}",
                    existing.name,
                    undo_advice(&entry)
                ));
            }
        }
        Ok(staged.finish(data.labels, Labels::new(), now).map(|()| supplied))
    });
    let subject = VolumeFile { volume: name.to_owned(), path: "the data".to_owned() };
    let finished = written.await?.map_err(|error| subject.error("store", error))?;
    let supplied = finished.map_err(|error| ControlError::internal(&error))?;
    emit(control, "create", name);
    // A deployment may follow at once. A cluster that tracks no volumes yet queries every node
    // first.
    if control.node.network_map().survey.is_some() {
        backups::local(control).wait_until_recorded(name).await?;
    }
    Ok(supplied)
}

async fn require_replaceable(control: &Control, volume: &Volume) -> Result<(), ControlError> {
    let (name, path) = (&volume.name, volume.path.clone());
    let is_empty = move || fs::read_dir(path).is_ok_and(|mut it| it.next().is_none());
    let record = catalog::record_of(control, name).await;
    let is_plain = volume.options.is_empty()
        && record.is_none_or(|it| it.replication.is_none() && it.migration.is_none());
    if is_plain
        && !users(control).await.contains_key(name)
        && (is_supplied(control, volume).await || bramble_threads::blocking(is_empty).await)
    {
        return Ok(());
    }
    Err(ControlError::Conflict(format!(
        "volume {name} is in use or has data: replace its files with `bramble volume restore`"
    )))
}
