//! Restores an entry. Whole volumes return in an ordinary restore operation, together with the
//! definition of their stack, so what they displace goes to the trash in turn.

use std::sync::Arc;

use bramble_api_types::{
    operation::OperationStatus,
    stack_backup::StackManifest,
    trash::{TrashCause, TrashRestore, TrashRestored, UNKNOWN_VOLUME},
};
use bramble_cluster::{
    ClusterState, Feature,
    operation::{Operation, Restore},
};
use bramble_containers::is_valid_volume_name;
use bramble_planner::{
    protection::applications,
    trash::{TrashedVolume, operation_of, plan_restore},
};
use futures_util::FutureExt;

use super::{
    jobs::Job,
    survey::{Entry, Item, Survey},
};
use crate::{
    Control, ControlError,
    apps::{installed, retained},
    backups::stack::definition,
    operations,
    peer::NodeRequest,
    stacks::earlier::{Earlier, require_images},
    volumes::files::VolumeFile,
};

const DATA_ONLY: &str = "add --data-only to restore the data under the current definition";

/// Restores an entry by its ID or ID prefix. Runs on the leader, or on a node that is in no cluster.
pub async fn restore(
    control: &Arc<Control>,
    id: &str,
    request: &TrashRestore,
) -> Result<TrashRestored, ControlError> {
    let mut survey = Survey::take(control).await;
    choose_volume(&mut survey, id, request.to.as_deref())?;
    let entry = survey.find(id)?;
    let state = control.cluster.state();
    let item = &entry.items[0];
    if item.record.cause == TrashCause::Container {
        return Err(ControlError::Conflict(format!(
            "the files of entry {id} were in no volume: mount one at their path, download them with \
             `bramble trash cat {id}:PATH | tar -x`, and upload them with `bramble volume cp` \
             (as root and with -a, to keep their owners)"
        )));
    }
    let key = item.record.key.clone();
    let job = match (item.record.path.clone(), state.cluster()) {
        (Some(path), _) => Job::RestoreFiles { key, file: destination(&state, item, path)? },
        (None, None) if entry.items.len() == 1 => {
            Job::RestoreVolume { key, name: item.record.volume.clone() }
        }
        (None, None) => return Err(ControlError::Standalone),
        (None, Some(_)) => {
            require_complete(&state, &survey, entry, request)?;
            let operation = Some(start(control, entry, request).boxed().await?);
            return Ok(TrashRestored { operation, ..TrashRestored::default() });
        }
    };
    job.run_on(control, item.node).await
}

/// Applies `--to`, which the entry of a repair needs if its volume is unknown.
fn choose_volume(survey: &mut Survey, id: &str, to: Option<&str>) -> Result<(), ControlError> {
    let entry = survey.find(id)?;
    let is_repair = entry.record().cause == TrashCause::Repair;
    let id = entry.id.clone();
    match to {
        None if entry.record().volume.starts_with(UNKNOWN_VOLUME) => {
            Err(ControlError::BadRequest(format!(
                "the volume of entry {id} is unknown: look at its files with `bramble trash files \
                 {id}`, and name their volume with --to"
            )))
        }
        None => Ok(()),
        Some(_) if !is_repair => Err(ControlError::BadRequest(format!(
            "--to applies only to the entries of a file system repair, and {id} is not one"
        ))),
        Some(name) if !name.starts_with('/') && !is_valid_volume_name(name) => {
            Err(ControlError::BadRequest(format!(
                "invalid --to `{name}`: expected a volume name or an absolute path"
            )))
        }
        Some(name) => {
            let entries = survey.entries.iter_mut().filter(|entry| entry.id == id);
            for item in entries.flat_map(|entry| &mut entry.items) {
                name.clone_into(&mut item.record.volume);
            }
            Ok(())
        }
    }
}

/// The place of single files, whose volume may have been converted or moved since.
fn destination(
    state: &ClusterState,
    item: &Item,
    path: String,
) -> Result<VolumeFile, ControlError> {
    let mut name = &item.record.volume;
    if let Some(converted) = state.volume_for_path(name)
        && converted.path() == Some(name.as_str())
    {
        name = &converted.copy.name;
    }
    if state.volumes().local(name, item.node).is_none()
        && state.volumes().named(name).next().is_some()
    {
        let host = state.hostname(item.node);
        return Err(ControlError::Conflict(format!(
            "the previous files of volume {name} have stayed on {host}: run `bramble volume move \
             {name} {host}` first, or download them with `bramble trash cat`"
        )));
    }
    Ok(VolumeFile { volume: name.clone(), path })
}

fn require_complete(
    state: &ClusterState,
    survey: &Survey,
    entry: &Entry,
    request: &TrashRestore,
) -> Result<(), ControlError> {
    entry.items.iter().try_for_each(|item| state.check_volume_unlocked(&item.record.volume))?;
    let missing = entry.missing(state);
    let is_unknown = entry.record().has_operation
        && operation_of(state, &entry.id).is_none()
        && !survey.warnings.is_empty();
    if request.partial || (missing.is_empty() && !is_unknown) {
        return Ok(());
    }
    let remedy =
        if survey.warnings.is_empty() { "" } else { "try again when all nodes are up, or " };
    let reasons = missing.iter().map(|name| format!("the data of {name} was not found"));
    Err(ControlError::Conflict(format!(
        "entry {} is incomplete ({}): {remedy}add --partial to restore the rest; \
         nothing was changed",
        entry.id,
        Vec::from_iter(reasons.chain(survey.warnings.iter().cloned())).join("; ")
    )))
}

