//! The local node's volumes, whether tasks or standalone containers use them.

pub mod catalog;
pub mod files;
pub mod initial_data;
pub mod listing;
pub mod migration;
mod primary;
pub mod replication;
pub mod status;
pub mod transport;

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::{
    json::rfc3339,
    submitted::Submitted,
    task::name_in_service,
    volume::{NewVolume, UsageData, Volume, VolumesPruned},
};
use bramble_cluster::{Labels, operation::DISPLACED_LABEL, plain_options, replicated_size};
use bramble_containers::{ANONYMOUS_LABEL, CreateVolumeError, VolumeError};
use bramble_engine::Event;
use bramble_planner::references::matches_volume;
use bramble_storage::{backup::Search, trash::take_volume};

use crate::{Control, ControlError, containers::compose, filters::Filters};

/// The only volume driver.
const DRIVER: &str = "local";
/// Docker Compose sets it on the volumes that it creates.
const COMPOSE_VOLUME_LABEL: &str = "com.docker.compose.volume";
/// Fields of an inspected volume, which a request to create one may repeat without effect.
const OUTPUT_FIELDS: [&str; 5] = ["Mountpoint", "Scope", "CreatedAt", "Status", "UsageData"];

/// How to remove a volume.
#[derive(Debug, Clone, Copy, Default)]
pub struct RemoveOptions {
    /// A missing volume is not an error. This is no consent, because Compose always sets it.
    pub force: bool,
    /// The consent to delete the backups that the volume holds.
    pub delete_backups: bool,
    /// Whether the files of a plain volume go to the trash. A replicated volume is then refused.
    pub uses_trash: bool,
}

/// Lists the volumes that pass the filters.
pub async fn list(control: &Control, filters: &Filters) -> Vec<Volume> {
    let users = users(control).await;
    let mut volumes = control.engine.volumes().list().await;
    volumes.retain(|volume| {
        let is_unused = !users.contains_key(&volume.name);
        filters.accepts("dangling", |value| matches!(value, "true" | "1") == is_unused)
            && filters.accepts("driver", |value| value == DRIVER)
            && filters.accepts("name", |value| volume.name.contains(value))
            && filters.matches_labels("label", &volume.labels)
    });
    volumes.into_iter().map(|volume| with_replication(control, describe(volume))).collect()
}

/// Describes a volume.
pub async fn inspect(control: &Control, name: &str) -> Result<Volume, ControlError> {
    Ok(with_replication(control, describe(find(control, name).await?)))
}

/// Creates a volume, or returns the existing one of that name.
pub async fn create(
    control: &Control,
    request: Submitted<NewVolume>,
) -> Result<Volume, ControlError> {
    let driver = &request.value.driver;
    if !matches!(driver.as_str(), "" | "default" | DRIVER) {
        let message = format!("unknown volume driver `{driver}`: use `{DRIVER}`");
        return Err(ControlError::Missing(message));
    }
    let unknown = request.dropped_fields(&request.value);
    if let Some(field) = unknown.iter().find(|field| !OUTPUT_FIELDS.contains(&field.as_str())) {
        let message = format!("Bramble does not support {field} of volumes");
        return Err(ControlError::Unsupported(message));
    }
    let NewVolume { name, labels, driver_opts, .. } = request.value;
    let size = replicated_size(&driver_opts)?;
    primary::check_name(control, &name)?;
    // Compose creates every missing volume of its file, which is no decision of the owner.
    if labels.contains_key(COMPOSE_VOLUME_LABEL) {
        let volumes = control.engine.volumes();
        volumes.require_not_displaced(&name).await.map_err(ControlError::Conflict)?;
    }
    if let Some(size) = size {
        primary::create(control, &name, labels, size).await?;
        return inspect(control, &name).await;
    }
    let volume = create_local(control, &name, labels, plain_options(&driver_opts)).await?;
    Ok(with_replication(control, describe(volume)))
}

