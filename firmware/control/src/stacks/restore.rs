//! Restores a stack's definition, images and data from one backup. Runs on the leader.
//!
//! This module only prepares the operation, which stages, stops, switches and undoes. Until that
//! starts, the only change is that images are imported.

mod copy;
mod saved;

use std::{collections::BTreeSet, path::Path, sync::Arc};

use bramble_api_types::stack_restore::{SharedVolume, StackRestore};
use bramble_cluster::{
    ClusterState, Feature, STACK_LABEL, Service, Slot,
    operation::{Restore, RestorePart},
};
use bramble_planner::{
    backup::choice::newer_shared_backup,
    operation::{RestorePlanner, keep_shared_data, sharing},
    protection::applications,
    volumes::{changes::data_of, with_tracking},
};

use self::saved::SavedStack;
use super::earlier::{Earlier, Planned, require_images};
use crate::{
    Control, ControlError,
    backups::{
        offsite::Events,
        protection::{candidate, list_backups},
    },
    operations::restore::{self, RestoreRequest},
    peer,
    services::data::{holds_data, mounts, source_of},
};

/// Starts the operation that restores the stack `original`, or a copy of it.
pub async fn start(
    control: Arc<Control>,
    original: String,
    request: StackRestore,
    events: Events,
) -> Result<(), ControlError> {
    let name = request.copy.as_ref().unwrap_or(&original);
    control.cluster.state().require(Feature::Operations)?;
    control.cluster.state().check_stack_unlocked(name)?;
    let node = request.node.as_ref().map(|node| peer::find_node(&control, node)).transpose()?;
    let (mut saved, images) = Box::pin(saved::open(&control, &original, &request)).await?;
    saved.use_current_restore_commands(&control.cluster.state());
    if request.copy.is_some() {
        copy::rename(&mut saved, &original, name).map_err(|reason| {
            ControlError::BadRequest(format!("cannot restore {original} as {name}: {reason}"))
        })?;
    }

    // Refusals come before the import, which can take minutes.
    let after = with_tracking(plan(&control, name, &saved, &request).await?.after);
    let dropped = dropped_data(&control.cluster.state(), &after, name, &saved);
    let kept = keep_shared_data(&after, name, &request.replace, &mut saved.volumes)
        .map_err(ControlError::BadRequest)?;
    let work = Restore { may_stop: request.overwrite, ..Restore::default() };
    let operation = RestorePlanner::new(&after, node)
        .plan(&saved.volumes, work)
        .map_err(ControlError::Conflict)?;
    if let Some(warning) = operation.parts().iter().find_map(|part| kept.get(&part.name)) {
        return Err(ControlError::Conflict(format!(
            "a dump needs all volumes of its database, but {warning}; nothing was changed"
        )));
    }
    saved.warnings.extend(kept.into_values());
    if request.backup.is_none() && request.copy.is_none() {
        saved
            .warnings
            .extend(Box::pin(outdated_data(&control, &after, name, operation.parts())).await);
    }
    let imported = images.import_missing(&control, &events).await?;
    drop(images);
    require_images(&control, &saved.spec, &saved.origin).await?;

    let planned = plan(&control, name, &saved, &request).await?;
    planned.enable_ingress(&control).await?;
    let Planned { deployment, after, warnings } = planned;
    let warnings = [unsaved_data(&after, name, &saved), dropped, saved.warnings, warnings].concat();
    let mut notes = vec![format!("using {}", saved.origin)];
    notes.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    let request = RestoreRequest {
        volumes: saved.volumes,
        deployment: Some(deployment),
        imported,
        repository: saved.repository,
        node,
        may_stop: request.overwrite,
        starts_empty: request.empty,
        id: request.operation,
        notes,
    };
    restore::start(&control, request).await.map(drop)
}

/// The volumes of a backup that a restore leaves alone by default, or that other applications use.
pub async fn preview(
    control: &Arc<Control>,
    name: &str,
    request: &StackRestore,
) -> Result<Vec<SharedVolume>, ControlError> {
    if request.copy.is_some() {
        return Ok(Vec::new());
    }
    let saved = Box::pin(saved::open(control, name, request)).await?.0;
    let after = plan(control, name, &saved, request).await?.after;
    let shared = saved.volumes.iter().filter_map(|volume| {
        let found = sharing(&after, name, volume)?;
        Some(SharedVolume {
            name: volume.name.clone(),
            reason_to_keep: found.reason_to_keep,
            applications: Vec::from_iter(found.applications),
        })
    });
    Ok(shared.collect())
}

