//! `/volumes`: the volumes of this board, whoever mounts them: containers of services, or of people.
//! `/bramble/volumes`: those of any board.

pub(crate) mod catalog;
pub(crate) mod everywhere;
pub(crate) mod files;
mod json;
mod migration;
mod transport;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::{delete, get, post},
};
use bramble_api_types::{submitted, task::name_in_service};
use bramble_containers::{ANONYMOUS_LABEL, CreateVolumeError, VolumeError};
use bramble_control::{Control, ControlError, filters::Filters};
use bramble_engine::Event;
use bramble_manager::volumes::is_needed;

use self::json::{NewVolume, UsageData, VolumeList, VolumesPruned};
use crate::{
    body,
    error::ApiError,
    parameters::{Parameters, flag, parameter},
    routes::{Answerer, Routes},
};

pub use self::transport::volume_reconciler;

const FILTERS: [&str; 4] = ["dangling", "driver", "label", "name"];
const PRUNE_FILTERS: [&str; 3] = ["all", "label", "label!"];
/// What makes all volumes.
const DRIVER: &str = "local";
/// What is told of a volume, and means nothing where one is asked for.
const TOLD: [&str; 5] = ["Mountpoint", "Scope", "CreatedAt", "Status", "UsageData"];

pub(crate) fn routes() -> Routes {
    Routes::answered_by(Answerer::ThisBoard)
        .read("/volumes", get(list))
        .change("/volumes/create", post(create))
        .change("/volumes/prune", post(prune))
        .read("/volumes/{name}", get(inspect))
        .change("/volumes/{name}", delete(remove))
        .and_by(Answerer::NamedBoard)
        .read("/bramble/volumes", get(everywhere::list))
        .change("/bramble/volumes", post(create))
        .change("/bramble/volumes/{name}", delete(remove))
        .change("/bramble/volumes/{name}/move", post(migration::start))
        .change(
            "/bramble/volumes/{name}/arrival",
            post(transport::receive).delete(transport::withdraw),
        )
        .and_by(Answerer::Leader)
        .read("/bramble/volumes/{name}/together", get(migration::together))
        .read("/bramble/volumes/{name}/places", get(catalog::places))
        .read("/bramble/volumes/{name}/destination", get(catalog::destination))
        .change("/bramble/volumes/{name}/use", post(catalog::choose))
        .change("/bramble/volumes/{name}/discard", post(catalog::discard))
        .read("/bramble/needed-volumes", get(catalog::needed))
}

async fn list(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<VolumeList>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &FILTERS)?;
    let users = users(&control).await;
    let mut volumes = control.engine.volumes().list().await;
    volumes.retain(|volume| {
        let is_unused = !users.contains_key(&volume.name);
        filters.admits("dangling", |value| matches!(value, "true" | "1") == is_unused)
            && filters.admits("driver", |value| value == DRIVER)
            && filters.admits("name", |value| volume.name.contains(value))
            && filters.admits_labels("label", &volume.labels)
    });
    let volumes = volumes.into_iter().map(json::Volume::of).collect();
    Ok(Json(VolumeList { volumes, warnings: None }))
}

async fn inspect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<json::Volume>, ApiError> {
    let volume = control.engine.volumes().find(&name).await.ok_or_else(|| missing(&name))?;
    Ok(Json(json::Volume::of(volume)))
}

fn missing(name: &str) -> ControlError {
    ControlError::Missing(format!("get {name}: no such volume"))
}

async fn create(
    State(control): State<Arc<Control>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<json::Volume>), ApiError> {
    let request = body::json(&headers, body).await?;
    let asked: NewVolume = body::read(request.clone())?;
    if !matches!(asked.driver.as_str(), "" | "default" | DRIVER) {
        let name = &asked.driver;
        let message = format!("unknown volume driver `{name}`: use `{DRIVER}`");
        return Err(ControlError::Missing(message).into());
    }
    let echo = serde_json::to_value(&asked).map_err(|error| ControlError::internal(&error))?;
    let left = submitted::leftovers(&request, &echo);
    if let Some(field) = left.iter().find(|field| !TOLD.contains(&field.as_str())) {
        let message = format!("Bramble does not support {field} of volumes");
        return Err(ControlError::Unsupported(message).into());
    }
    let is_new = control.engine.volumes().find(&asked.name).await.is_none();
    let created =
        control.engine.volumes().create(&asked.name, asked.labels, asked.driver_opts).await;
    let volume = created.map_err(|error| match error {
        CreateVolumeError::Volume(error) => ControlError::internal(&error),
        error => ControlError::BadRequest(error.to_string()),
    })?;
    if is_new {
        tell(&control, "create", &volume.name);
    }
    Ok((StatusCode::CREATED, Json(json::Volume::of(volume))))
}