/// Removes an unused volume.
pub async fn remove(
    control: &Control,
    name: &str,
    options: RemoveOptions,
) -> Result<(), ControlError> {
    if let Some(users) = users(control).await.get(name) {
        let users = users.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        return Err(ControlError::Conflict(format!("remove {name}: volume is in use - [{users}]")));
    }
    let map = control.node.network_map();
    let mut moving =
        map.volumes.values().filter(|it| it.migration.is_some() && it.copy.name == name);
    if moving.any(|volume| volume.nodes().any(|node| node == control.cluster.node)) {
        return Err(ControlError::Conflict(format!("remove {name}: volume is being moved")));
    }
    if !options.delete_backups && would_delete_backups(control, name).await? {
        return Err(ControlError::Conflict(format!(
            "remove {name}: volume holds backups: list them with `bramble volume backups`, or \
             delete them with `bramble volume rm --delete-backups {name}`"
        )));
    }
    if primary::remove(control, name, options.uses_trash).await? {
        return Ok(());
    }
    if options.uses_trash
        && let Some(volume) = control.engine.volumes().find(name).await
    {
        let layout = control.engine.supervisor().layout().clone();
        let taken = bramble_threads::blocking(move || take_volume(&layout, &volume)).await;
        taken.map_err(|error| ControlError::internal(&error))?;
    }
    match delete(control, name).await {
        Ok(false) if !options.force => Err(missing(name)),
        Ok(_) => Ok(()),
        Err(error @ VolumeError::Mount { .. }) => {
            Err(ControlError::Conflict(bramble_cluster::chain(&error)))
        }
        Err(error) => Err(ControlError::internal(&error)),
    }
}

/// Fails if Docker Compose is about to delete a service's volume. A stopped stack may have no
/// container that holds it, and `docker compose down --volumes` finds it by its name.
pub async fn protect_from_compose(control: &Control, name: &str) -> Result<(), ControlError> {
    let volume = control.engine.volumes().find(name).await;
    let project = volume.as_ref().and_then(|volume| volume.labels.get(compose::PROJECT_LABEL));
    // A project's own volume needs no leader.
    if project.is_some_and(|project| !compose::is_stack(control, project))
        || !matches_volume(&catalog::fetch_needed(control).await?, name)
    {
        return Ok(());
    }
    Err(ControlError::Conflict(format!(
        "remove {name}: a service of this cluster needs the volume: remove its stack with \
         `bramble stack rm` first"
    )))
}

/// Removes the volumes that no container or service needs: the anonymous ones, or all. Those that
/// hold backups stay.
pub async fn prune(control: &Control, filters: &Filters) -> Result<VolumesPruned, ControlError> {
    let are_all = filters.values("all").any(|value| matches!(value, "true" | "1"));
    let users = users(control).await;
    let needed = if are_all {
        catalog::fetch_needed(control).await?
    } else {
        // Only volumes that a service has named are in the catalog, so this needs no leader.
        control.node.network_map().volumes.values().map(|it| it.copy.name.clone()).collect()
    };
    let mut pruned = VolumesPruned::default();
    for volume in control.engine.volumes().list().await {
        let is_selected = !users.contains_key(&volume.name)
            && !matches_volume(&needed, &volume.name)
            && (are_all || volume.labels.contains_key(ANONYMOUS_LABEL))
            && !volume.labels.contains_key(DISPLACED_LABEL)
            && filters.selects_labels(&volume.labels);
        if !is_selected
            || control.backups.is_stored_in(&volume, Search::Complete).await.unwrap_or(true)
        {
            continue;
        }
        let size = control.engine.volumes().size(&volume).await.unwrap_or(0);
        if delete(control, &volume.name).await.map_err(|error| ControlError::internal(&error))? {
            pruned.volumes_deleted.push(volume.name);
            pruned.space_reclaimed += size;
        }
    }
    Ok(pruned)
}

/// All volumes, with their sizes and how many containers use them.
pub async fn disk_usage(control: &Control) -> Vec<Volume> {
    let users = users(control).await;
    let mut volumes = Vec::new();
    for volume in control.engine.volumes().list().await {
        let size = control.engine.volumes().size(&volume).await;
        let usage = UsageData {
            size: size.map_or(-1, |size| i64::try_from(size).unwrap_or(i64::MAX)),
            ref_count: users.get(&volume.name).map_or(0, BTreeSet::len),
        };
        volumes.push(Volume { usage_data: Some(usage), ..describe(volume) });
    }
    volumes
}

