//! Docker's volume operations for the replicated volumes whose primary is this node.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Command, Labels, ReplicationCommand, Version, Volume, VolumeCommand, VolumeId,
};
use hyper::StatusCode;
use tokio::time::{sleep, timeout};

use super::{
    catalog::{self, POLL_INTERVAL},
    create_local, emit, replication,
};
use crate::{Control, ControlError, membership::MembershipState};

/// How long a request waits for a new volume to be mounted.
const CREATE_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a removal waits for this node to delete its image.
const DELETE_TIMEOUT: Duration = Duration::from_secs(15);

/// Refuses a name whose replicated volume is on another node. A namesake would block its failover.
pub(super) fn check_name(control: &Control, name: &str) -> Result<(), ControlError> {
    let map = control.node.network_map();
    let mut replicated =
        map.volumes.values().filter(|it| it.replication.is_some() && !it.is_superseded);
    match replicated.find(|it| it.copy.name == name && it.node != control.cluster.node) {
        Some(it) => Err(ControlError::Conflict(format!(
            "volume {name} already exists: it is replicated, and its primary is {}",
            it.hostname
        ))),
        None => Ok(()),
    }
}

/// Creates a replicated volume and waits until it is mounted. A refusal leaves no plain volume.
pub(super) async fn create(
    control: &Control,
    name: &str,
    labels: Labels,
    size: u64,
) -> Result<(), ControlError> {
    if let Some(existing) = record(control, name) {
        if existing.replication.as_ref().is_some_and(|it| it.size < size) {
            return Err(exists(name, "is smaller: grow"));
        }
        return await_mount(control, existing.copy.id, name).await;
    }
    check_cluster(control, name).await?;
    if control.engine.volumes().find(name).await.is_some() {
        return Err(exists(name, "is not replicated: convert"));
    }
    create_local(control, name, labels, Labels::new()).await?;
    let converted = async {
        let id = catalog::register(control, name).await?;
        control
            .cluster
            .change(ReplicationCommand::Enable { id, version: Version(0), size }.into())
            .await?;
        await_mount(control, id, name).await
    };
    let result = converted.await;
    if result.is_err()
        && record(control, name).is_none()
        && let Err(error) = super::remove(
            control,
            name,
            super::RemoveOptions { force: true, delete_backups: false, uses_trash: false },
        )
        .await
    {
        tracing::warn!(name, %error, "failed to remove a volume that could not be replicated");
    }
    result
}

/// Removes both copies of a replicated volume; returns `false` if `name` is not one. A discarded
/// volume may have lost its primary, so any node removes it by its ID.
pub(super) async fn remove(
    control: &Control,
    name: &str,
    uses_trash: bool,
) -> Result<bool, ControlError> {
    let by_id = || {
        control
            .node
            .network_map()
            .volumes
            .get(&name.parse().ok()?)
            .filter(|it| it.is_superseded && it.replication.is_some())
            .cloned()
    };
    let Some(volume) = record(control, name).or_else(by_id) else { return Ok(false) };
    if uses_trash {
        // An import repeats its request after a conflict, and waiting does not resolve this.
        return Err(ControlError::BadRequest(volume.overwrite_refusal()));
    }
    let id = volume.copy.id;
    control
        .cluster
        .change(Command::Volume(VolumeCommand::Remove { id, version: Version(0) }))
        .await?;
    let is_pending = || {
        let map = control.node.network_map();
        map.volumes.contains_key(&id)
            || map.survey.as_ref().is_some_and(|it| it.is_retiring(control.cluster.node, id))
    };
    let deleted = async {
        while is_pending() {
            sleep(POLL_INTERVAL).await;
        }
    };
    // The deletion is recorded, and continues after the timeout.
    let _ = timeout(DELETE_TIMEOUT, deleted).await;
    emit(control, "destroy", &volume.copy.name);
    Ok(true)
}

/// The driver options that describe a volume, if it is replicated.
pub(super) fn options(control: &Control, name: &str) -> Option<Labels> {
    let size = match record(control, name)?.replication.as_ref()?.size >> 20 {
        mebibytes if mebibytes.is_multiple_of(1024) => format!("{}g", mebibytes / 1024),
        mebibytes => format!("{mebibytes}m"),
    };
    Some([("replicas".to_owned(), "2".to_owned()), ("size".to_owned(), size)].into())
}

/// The volume that a name means on this node, if it is replicated.
pub(super) fn record(control: &Control, name: &str) -> Option<Arc<Volume>> {
    let map = control.node.network_map();
    let local =
        map.volumes.values().filter(|it| it.node == control.cluster.node && it.copy.name == name);
    local.min_by_key(|it| it.is_superseded).filter(|it| it.replication.is_some()).cloned()
}

async fn check_cluster(control: &Control, name: &str) -> Result<(), ControlError> {
    let refuse =
        |need: &str| Err(ControlError::BadRequest(format!("a replicated volume needs {need}")));
    if name.is_empty() {
        return refuse("a name");
    }
    if control.membership.state() != MembershipState::Member {
        return refuse("a cluster of two nodes with DRBD");
    }
    let me = control.cluster.node.to_string();
    let path = format!("{}?primary={me}", replication::CHECK_ROUTE);
    match catalog::read_from_leader(control, &path, |state| replication::check(state, &me)).await {
        Err(error) if error.status() == StatusCode::NOT_FOUND => {
            refuse("this release on every node: update the leader")
        }
        checked => checked,
    }
}

async fn await_mount(control: &Control, id: VolumeId, name: &str) -> Result<(), ControlError> {
    let mounted = async {
        // The map may not show the request yet.
        let mut has_started = false;
        loop {
            let volume = control.node.network_map().volumes.get(&id).cloned();
            let volume = volume.ok_or_else(|| "it was removed".to_owned())?;
            match &volume.replication {
                Some(it) if it.is_serving() => return Ok(()),
                Some(it) => match it.copies.get(&volume.node).and_then(|it| it.failure.as_ref()) {
                    Some(failure) => return Err(failure.reason.clone()),
                    None if it.needs_consent => {
                        return Err("it exists, and waits for a promotion".to_owned());
                    }
                    None => has_started = true,
                },
                None if !volume.replication_error.is_empty() => {
                    return Err(volume.replication_error.clone());
                }
                None if has_started => return Err("the conversion was cancelled".to_owned()),
                None => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    match timeout(CREATE_TIMEOUT, mounted).await {
        Ok(result) => result.map_err(|reason: String| {
            ControlError::Conflict(format!("failed to create replicated volume {name}: {reason}"))
        }),
        Err(_) => Err(ControlError::Unavailable(format!(
            "volume {name} is not ready yet: see `bramble why {name}`"
        ))),
    }
}

fn exists(name: &str, remedy: &str) -> ControlError {
    ControlError::Conflict(format!(
        "volume {name} exists and {remedy} it with `bramble volume replicate {name} --size SIZE`"
    ))
}
