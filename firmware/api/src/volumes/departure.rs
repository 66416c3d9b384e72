//! `POST /bramble/volumes/{name}/move?to=…`: a volume of this board goes to another, and with it the tasks that
//! use it.
//!
//! At every moment one board has it, whatever fails. Its tasks stop, and none starts as long as this board
//! holds it. When the copy is whole, the cluster decides by one entry of its log that it is there now; only
//! then it goes from here. If this board fails before it has heard the decision, it asks for it before
//! anybody gets the volume ([`settle`]).

use std::{io::Write, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::{Path, Request, State},
    http::Method,
    response::Response,
};
use bramble_cluster::{Command, NodeId, Version, chain};
use bramble_containers::{HeldVolume, UndecidedVolume};
use bramble_images::{Files, FilesError};
use bramble_threads::spawn_blocking;
use futures_util::TryStreamExt;
use tokio::{sync::mpsc, time::sleep};

use super::{
    arrival::{Arrived, Arriving},
    held::{find, hold},
    listed::MoveProgress,
    tell,
    together::{self, Together},
    users_at_rest::UsersAtRest,
};
use crate::{
    api::Api,
    error::ApiError,
    forward, leader, lookup,
    membership::Standing,
    parameters::{Parameters, parameter},
    progress,
    transfers::written,
};

/// Bytes between two of them.
const TELL_EVERY: u64 = 4 << 20;
/// Between two questions to a cluster that cannot decide.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The answer begins at once and tells how it goes, a line of JSON each; the last one says how it ended. A
/// client that goes away changes nothing.
pub(super) async fn depart(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let to = parameter(&parameters, "to").unwrap_or_default().to_owned();
    let together = ask_together(&api, &name, &to).await?;
    for name in &together.names {
        if let Some(container) = api.engine.volume_users().get(name).and_then(|it| it.first()) {
            return Err(ApiError::Conflict(format!(
                "container {container} of this board has volume {name}: remove the container first"
            )));
        }
    }
    let (lines, told) = mpsc::channel(progress::LINES);
    bramble_threads::spawn(async move {
        let hostname = together.hostname.clone();
        let last = match move_all(&api, &name, together, &lines).await {
            Ok(()) => MoveProgress::Moved { hostname },
            Err(error) => MoveProgress::Failed(error.to_string()),
        };
        let _ = lines.send(last).await;
    });
    Ok(progress::answer(told))
}

async fn ask_together(api: &Api, name: &str, to: &str) -> Result<Together, ApiError> {
    let from = api.cluster.node;
    let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let path = format!("/bramble/volumes/{}/together?from={from}&to={}", escape(name), escape(to));
    let own = |state: &bramble_cluster::ClusterState| {
        together::plan(
            state,
            name,
            lookup::node(state, &from.to_string())?,
            lookup::node(state, to)?,
        )
    };
    together::ask(api, &path, own).await
}

async fn move_all(
    api: &Api,
    name: &str,
    together: Together,
    lines: &mpsc::Sender<MoveProgress>,
) -> Result<(), ApiError> {
    find(api, name).await?;
    let mut held = Vec::new();
    // All take them in the same order, so that nobody waits for ever.
    for name in &together.names {
        if api.engine.volumes().find(name).await.is_some() {
            let _ = lines.try_send(MoveProgress::Stopping { volume: name.clone() });
            let (_, volume) = UsersAtRest::stop(api, name, hold(api, name).await?).await?;
            held.push(volume);
        }
    }
    // From here on nothing that the cluster knows of has written since.
    let now = ask_together(api, name, &together.to.to_string()).await?;
    if now.names != together.names {
        let message = format!("what uses volume {name} was changed meanwhile: try again");
        return Err(ApiError::Conflict(message));
    }
    let sent = send_all(api, &held, now.to, lines).await;
    let decided = match sent {
        Ok(()) => decide(api, &held, &now).await,
        Err(error) => Err(error),
    };
    if decided.is_err() {
        for volume in &held {
            send_back(api, volume.name(), now.to).await;
        }
    }
    let is_moved = decided.is_ok();
    for volume in held {
        let name = volume.name().to_owned();
        let ended = spawn_blocking(move || if is_moved { volume.go() } else { volume.stay() });
        let ended = ended.await.map_err(|error| ApiError::internal(&error))?;
        ended.map_err(|error| ApiError::internal(&error))?;
        if is_moved {
            tell(api, "destroy", &name);
        }
    }
    decided
}

async fn send_all(
    api: &Api,
    held: &[HeldVolume],
    to: NodeId,
    lines: &mpsc::Sender<MoveProgress>,
) -> Result<(), ApiError> {
    for volume in held {
        send(api, volume, to, lines).await?;
    }
    Ok(())
}