/// The deployment of the saved definition, the state after it, and its warnings.
async fn plan(
    control: &Control,
    name: &str,
    saved: &SavedStack,
    request: &StackRestore,
) -> Result<Planned, ControlError> {
    let state = control.cluster.state();
    require_consent(&state, name, saved, request).map_err(ControlError::Conflict)?;
    let volumes = saved.volumes.iter().map(|volume| volume.name.clone()).collect();
    let earlier = Earlier { stack: name, spec: &saved.spec, external: &saved.external, volumes };
    let planned = earlier.plan(control).await?;
    let Planned { deployment, after, .. } = &planned;
    for (_, spec) in deployment.services.iter().filter(|(id, _)| state.service(*id).is_none()) {
        if mounts(spec).any(|mount| holds_data(mount) && source_of(mount).contains(".Service.ID")) {
            return Err(ControlError::Conflict(format!(
                "service {} names its data after its ID, which would change: use `bramble volume restore`",
                spec.name
            )));
        }
    }
    if request.copy.is_some() {
        require_separate(after, name).map_err(ControlError::Conflict)?;
    }
    Ok(planned)
}

/// An existing stack is replaced without `--overwrite` only if it is waiting for this data.
fn require_consent(
    state: &ClusterState,
    name: &str,
    saved: &SavedStack,
    request: &StackRestore,
) -> Result<(), String> {
    let mut volumes = saved.volumes.iter().flat_map(|volume| state.volumes().named(&volume.name));
    let is_waiting = request.copy.is_none()
        && volumes.any(|volume| {
            state.volume_outage(volume).is_some() && !state.services_using(volume).is_empty()
        });
    if request.overwrite || is_waiting || state.services_of(name).next().is_none() {
        return Ok(());
    }
    Err(format!(
        "stack {name} exists: add --overwrite to replace it and its data, or restore under another name with --as; nothing was changed"
    ))
}

/// Fails if one of a copy's new names belongs to another application.
fn require_separate(after: &ClusterState, name: &str) -> Result<(), String> {
    let is_foreign = |service: &&Arc<Service>| service.spec.stack() != Some(name);
    let others = after.services().values().filter(is_foreign);
    let taken: BTreeSet<_> =
        others.flat_map(|service| mounts(&service.spec)).map(source_of).collect();
    for service in after.services_of(name) {
        let own = mounts(&service.spec).filter(|mount| mount.label(STACK_LABEL) == Some(name));
        let volume = own.map(source_of).find(|volume| !volume.is_empty() && taken.contains(volume));
        let mut networks =
            service.spec.task.networks.iter().filter_map(|used| after.network(&used.target));
        let network = networks
            .find(|network| network.spec.labels.get(STACK_LABEL).is_none_or(|owner| owner != name));
        if let Some(shared) = volume.or_else(|| network.map(|network| network.spec.name.as_str())) {
            return Err(format!("{shared} is in use outside stack {name}: choose another name"));
        }
    }
    Ok(())
}

/// Warns of the restored volumes that another application uses and that have a newer backup.
async fn outdated_data(
    control: &Arc<Control>,
    after: &ClusterState,
    name: &str,
    parts: &[RestorePart],
) -> Vec<String> {
    let shared = Vec::from_iter(parts.iter().filter(|part| {
        let volumes = after.volumes().named(&part.name);
        let mut users = volumes.flat_map(|volume| after.services_using(volume));
        users.any(|service| service.spec.stack() != Some(name))
    }));
    if shared.is_empty() {
        return Vec::new();
    }
    let list = list_backups(control, None).await;
    let stored = Vec::from_iter(list.backups.iter().filter_map(candidate));
    let warnings = shared.into_iter().filter_map(|part| {
        let used = part.source.backup_name()?;
        newer_shared_backup(&stored, &part.name, &used, part.existing.or(part.replaces))
    });
    warnings.collect()
}

/// Warns of the data that neither the backup nor a running node has.
fn unsaved_data(after: &ClusterState, name: &str, saved: &SavedStack) -> Vec<String> {
    let volumes = after.volumes();
    let mut warnings = BTreeSet::new();
    for service in after.services_of(name) {
        for source in volumes.sources(service, &service.spec.task, Slot::Replica(1)) {
            if saved.volumes.iter().any(|volume| Path::new(&source.name).starts_with(&volume.name))
            {
                continue;
            }
            let current: Vec<_> =
                volumes.named(&source.name).filter(|volume| !volume.is_superseded).collect();
            if current.iter().all(|volume| after.volume_outage(volume).is_some()) {
                let effect =
                    if current.is_empty() { "starts without its files" } else { "waits for it" };
                warnings.insert(format!(
                    "{} is not in the backup, so {} {effect}",
                    source.name, service.spec.name
                ));
            }
        }
    }
    Vec::from_iter(warnings)
}

/// Warns of the volumes that were added to the stack after the backup.
fn dropped_data(
    before: &ClusterState,
    after: &ClusterState,
    name: &str,
    saved: &SavedStack,
) -> Vec<String> {
    let volumes = applications(before).remove(name).unwrap_or_default();
    let mut names = BTreeSet::from_iter(volumes.iter().map(|volume| volume.copy.name.as_str()));
    for service in after.services_of(name) {
        for (_, data) in data_of(after, service.id, &service.spec) {
            names.remove(data.name.as_str());
        }
    }
    names.retain(|name| saved.volumes.iter().all(|volume| volume.name != *name));
    let warn =
        |name| format!("{name} is not in the backup, and the restored stack does not write to it");
    names.into_iter().map(warn).collect()
}