/// The containers that use each volume, by name. Exited containers count until they are removed.
pub(crate) async fn users(control: &Control) -> BTreeMap<String, BTreeSet<String>> {
    let mut users = control.engine.volume_users();
    let containers = control.containers.list().into_iter();
    let names = containers.filter_map(|container| {
        let task = container.task?;
        let name = name_in_service(&task.service_name, task.slot);
        Some((container.status.id, format!("{name}.{}", task.id)))
    });
    let names: BTreeMap<_, _> = names.collect();
    for (volume, ids) in control.engine.volumes().users().await {
        let tasks = ids.iter().filter_map(|id| names.get(id).cloned());
        users.entry(volume).or_default().extend(tasks);
    }
    users.retain(|_, users| !users.is_empty());
    users
}

async fn would_delete_backups(control: &Control, name: &str) -> Result<bool, ControlError> {
    let Some(volume) = control.engine.volumes().find(name).await else {
        // Any node can remove a replicated volume, but only its primary has the files.
        let Some(record) = primary::record(control, name) else { return Ok(false) };
        let listed = listing::of_node(control, record.node).await.unwrap_or_default();
        return Ok(listed.iter().any(|volume| volume.name == name && volume.holds_backups));
    };
    // The files of a disk or share are not deleted.
    if !volume.options.is_empty() {
        return Ok(false);
    }
    control.backups.is_stored_in(&volume, Search::Complete).await.map_err(|error| {
        ControlError::Conflict(format!(
            "remove {name}: cannot check the volume for backups: {error}; to remove it anyway, run \
             `bramble volume rm --delete-backups {name}`"
        ))
    })
}

async fn find(control: &Control, name: &str) -> Result<bramble_containers::Volume, ControlError> {
    control.engine.volumes().find(name).await.ok_or_else(|| missing(name))
}

async fn create_local(
    control: &Control,
    name: &str,
    labels: Labels,
    options: Labels,
) -> Result<bramble_containers::Volume, ControlError> {
    let is_new = control.engine.volumes().find(name).await.is_none();
    let created = control.engine.volumes().create(name, labels, options).await;
    let volume = created.map_err(|error| match error {
        CreateVolumeError::Volume(error) => ControlError::internal(&error),
        error => ControlError::BadRequest(error.to_string()),
    })?;
    if is_new {
        emit(control, "create", &volume.name);
    }
    Ok(volume)
}

/// Deletes a volume and its record, so that services may start with a new one. Returns whether it
/// existed.
async fn delete(control: &Control, name: &str) -> Result<bool, VolumeError> {
    let record = catalog::record_of(control, name).await;
    let existed = control.engine.volumes().remove(name).await?;
    if let Some(record) = record {
        catalog::forget(control, &record).await;
    }
    if existed {
        control.backups.end_upkeep(name).await;
        emit(control, "destroy", name);
    }
    Ok(existed)
}

/// Converts a volume to Docker's form, and masks a password among its options.
fn describe(mut volume: bramble_containers::Volume) -> Volume {
    if let Some(options) = volume.options.get_mut("o") {
        let masked = options.split(',').map(|option| match option.split_once('=') {
            Some((name @ ("password" | "pass"), _)) => format!("{name}=********"),
            _ => option.to_owned(),
        });
        *options = masked.collect::<Vec<_>>().join(",");
    }
    let non_empty = |all: BTreeMap<String, String>| (!all.is_empty()).then_some(all);
    Volume {
        created_at: rfc3339(volume.created_at),
        driver: DRIVER.to_owned(),
        labels: non_empty(volume.labels),
        mountpoint: volume.path,
        name: volume.name,
        options: non_empty(volume.options),
        scope: "local".to_owned(),
        usage_data: None,
    }
}

fn with_replication(control: &Control, volume: Volume) -> Volume {
    Volume { options: primary::options(control, &volume.name).or(volume.options), ..volume }
}

/// Emits a volume event on this node.
pub(crate) fn emit(control: &Control, action: &str, name: &str) {
    let attributes = BTreeMap::from([("driver".to_owned(), DRIVER.to_owned())]);
    control.engine.emit(Event::new("volume", action, name, attributes));
}

fn missing(name: &str) -> ControlError {
    ControlError::Missing(format!("get {name}: no such volume"))
}