/// Copies a volume to another board, and compares.
async fn send(
    api: &Api,
    held: &HeldVolume,
    to: NodeId,
    lines: &mpsc::Sender<MoveProgress>,
) -> Result<(), ApiError> {
    let volume = find(api, held.name()).await?;
    let total = api.engine.volumes().size(&volume).await;
    let about =
        Arriving { labels: volume.labels, options: volume.options, created_at: volume.created_at };
    let line = serde_json::to_string(&about).map_err(|error| ApiError::internal(&error))? + "\n";
    let (path, is_mount) = (held.path(), !about.options.is_empty());
    let body = written(move |mut pieces| {
        pieces.write_all(line.as_bytes()).map_err(FilesError::Write)?;
        if !is_mount {
            Files::of_volume(&path)?.pack("/.", &mut pieces)?;
        }
        pieces.flush().map_err(FilesError::Write)
    });
    let (name, lines, mut bytes, mut told) = (held.name().to_owned(), lines.clone(), 0, 0);
    let body = body.into_data_stream().inspect_ok(move |piece| {
        bytes += piece.len() as u64;
        if bytes >= told + TELL_EVERY {
            told = bytes;
            let volume = name.clone();
            let total = total.unwrap_or(0).max(bytes);
            // Who reads slowly misses some.
            let _ = lines.try_send(MoveProgress::Copying { volume, bytes, total });
        }
    });
    let request = Request::post(arrival(held.name())).body(Body::from_stream(body));
    let request = request.map_err(|error| ApiError::internal(&error))?;
    let answer = leader::success(forward::to(api, to, request).await?).await?;
    let arrived: Arrived =
        serde_json::from_slice(&answer).map_err(|error| ApiError::internal(&error))?;
    if arrived.bytes != total {
        let message = format!("the copy of volume {} is not what was sent: it stays", held.name());
        return Err(ApiError::Internal(message));
    }
    Ok(())
}

fn arrival(volume: &str) -> String {
    format!("/bramble/volumes/{volume}/arrival")
}

async fn send_back(api: &Api, volume: &str, to: NodeId) {
    if let Err(error) = forward::send(api, to, Method::DELETE, &arrival(volume)).await {
        tracing::warn!(volume, %to, %error, "an unused copy is left there");
    }
}

/// Has the cluster say that the volumes are on the other board now. Until it has said yes or no, they are on
/// neither: this waits as long as that takes.
async fn decide(api: &Api, held: &[HeldVolume], plan: &Together) -> Result<(), ApiError> {
    for volume in held {
        let marked = volume.leave_for(&plan.to.to_string());
        marked.map_err(|error| ApiError::internal(&error))?;
    }
    let command = Command::MoveVolumes {
        names: plan.names.iter().cloned().collect(),
        from: api.cluster.node,
        to: plan.to,
        planned_at: plan.version,
    };
    until_decided(api, command).await
}

async fn until_decided(api: &Api, command: Command) -> Result<(), ApiError> {
    loop {
        match api.cluster.change(command.clone()).await {
            Err(ApiError::Unavailable(reason)) => {
                tracing::info!(reason, "the cluster cannot say yet where a volume is");
                sleep(ASK_AGAIN).await;
            }
            decided => return decided.map(drop),
        }
    }
}

/// Finds out where the volumes are that were leaving when an earlier daemon ended. Nobody gets them before.
pub(crate) async fn settle(api: &Api) {
    for UndecidedVolume { volume, target } in api.engine.keeper().undecided_volumes() {
        let name = volume.name().to_owned();
        let has_gone = has_gone(api, &name, &target).await;
        tracing::info!(name, has_gone, "a volume was leaving when this board ended");
        let settled = spawn_blocking(move || if has_gone { volume.go() } else { volume.stay() });
        let settled = settled.await;
        if let Ok(Err(error)) = settled {
            tracing::warn!(name, error = chain(&error), "a volume that was leaving cannot be used");
        }
    }
}

async fn has_gone(api: &Api, name: &str, target: &str) -> bool {
    if api.membership.standing() == Standing::Apart {
        // It left that cluster, and took the volume along.
        return false;
    }
    let own = api.cluster.node;
    // What was asked before and is not decided yet comes too late after this.
    let command = Command::MoveVolumes {
        names: vec![name.to_owned()],
        from: own,
        to: own,
        planned_at: Version(u64::MAX),
    };
    if let Err(error) = until_decided(api, command).await {
        tracing::warn!(name, %error, "the cluster does not say where a volume is");
    }
    loop {
        let path = format!("/bramble/volumes/{name}/places");
        match together::ask(api, &path, |state| Ok(together::places_of(state, name))).await {
            Ok(places) => {
                return !places.contains(&own)
                    && target.parse().is_ok_and(|target| places.contains(&target));
            }
            Err(error) => {
                tracing::info!(name, %error, "nobody says yet where a volume is");
                sleep(ASK_AGAIN).await;
            }
        }
    }
}