async fn start(
    control: &Control,
    entry: &Entry,
    request: &TrashRestore,
) -> Result<OperationStatus, ControlError> {
    let mut state = ClusterState::clone(&control.cluster.state());
    state.require(Feature::Trash)?;
    let volumes = Vec::from_iter(entry.distinct_items().map(|item| TrashedVolume {
        name: item.record.volume.clone(),
        labels: item.record.labels.clone(),
        node: item.node,
        key: item.record.key.clone(),
    }));
    let mut work = Restore::default();
    let mut notes = Vec::new();
    if !request.data_only
        && let Some(manifest) = changed_definition(&state, entry)?
    {
        let stack = &manifest.contents.stack;
        require_images(control, &manifest.spec, stack)
            .await
            .map_err(|error| ControlError::Conflict(format!("{error}, or {DATA_ONLY}")))?;
        let volumes = volumes.iter().map(|volume| volume.name.clone()).collect();
        let earlier =
            Earlier { stack, spec: &manifest.spec, external: &manifest.external, volumes };
        let planned = earlier.plan(control).await?;
        planned.enable_ingress(control).await?;
        notes.push(format!("stack {stack} returns to the definition that belongs to this data"));
        notes.extend(planned.warnings.iter().map(|warning| format!("warning: {warning}")));
        state = planned.after;
        work.deployment = Some(Box::new(planned.deployment));
    }
    let mut operation =
        plan_restore(&state, &entry.id, &volumes, work).map_err(ControlError::Conflict)?;
    if !request.partial {
        require_matching_data(&control.cluster.state(), entry, &operation)?;
    }
    if request.data_only {
        keep_passwords(control, entry, request).await?;
    }
    operation.progress.splice(..0, notes);
    let id = operations::id_or_new(request.operation.as_deref())?;
    operations::start(control, id, vec![operation]).await
}

/// An entry can have the only copy of the passwords that an application's data was created with. They
/// are kept for the next installation, unless another installation's are in their place.
async fn keep_passwords(
    control: &Control,
    entry: &Entry,
    request: &TrashRestore,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let Ok(Some(saved)) = changed_definition(&state, entry) else { return Ok(()) };
    let stack = &saved.contents.stack;
    let files = &saved.spec.sources;
    if bramble_catalog::origin(files).is_none() {
        return Ok(());
    }
    if state.services_of(stack).next().is_none() && retained::any_files(&state, stack).is_none() {
        return retained::keep(control, stack, files).await;
    }
    let current = installed::sign_in(control, stack).map(|sign_in| sign_in.passwords);
    let current = current.unwrap_or_default();
    let is_kept = |password: &String| current.values().any(|known| known == password);
    if request.discard_passwords || bramble_catalog::passwords(files).values().all(is_kept) {
        return Ok(());
    }
    Err(ControlError::Conflict(format!(
        "{stack} has other passwords now, and entry {} has the only copy of the passwords that \
         belong to its earlier data: restore the whole entry instead of only its data, or add \
         --discard-passwords; nothing was changed",
        entry.id
    )))
}

/// Refuses to take back a later deployment while volumes that it may have migrated keep their data.
fn require_matching_data(
    state: &ClusterState,
    entry: &Entry,
    planned: &Operation,
) -> Result<(), ControlError> {
    let deployment = planned.restore().and_then(|work| work.deployment.as_ref());
    let Some((deployment, origin)) = deployment.zip(operation_of(state, &entry.id)) else {
        return Ok(());
    };
    let stack = deployment.name.as_str();
    let has_changed = state
        .services_of(stack)
        .any(|service| service.spec_version > origin.version && !service.spec.mode.is_job());
    let volumes = applications(state).remove(stack).unwrap_or_default();
    let mut kept = Vec::from_iter(volumes.iter().map(|volume| volume.copy.name.as_str()));
    kept.retain(|name| !planned.parts().iter().any(|part| part.overlaps(name)));
    if !has_changed || kept.is_empty() {
        return Ok(());
    }
    Err(ControlError::Conflict(format!(
        "stack {stack} has changed since, and its earlier definition may not suit the data in {}, \
         which is not in the entry: {DATA_ONLY}, or --partial to restore the definition anyway; \
         nothing was changed",
        kept.join(", ")
    )))
}

/// The definition that belongs to an entry's data, unless its stack has that now.
fn changed_definition(
    state: &ClusterState,
    entry: &Entry,
) -> Result<Option<StackManifest>, ControlError> {
    if !entry.record().has_operation {
        return Ok(None);
    }
    let unknown = || {
        ControlError::Conflict(format!(
            "the cluster does not have the definition that belongs to entry {}: {DATA_ONLY}",
            entry.id
        ))
    };
    let displaced =
        operation_of(state, &entry.id).and_then(|operation| operation.displaced.as_ref());
    let displaced = displaced.ok_or_else(unknown)?;
    let Some(stack) = &displaced.stack else { return Ok(None) };
    // The parser's message could quote a secret.
    let saved: StackManifest =
        serde_json::from_slice(&displaced.manifest).map_err(|_| unknown())?;
    let current = definition::manifest(state, stack);
    let json = |manifest: &StackManifest| serde_json::to_value(&manifest.spec).ok();
    Ok((json(&saved) != json(&current)).then_some(saved))
}