/// Tells those who follow this board's events.
fn tell(control: &Control, action: &str, name: &str) {
    let attributes = BTreeMap::from([("driver".to_owned(), DRIVER.to_owned())]);
    control.engine.tell(Event::new("volume", action, name, attributes));
}

async fn remove(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<StatusCode, ApiError> {
    if let Some(users) = users(&control).await.get(&name) {
        let users = users.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        return Err(
            ControlError::Conflict(format!("remove {name}: volume is in use - [{users}]")).into()
        );
    }
    let map = control.node.network_map();
    let mut moving =
        map.volumes.values().filter(|it| it.migration.is_some() && it.copy.name == name);
    if moving.any(|volume| volume.nodes().any(|node| node == control.cluster.node)) {
        return Err(ControlError::Conflict(format!("remove {name}: volume is being moved")).into());
    }
    match delete_volume(&control, &name).await {
        Ok(true) => {
            tell(&control, "destroy", &name);
            Ok(StatusCode::NO_CONTENT)
        }
        Ok(false) if flag(&parameters, "force") => Ok(StatusCode::NO_CONTENT),
        Ok(false) => Err(missing(&name).into()),
        Err(error @ VolumeError::Mount { .. }) => {
            Err(ControlError::Conflict(bramble_cluster::chain(&error)).into())
        }
        Err(error) => Err(ControlError::internal(&error).into()),
    }
}

/// Deletes a volume and its record, so that services may start with a new one.
async fn delete_volume(control: &Control, name: &str) -> Result<bool, VolumeError> {
    let record = catalog::record_of(control, name).await;
    let existed = control.engine.volumes().remove(name).await?;
    if let Some(record) = record {
        catalog::forget(control, &record).await;
    }
    Ok(existed)
}

/// Removes the volumes that no container or service needs: the anonymous ones, or all.
async fn prune(
    State(control): State<Arc<Control>>,
    parameters: Parameters,
) -> Result<Json<VolumesPruned>, ApiError> {
    let filters = Filters::parse(parameter(&parameters, "filters"), &PRUNE_FILTERS)?;
    let are_all = filters.values("all").any(|value| matches!(value, "true" | "1"));
    let users = users(&control).await;
    let needed = if are_all {
        catalog::fetch_needed(&control).await?
    } else {
        // Only volumes that a service has named are in the catalog, so this needs no leader.
        control.node.network_map().volumes.values().map(|it| it.copy.name.clone()).collect()
    };
    let mut pruned = VolumesPruned::default();
    for volume in control.engine.volumes().list().await {
        let is_meant = !users.contains_key(&volume.name)
            && !is_needed(&needed, &volume.name)
            && (are_all || volume.labels.contains_key(ANONYMOUS_LABEL))
            && filters.admits_labels("label", &volume.labels)
            && filters.admits_no_label("label!", &volume.labels);
        if !is_meant {
            continue;
        }
        let size = control.engine.volumes().size(&volume).await.unwrap_or(0);
        match delete_volume(&control, &volume.name).await {
            Ok(true) => {
                tell(&control, "destroy", &volume.name);
                pruned.volumes_deleted.push(volume.name);
                pruned.space_reclaimed += size;
            }
            // Somebody was faster.
            Ok(false) => {}
            Err(error) => return Err(ControlError::internal(&error).into()),
        }
    }
    Ok(Json(pruned))
}

/// All volumes, with their sizes and how many containers use them.
pub(crate) async fn disk_usage(control: &Control) -> Vec<json::Volume> {
    let users = users(control).await;
    let mut volumes = Vec::new();
    for volume in control.engine.volumes().list().await {
        let size = control.engine.volumes().size(&volume).await;
        let usage = UsageData {
            size: size.map_or(-1, |size| i64::try_from(size).unwrap_or(i64::MAX)),
            ref_count: users.get(&volume.name).map_or(0, BTreeSet::len),
        };
        volumes.push(json::Volume { usage_data: Some(usage), ..json::Volume::of(volume) });
    }
    volumes
}

/// The containers that use each volume, by name. Ended ones do until they are removed.
async fn users(control: &Control) -> BTreeMap<String, BTreeSet<String>> {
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

#[cfg(test)]
mod tests;
