//! Carries `storage`'s volume streams between nodes, over `/bramble/volumes/{name}/arrival`.

use std::{io::Read, sync::Arc};

use bramble_cluster::{Command, NodeId, chain};
use bramble_storage::{
    Disk, Reconciler,
    transfer::{self, Outgoing, ReceiveError},
};
use futures_util::TryStreamExt;
use hyper::Request;
use serde::Serialize;

use super::{catalog, emit, find};
use crate::{
    Control, ControlError, peer,
    transfers::{on_thread, written},
};

/// The response to a complete transfer.
#[derive(Debug, Serialize)]
pub struct Received {
    /// The total size of the files; `None` for a mount.
    bytes: Option<u64>,
}

/// This node's volume reconciler, connected to the other nodes.
pub fn reconciler(control: &Arc<Control>) -> Reconciler {
    let (node, hostname) = (control.cluster.node, control.node.facts().description.hostname);
    let (proposer, sender) = (Arc::clone(control), Arc::clone(control));
    Reconciler {
        disk: Disk { node, hostname, engine: control.engine.clone() },
        propose: Arc::new(move |command| {
            let control = Arc::clone(&proposer);
            Box::pin(async move {
                let applied = control.cluster.change(Command::Volume(command)).await;
                applied.map(drop).map_err(|error| error.to_string())
            })
        }),
        deliver: Arc::new(move |(to, outgoing)| {
            let control = Arc::clone(&sender);
            Box::pin(async move { send(&control, to, outgoing).await.map_err(|it| it.to_string()) })
        }),
    }
}

async fn send(control: &Control, to: NodeId, outgoing: Outgoing) -> Result<(), ControlError> {
    let (name, total, mut bytes) = (outgoing.name.clone(), outgoing.bytes(), 0);
    let request = Request::post(format!("/bramble/volumes/{name}/arrival"));
    let progress = control.cluster.transfers.clone();
    let chunks = written(move |stream| outgoing.write(stream));
    let chunks = chunks.inspect_ok(move |chunk| {
        bytes += chunk.len() as u64;
        progress.send_replace((name.clone(), bytes, total.max(bytes)));
    });
    let request =
        request.body(peer::stream_body(chunks)).map_err(|it| ControlError::internal(&it))?;
    peer::success(peer::send(control, to, request).await?).await.map(drop)
}

/// Receives a volume from the source of a migration.
pub async fn receive(
    control: &Control,
    name: &str,
    stream: impl Read + Send + 'static,
) -> Result<Received, ControlError> {
    let staged = control.engine.supervisor().begin_migration(name).await;
    let staged = staged.map_err(|error| ControlError::Conflict(chain(&error)))?;
    let staged =
        staged.ok_or_else(|| ControlError::BadRequest(format!("invalid volume name `{name}`")))?;
    if control.engine.volume_users().contains_key(name) {
        return Err(ControlError::Conflict(ReceiveError::Taken.to_string()));
    }
    on_thread(move || transfer::receive(staged, stream)).await?.map_err(|error| match error {
        ReceiveError::Taken => ControlError::Conflict(error.to_string()),
        ReceiveError::Volume(_) => ControlError::internal(&error),
        _ => ControlError::invalid(&error),
    })?;
    emit(control, "create", name);
    let volume = find(control, name).await?;
    Ok(Received { bytes: control.engine.volumes().size(&volume).await })
}

/// Deletes the copy that a format-2 source withdraws. Copies that the catalog knows are never deleted.
pub async fn withdraw(control: &Control, name: &str) -> Result<(), ControlError> {
    let is_migrated = control.engine.volumes().identity(name).await.is_ok_and(|it| it.epoch > 0);
    if is_migrated || catalog::record_of(control, name).await.is_some_and(|it| !it.users.is_empty())
    {
        return Ok(());
    }
    let (supervisor, removed) = (control.engine.supervisor().clone(), name.to_owned());
    let removed = on_thread(move || supervisor.remove_unused_copy(&removed)).await?;
    if removed.map_err(|error| ControlError::internal(&error))? {
        emit(control, "destroy", name);
    }
    Ok(())
}
